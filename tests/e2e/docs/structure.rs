//! Rules for the pages of the guide that need no cluster. `cargo xtask book` checks the links.

use std::fs;

use support::workspace;

use super::page::has_commands;

/// Source of the tests that run the pages.
const TESTS: &str = include_str!("../docs.rs");

/// Returns the path in the repository and the text of each page in a directory of `docs`.
fn read_pages(dir: &str) -> Vec<(String, String)> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(workspace().join("docs").join(dir)).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "md") {
            let name = path.file_name().unwrap().display();
            pages.push((format!("docs/{dir}/{name}"), fs::read_to_string(&path).unwrap()));
        }
    }

    assert!(!pages.is_empty(), "docs/{dir} has no pages");
    pages
}

#[test]
fn every_tutorial_and_how_to_page_is_executed() {
    for (path, text) in [read_pages("tutorials"), read_pages("how-to")].concat() {
        assert!(has_commands(&text), "{path} has no `$ ` command in a console block");
        assert!(TESTS.contains(&format!("\"{path}\"")), "no test in docs.rs runs {path}");
    }
}

#[test]
fn tutorial_shows_the_stack_file_that_it_deploys() {
    let read = |path: &str| fs::read_to_string(workspace().join(path)).unwrap();
    let file = read("deploy/notes/compose.yaml");
    let (_comment, stack) = file.split_once('\n').unwrap();

    assert!(read("docs/tutorials/web-application.md").contains(stack));
}

/// The introduction promises that every command with a prompt is tested.
#[test]
fn other_pages_have_no_prompts() {
    for (path, text) in [read_pages("concepts"), read_pages("reference")].concat() {
        assert!(!has_commands(&text), "no test runs {path}: use an sh block without prompts");
    }
}

#[test]
fn every_how_to_page_has_the_status_of_its_feature() {
    let table = fs::read_to_string(workspace().join("docs/reference/maturity.md")).unwrap();

    for (path, text) in read_pages("how-to") {
        let link = format!("]({}) | ", path.replacen("docs", "..", 1));
        let Some((_, cells)) = table.split_once(&link) else {
            panic!("docs/reference/maturity.md has no row for {path}");
        };
        let (status, _) = cells.split_once(' ').unwrap();

        let label = format!("**Status:** [{status}](../reference/maturity.md#{status})");
        let below_title = text.lines().nth(2).unwrap_or_default();
        assert!(below_title.starts_with(&label), "line 3 of {path} must start with {label}");
    }
}
