//! `swarmctl stack diff`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::sanitize::escape_single_line;
use swarm_api::{ChangeAction, ObjectChange};
use swarm_rpc::DiffStackRequest;

use super::revision_parser;
use crate::client::{Client, call};
use crate::output;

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
        let from = base_revision(self.from, self.to)?;
        let request = DiffStackRequest { stack: self.stack, from, to: self.to.unwrap_or(0) };
        let changes = call!(client, diff_stack, request)?.changes;

        Ok(output::multiline(&format_changes(&changes))?)
    }
}

/// Returns `from`, or else the revision before `to`. If neither is set, returns 0, which selects
/// the managers' default.
fn base_revision(from: Option<u64>, to: Option<u64>) -> Result<u64> {
    match (from, to) {
        (Some(from), _) => Ok(from),
        (None, Some(1)) => bail!("revision 1 has no previous revision: specify one with --from"),
        (None, to) => Ok(to.map_or(0, |to| to - 1)),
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
            let before = format_value(field.before.as_deref());
            let after = format_value(field.after.as_deref());
            let line = format!("{}: {before} -> {after}", field.path);
            text += &format!("    {}\n", escape_single_line(&line));
        }
    }
    text
}

fn format_value(value: Option<&str>) -> &str {
    match value {
        None => "(unset)",
        Some("") => "\"\"",
        Some(value) => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_defaults_to_revision_before_target() {
        assert_eq!(base_revision(None, Some(4)).unwrap(), 3);
        assert_eq!(base_revision(Some(4), Some(1)).unwrap(), 4);
        assert_eq!(base_revision(None, None).unwrap(), 0);
        assert!(base_revision(None, Some(1)).is_err());
    }
}
