//! Every claim in the threat model must reference at least one test, and every referenced test must
//! exist.
//!
//! Claims are the rows of tables with `Tests` as the last column header.

use crate::tidy::tree::Tree;
use crate::tidy::violation::Violation;

const THREAT_MODEL: &str = "docs/design/threat-model.md";
const TESTS_COLUMN: &str = "Tests";

pub fn check(tree: &Tree) -> Vec<Violation> {
    let Some(file) = tree.file(THREAT_MODEL) else { return Vec::new() };
    let mut violations = Vec::new();
    for (line, cell) in test_cells(&file.text) {
        let mut report = |message| {
            violations.push(Violation { path: THREAT_MODEL.into(), line, rule: "docs", message });
        };
        let names: Vec<&str> = cell.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            report("the claim names no test".to_owned());
        }
        for name in names.into_iter().filter(|name| !has_function(tree, name)) {
            report(format!("the test `{name}` does not exist"));
        }
    }
    violations
}

/// Returns the line number and last cell of each claim.
fn test_cells(markdown: &str) -> Vec<(usize, &str)> {
    let mut cells = Vec::new();
    let mut in_claims = false;
    for (index, line) in markdown.lines().enumerate() {
        let last_cell = line.strip_suffix('|').and_then(|row| row.rsplit('|').next());
        match last_cell.map(str::trim) {
            None => in_claims = false,
            Some(TESTS_COLUMN) => in_claims = true,
            Some(cell) if in_claims && !cell.starts_with("---") => cells.push((index + 1, cell)),
            Some(_) => {}
        }
    }
    cells
}

fn has_function(tree: &Tree, name: &str) -> bool {
    let declaration = format!("fn {name}(");
    tree.files.iter().any(|file| file.path.ends_with(".rs") && file.text.contains(&declaration))
}

#[cfg(test)]
mod tests {
    use super::super::fixture::lines;
    use super::*;
    use crate::tidy::tree::TextFile;

    #[test]
    fn reports_claims_without_existing_test() {
        let model = "| Claim | Tests |\n|---|---|\n| a | `exists` |\n| b | `exists`, `renamed` |\n\
                     | c | none |\n\n| Limit | Value |\n|---|---|\n| d | `other` |\n";
        let file = |path: &str, text: &str| TextFile { path: path.into(), text: text.into() };
        let files = vec![file(THREAT_MODEL, model), file("a.rs", "#[test]\nfn exists() {}")];
        assert_eq!(lines(&check(&Tree::from_files(files).unwrap())), [4, 5]);
    }
}
