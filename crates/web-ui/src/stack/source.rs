//! Viewer for the Compose files of a revision.

use maud::{Html, html};
use swarm_rpc::GetStackResponse;

use super::latest_revision;

/// Maximum number of lines with a line number. A file with more lines is shown as plain text, which
/// needs less memory.
const MAX_NUMBERED_LINES: usize = 20_000;

/// Renders the files of `stack`, which was requested at `revision`.
pub fn render(stack: &GetStackResponse, revision: u64) -> Html {
    if stack.sources.is_empty() {
        return html! {
            div.empty { h2 { "No Compose files to show" } p { (missing_reason(stack, revision)) } }
        };
    }

    let number = if revision == 0 { latest_revision(stack) } else { revision };
    let lines: usize = stack.sources.iter().map(|file| file.text.lines().count()).sum();
    html! {
        p.hint { "The Compose files of revision " (number) ", before variables were substituted." }
        @for file in &stack.sources {
            section.file {
                h2 { (file.name) }
                pre.source tabindex="0" {
                    @if lines > MAX_NUMBERED_LINES { (file.text) }
                    @else { @for line in file.text.lines() { span { (line) "\n" } } }
                }
            }
        }
    }
}

/// Explains why the managers returned no files for `revision`, or for the latest revision if it is
/// 0.
pub fn missing_reason(stack: &GetStackResponse, revision: u64) -> &'static str {
    let found = stack.revisions.iter().rfind(|stored| revision == 0 || stored.number == revision);
    match found {
        None if stack.follow.is_some() => "No commit has been deployed yet.",
        Some(revision) if !revision.author.is_empty() => {
            "Only admins and the stack's operators can read its Compose files. Files with the \
             credentials of a volume, a route or a log receiver are hidden from operators too."
        }
        _ => "The stack was deployed by a Docker client, which does not send its Compose files.",
    }
}
