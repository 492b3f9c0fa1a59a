//! `cargo xtask order-functions`: records which functions `swarmd` executes in a lab, and links it again with those functions
//! next to each other. Later release builds of xtask reuse the order. See `docs/adr/0105-function-order.md`.

mod symbols;
mod tracer;
mod workload;

use std::collections::HashSet;
use std::fmt::Write;

use anyhow::{Context, Result, ensure};

use crate::{setup, workspace};
use workload::Stage;

/// Builds the release binaries, runs the workload, and links `swarmd` in the recorded order.
pub fn run() -> Result<()> {
    ensure!(setup::is_root()?, "order-functions must be run as root, because it starts a lab");
    setup::run(setup::Purpose::Bench)?;
    workspace::build_release()?;
    ensure!(is_supported()?, "order-functions requires LLD, the default linker of rustup");
    record_and_link()
}

/// Orders the functions of an existing release build, if its linker supports that.
pub fn apply_if_supported() -> Result<()> {
    if is_supported()? {
        return record_and_link();
    }
    println!("skipped: ordering functions, because swarmd was not linked with LLD");
    Ok(())
}

fn is_supported() -> Result<bool> {
    symbols::is_linked_with_lld(&workspace::metadata()?.target_dir.join("release/swarmd"))
}

fn record_and_link() -> Result<()> {
    let stages = workload::record(&workspace::metadata()?.target_dir)?;
    let (list, path) = (format_list(&stages)?, workspace::function_order_file()?);
    std::fs::write(&path, &list).with_context(|| format!("failed to write {}", path.display()))?;
    println!("recorded {} functions in {}", list.lines().count() - stages.len(), path.display());
    workspace::build_release()
}

/// Lists each symbol once, in the order of first execution. LLD ignores the comments.
fn format_list(stages: &[Stage]) -> Result<String> {
    let (mut text, mut listed) = (String::new(), HashSet::new());
    for stage in stages {
        writeln!(text, "# {}", stage.description)?;
        for symbol in stage.symbols.iter().filter(|symbol| listed.insert(*symbol)) {
            writeln!(text, "{symbol}")?;
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_symbol_in_its_first_stage() {
        let stage = |description, names: &[&str]| Stage {
            description,
            symbols: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        let list = format_list(&[stage("One", &["b", "a", "b"]), stage("Two", &["c", "a"])]);
        assert_eq!(list.unwrap(), "# One\nb\na\n# Two\nc\n");
    }
}
