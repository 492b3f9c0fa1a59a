//! `swarmctl stack diff`.

use anyhow::Result;
use clap::Args;
use swarm_api::sanitize::escape_single_line;
use swarm_api::{ChangeAction, DiffStackRequest, ObjectChange};

use super::revision_parser;
use crate::client::{Client, call};
use crate::output;

/// Options for `stack diff`.
#[derive(Args, Debug)]
pub struct DiffFlags {
    /// Base revision, as listed by 'stack history' (default: the previous revision)
    #[arg(long, value_name = "REVISION", value_parser = revision_parser())]
    from: Option<u64>,
    /// Target revision (default: the current state, including changes since the last deployment)
    #[arg(long, value_name = "REVISION", value_parser = revision_parser())]
    to: Option<u64>,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl DiffFlags {
    /// Prints the fields that differ between two states of the stack.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (from, to) = (self.from.unwrap_or(0), self.to.unwrap_or(0));
        let request = DiffStackRequest { stack: self.stack, from, to };
        Ok(output::multiline(&format_changes(&call!(client, diff_stack, request)?.changes))?)
    }
}

/// Formats one line per object, followed by one line per changed field.
pub fn format_changes(changes: &[ObjectChange]) -> String {
    if changes.is_empty() {
        return "No differences.\n".to_owned();
    }
    let mut text = String::new();
    for change in changes {
        let sign = match change.action() {
            ChangeAction::Created => '+',
            ChangeAction::Updated => '~',
            ChangeAction::Removed => '-',
        };
        text += &format!("{sign} {} {}\n", change.noun(), change.name);
        for field in &change.fields {
            let [before, after] =
                [&field.before, &field.after].map(|value| match value.as_deref() {
                    None => "(unset)",
                    Some("") => "\"\"",
                    Some(value) => value,
                });
            let line = format!("{}: {before} -> {after}", field.path);
            text += &format!("    {}\n", escape_single_line(&line));
        }
    }
    text
}
