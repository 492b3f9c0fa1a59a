//! `cargo xtask tidy`: checks the house rules that neither rustc nor clippy can check. It changes no file.
//!
//! - [`tree`]: the files of the repository. Only this module reads the disk.
//! - [`source`]: a Rust file in its parts.
//! - [`rule`]: a module for each rule.

mod rule;
mod source;
mod tree;
mod violation;

use std::collections::BTreeMap;

use anyhow::{Result, bail};

use crate::{fuzz, workspace};
use tree::Tree;
use violation::Violation;

/// Checks everything and lists what is wrong.
pub fn run() -> Result<()> {
    let tree = Tree::read(&workspace::root())?;
    let mut packages = workspace::metadata()?.packages;
    packages.push(workspace::separate_package(fuzz::DIR)?);
    let mut violations = rule::check(&tree, &packages);
    violations.sort();
    if violations.is_empty() {
        println!("tidy: {} files keep the house rules", tree.files.len());
        return Ok(());
    }
    for violation in &violations {
        println!("{violation}");
    }
    println!("\n{}", summary(&violations));
    bail!("tidy: {} places break the house rules", violations.len());
}

/// The number of violations of each rule in each part of the tree.
fn summary(violations: &[Violation]) -> String {
    let mut counts: BTreeMap<(String, &str), usize> = BTreeMap::new();
    for violation in violations {
        *counts.entry((violation.area(), violation.rule)).or_default() += 1;
    }
    let lines = counts.iter().map(|((part, rule), count)| format!("{count:5}  {part}: {rule}"));
    lines.collect::<Vec<_>>().join("\n")
}
