//! `cargo xtask tidy`: checks repository rules that rustc and Clippy cannot enforce. Does not
//! modify files.
//!
//! - [`tree`]: the repository's files. This is the only module that performs I/O.
//! - [`source`]: a parsed Rust file.
//! - [`rule`]: one module per rule.

mod rule;
mod source;
mod tree;
mod violation;

use std::collections::BTreeMap;

use anyhow::{Result, bail};

use crate::workspace;
use tree::Tree;
use violation::Violation;

/// Runs all rules and prints the violations.
pub fn run() -> Result<()> {
    let tree = Tree::read(&workspace::root())?;
    let packages = workspace::metadata()?.packages;
    let mut violations = rule::check(&tree, &packages);
    violations.sort();
    if violations.is_empty() {
        println!("tidy: checked {} files, no violations", tree.files.len());
        return Ok(());
    }
    for violation in &violations {
        println!("{violation}");
    }
    println!("\n{}", summary(&violations));
    bail!("tidy: found {} violations", violations.len());
}

/// Formats the number of violations per rule and repository area.
fn summary(violations: &[Violation]) -> String {
    let mut counts: BTreeMap<(String, &str), usize> = BTreeMap::new();
    for violation in violations {
        *counts.entry((violation.area(), violation.rule)).or_default() += 1;
    }
    let lines = counts.iter().map(|((area, rule), count)| format!("{count:5}  {area}: {rule}"));
    lines.collect::<Vec<_>>().join("\n")
}
