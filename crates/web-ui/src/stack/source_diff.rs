//! Line-based differences between two sets of Compose files.

use std::time::{Duration, Instant};

use maud::{Html, html};
use similar::{ChangeTag, DiffOp, TextDiff};
use swarm_api::ComposeFile;

/// Number of unchanged lines around each change.
const CONTEXT_LINES: usize = 3;
/// Time after which the algorithm settles for a correct diff that is not minimal.
const TIME_LIMIT: Duration = Duration::from_millis(500);
/// Maximum number of lines to show for all files.
const MAX_LINES: usize = 10_000;

/// Runs [`render`] on a blocking thread.
pub async fn compute(mut before: Vec<ComposeFile>, mut after: Vec<ComposeFile>) -> Html {
    let rendered = tokio::task::spawn_blocking(move || {
        // Browsers convert the line endings of the files that they edit.
        for file in before.iter_mut().chain(&mut after) {
            file.text = file.text.replace("\r\n", "\n");
        }
        render(&before, &after)
    });
    rendered.await.unwrap_or_else(|_| html! { p.danger { "Failed to compare the Compose files." } })
}

/// Renders a unified diff of each file that differs.
pub fn render(before: &[ComposeFile], after: &[ComposeFile]) -> Html {
    let deadline = Instant::now() + TIME_LIMIT;
    let mut remaining = MAX_LINES;

    let mut files = Vec::new();
    for (name, old, new) in pair(before, after).into_iter().filter(|(_, old, new)| old != new) {
        let mut config = TextDiff::configure();
        let diff = config.deadline(deadline).diff_lines(old.unwrap_or(""), new.unwrap_or(""));
        let groups = diff.grouped_ops(CONTEXT_LINES);
        let hunks: Vec<Html> = groups.iter().map(|ops| hunk(&diff, ops, &mut remaining)).collect();
        files.push(html! {
            section.file {
                h3 {
                    (name)
                    @if old.is_none() { " " small { "added" } }
                    @if new.is_none() { " " small { "removed" } }
                }
                div.diff { @for hunk in &hunks { (hunk) } }
            }
        });
    }

    html! {
        @if files.is_empty() { p.muted { "The Compose files are unchanged." } }
        @for file in &files { (file) }
        @if remaining == 0 { p.warning { "Only the first " (MAX_LINES) " lines are shown." } }
    }
}

/// A file name with the old and the new text.
type FilePair<'a> = (&'a str, Option<&'a str>, Option<&'a str>);

/// Pairs the files by name. A single file is paired with its predecessor even if it was deployed
/// from another path.
fn pair<'a>(before: &'a [ComposeFile], after: &'a [ComposeFile]) -> Vec<FilePair<'a>> {
    if let ([old], [new]) = (before, after) {
        return vec![(new.name.as_str(), Some(old.text.as_str()), Some(new.text.as_str()))];
    }

    let removed = before.iter().filter(|file| text_of(after, &file.name).is_none());
    let names = after.iter().chain(removed).map(|file| file.name.as_str());
    names.map(|name| (name, text_of(before, name), text_of(after, name))).collect()
}

fn text_of<'a>(files: &'a [ComposeFile], name: &str) -> Option<&'a str> {
    files.iter().find(|file| file.name == name).map(|file| file.text.as_str())
}

fn hunk(diff: &TextDiff<'_, '_, str>, ops: &[DiffOp], remaining: &mut usize) -> Html {
    let changes: Vec<_> =
        ops.iter().flat_map(|op| diff.iter_changes(op)).take(*remaining).collect();
    *remaining -= changes.len();

    html! {
        @if !changes.is_empty() { div.hunk { @for change in &changes {
            @let text = change.value().trim_end_matches(['\r', '\n']);
            @let old_number = change.old_index().map(|index| index + 1);
            @let new_number = change.new_index().map(|index| index + 1);
            div data-old=[old_number] data-new=[new_number] {
                @match change.tag() {
                    ChangeTag::Equal => { span { "  " (text) } }
                    ChangeTag::Delete => { del { "- " (text) } }
                    ChangeTag::Insert => { ins { "+ " (text) } }
                }
            }
        } } }
    }
}
