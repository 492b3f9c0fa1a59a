//! `swarmctl stack diff`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::stack::IMAGE_LABEL;
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::{ChangeAction, FieldChange, Kind, ObjectChange, id};
use swarm_rpc::DiffStackRequest;

use super::revision_parser;
use crate::client::{Client, call};
use crate::output;

const IMAGE_PATH: &str = "task.container.image";
const LABELS_PREFIX: &str = "annotations.labels.";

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

        let has_new_image = change.fields.iter().any(|field| field.path == IMAGE_PATH);
        for field in &change.fields {
            // This label only repeats the name of the image.
            if has_new_image && field.path.strip_prefix(LABELS_PREFIX) == Some(IMAGE_LABEL) {
                continue;
            }
            text += &format!("    {}\n", escape_single_line(&format_field(change.kind(), field)));
        }
    }
    text
}

fn format_field(kind: Kind, field: &FieldChange) -> String {
    let mut before = format_value(field.before.as_deref());
    let mut after = format_value(field.after.as_deref());
    if field.path == IMAGE_PATH && shorten_digest(before) != shorten_digest(after) {
        before = shorten_digest(before);
        after = shorten_digest(after);
    }

    format!("{}: {before} -> {after}", field_name(kind, &field.path))
}

/// Omits the levels of a path that a Compose file does not have: `task.container.image` is `image`.
fn field_name(kind: Kind, path: &str) -> String {
    if let Some(label) = path.strip_prefix(LABELS_PREFIX) {
        // The `labels` of a service in a Compose file are those of its containers.
        let parent = if kind == Kind::Service { "deploy.labels" } else { "labels" };
        return format!("{parent}.{label}");
    }

    let name = path.strip_prefix("task.container.").or_else(|| path.strip_prefix("task."));
    name.unwrap_or(path).to_owned()
}

/// Truncates the digest at the end of an image reference like an ID.
fn shorten_digest(image: &str) -> &str {
    let Some((_, digest)) = image.split_once("@sha256:") else { return image };
    &image[..image.len() - digest.len() + id::short(digest).len()]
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

    fn format_service(fields: &[(&str, &str, &str)]) -> String {
        let fields = fields.iter().map(|&(path, before, after)| FieldChange {
            path: path.into(),
            before: Some(before.into()),
            after: Some(after.into()),
        });
        format_changes(&[ObjectChange {
            kind: Kind::Service.into(),
            action: ChangeAction::Updated.into(),
            name: "web".into(),
            fields: fields.collect(),
        }])
    }

    #[test]
    fn shows_short_names_and_digests() {
        let old = format!("nginx:1@sha256:{}", "a".repeat(64));
        let new = format!("nginx:2@sha256:{}", "b".repeat(64));
        let text = format_service(&[
            ("annotations.labels.com.docker.stack.image", "nginx:1", "nginx:2"),
            ("annotations.labels.team", "a", "b"),
            ("task.container.image", &old, &new),
            ("task.container.labels.team", "c", "d"),
        ]);

        let expected = [
            "~ service web",
            "    deploy.labels.team: a -> b",
            "    image: nginx:1@sha256:aaaaaaaaaaaa -> nginx:2@sha256:bbbbbbbbbbbb",
            "    labels.team: c -> d",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn never_hides_the_only_difference() {
        let text =
            format_service(&[("annotations.labels.com.docker.stack.image", "a", "a:latest")]);
        assert!(text.contains("a -> a:latest"), "{text}");

        let [old, new] = [1, 2].map(|last| format!("nginx@sha256:{last:064}"));
        let text = format_service(&[("task.container.image", &old, &new)]);
        assert!(text.contains(&format!("{old} -> {new}")), "{text}");
    }

    #[test]
    fn base_defaults_to_revision_before_target() {
        assert_eq!(base_revision(None, Some(4)).unwrap(), 3);
        assert_eq!(base_revision(Some(4), Some(1)).unwrap(), 4);
        assert_eq!(base_revision(None, None).unwrap(), 0);
        assert!(base_revision(None, Some(1)).is_err());
    }
}
