//! The Rust standard library for other targets.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::conda;
use crate::{process, workspace};

/// Makes a Cargo build command compile for `target`. The standard library is installed with rustup
/// if possible, and is otherwise built from conda-forge's copy of its source.
pub fn select_target(cargo: &mut Command, target: &str) -> Result<()> {
    cargo.args(["--target", target]);
    if is_installed(target)? {
        return Ok(());
    }

    let mut rustup = Command::new("rustup");
    rustup.args(["target", "add", target]).current_dir(workspace::root());
    if process::succeeds(&mut rustup) && is_installed(target)? {
        return Ok(());
    }

    println!("setup: rustup cannot install {target}; building the standard library from source");
    cargo.arg("-Zbuild-std").env("RUSTC_BOOTSTRAP", "1");
    // Cargo has no other setting for sources outside of the toolchain's directory.
    cargo.env("__CARGO_TESTS_ONLY_SRC_ROOT", fetch_source()?);
    Ok(())
}

fn is_installed(target: &str) -> Result<bool> {
    let dir = rustc(&["--print", "target-libdir", "--target", target])?;
    Ok(Path::new(dir.trim()).is_dir())
}

/// Downloads the source that matches the compiler and returns its directory.
fn fetch_source() -> Result<PathBuf> {
    let version = rustc(&["--version"])?;
    let version = version.split(' ').nth(1).context("rustc did not report its version")?;
    let prefix = workspace::metadata()?.target_dir.join(format!("tools/rust-src-{version}"));
    let library = prefix.join("lib/rustlib/src/rust/library");
    if !library.is_dir() {
        conda::install(&format!("rust-src={version}"), &prefix)?;
    }
    Ok(library)
}

fn rustc(args: &[&str]) -> Result<String> {
    process::capture(Command::new("rustc").args(args).current_dir(workspace::root()))
}
