//! Rules for the pages of the documentation. `cargo xtask book` checks the links.
//!
//! The introduction promises that every command with a `$ ` prompt is tested. So a test runs each
//! tutorial and how-to page, and the other pages have no prompts.

use crate::tidy::tree::{TextFile, Tree};
use crate::tidy::violation::Violation;

/// The tests that run the pages.
const TESTS: &str = "tests/e2e/docs.rs";
const STATUS_PAGE: &str = "docs/reference/maturity.md";
const TUTORIAL: &str = "docs/tutorials/web-application.md";
const TUTORIAL_STACK: &str = "deploy/notes/compose.yaml";

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for page in tree.files.iter().filter(|file| file.path.ends_with(".md")) {
        let results = match page.path.rsplit_once('/') {
            Some(("docs/how-to", _)) => vec![check_executed(tree, page), check_status(tree, page)],
            Some(("docs/tutorials", _)) => vec![check_executed(tree, page)],
            Some(("docs/concepts" | "docs/reference", _)) => vec![check_no_prompts(page)],
            _ => continue,
        };

        for message in results.into_iter().filter_map(Result::err) {
            violations.push(violation(&page.path, message));
        }
    }

    // The first line of the file is a comment, which the tutorial leaves out.
    let stack = text(tree, TUTORIAL_STACK).split_once('\n');
    if !stack.is_some_and(|(_, stack)| text(tree, TUTORIAL).contains(stack)) {
        violations.push(violation(TUTORIAL, format!("the page must show {TUTORIAL_STACK}")));
    }
    violations
}

fn check_executed(tree: &Tree, page: &TextFile) -> Result<(), String> {
    if !has_prompts(&page.text) {
        return Err("the page has no `$ ` command in a console block".into());
    }
    if !text(tree, TESTS).contains(&format!("\"{}\"", page.path)) {
        return Err(format!("no test in {TESTS} runs the page"));
    }
    Ok(())
}

fn check_no_prompts(page: &TextFile) -> Result<(), String> {
    if has_prompts(&page.text) {
        return Err("no test runs the page: use an sh block without prompts".into());
    }
    Ok(())
}

/// Checks that a page has the label that its row on the status page has.
fn check_status(tree: &Tree, page: &TextFile) -> Result<(), String> {
    let link = format!("]({}) | ", page.path.replacen("docs", "..", 1));
    let Some((_, cells)) = text(tree, STATUS_PAGE).split_once(&link) else {
        return Err(format!("{STATUS_PAGE} has no row for the page"));
    };

    let status = cells.split(' ').next().unwrap_or_default();
    let label = format!("**Status:** [{status}](../reference/maturity.md#{status})");
    let below_title = page.text.lines().nth(2).unwrap_or_default();
    if !below_title.starts_with(&label) {
        return Err(format!("line 3 must start with {label}"));
    }
    Ok(())
}

fn has_prompts(markdown: &str) -> bool {
    let mut in_console_block = false;
    for line in markdown.lines() {
        if let Some(language) = line.strip_prefix("```") {
            in_console_block = language == "console";
        } else if in_console_block && line.starts_with("$ ") {
            return true;
        }
    }
    false
}

fn text<'a>(tree: &'a Tree, path: &str) -> &'a str {
    tree.file(path).map_or("", |file| &file.text)
}

fn violation(path: &str, message: String) -> Violation {
    Violation { path: path.into(), line: 0, rule: "docs", message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_untested_commands_and_wrong_labels() {
        let label = "# A\n\n**Status:** [stable](../reference/maturity.md#stable)\n";
        let page = format!("{label}```console\n$ swarmctl info\n```\n");
        let rows = "[A](../how-to/good.md) | stable |\n[B](../how-to/label.md) | experimental |\n\
                    [C](../how-to/untested.md) | stable |";
        let file = |path: &str, text: &str| TextFile { path: path.into(), text: text.into() };
        let files = vec![
            file(TESTS, r#"const A: [&str; 2] = ["docs/how-to/good.md", "docs/how-to/label.md"];"#),
            file(STATUS_PAGE, rows),
            file("docs/how-to/good.md", &page),
            file("docs/how-to/label.md", &page),
            file("docs/how-to/untested.md", &page),
            file("docs/concepts/prompt.md", &page),
        ];

        let violations = check(&Tree::from_files(files).unwrap());

        let paths: Vec<&str> = violations.iter().map(|violation| violation.path.as_str()).collect();
        let expected = [
            "docs/how-to/label.md",
            "docs/how-to/untested.md",
            "docs/concepts/prompt.md",
            TUTORIAL,
        ];
        assert_eq!(paths, expected);
    }
}
