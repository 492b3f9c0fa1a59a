//! `cargo xtask vm`: tests the daemon and the engine on cgroup v2, which most hosts use but
//! development machines and CI containers often lack.
//!
//! A Debian kernel runs under QEMU without KVM. `tests/vm/pack.sh` builds its initramfs, and the
//! suites in `tests/vm/guest/suites` report on the serial console. Root is required only to install
//! packages.
//!
//! - [`arm64`]: a separate suite that tests the aarch64 release.
//! - [`hosts`]: a separate suite on two complete Debian systems, which always requires root.
//! - [`kernel`]: downloads and unpacks the kernel.
//! - [`machine`]: boots the VM and collects its results.

mod arm64;
mod hosts;
mod kernel;
mod machine;

use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::compiler::Compiler;
use crate::process;
use crate::workspace::cargo;
use crate::{setup, workspace};

/// The only architecture for which an emulator and a kernel package are configured.
const ARCHITECTURE: &str = "x86_64";
/// The short suite that `cargo xtask verify` runs. The other suites cover all of its checks.
const SMOKE_SUITE: &str = "smoke";
const FULL_SUITES: [&str; 5] = ["limits", "delegation", "security", "lan", "engine"];

/// Runs the named suites, or [`FULL_SUITES`] if `names` is empty. Fails if a suite is unknown, the VM cannot
/// be built or times out, or a check fails.
pub fn run(names: &[String]) -> Result<()> {
    if names.iter().any(|name| name == arm64::SUITE) {
        if names.len() > 1 {
            bail!("the {} suite uses a different VM and must be run alone", arm64::SUITE);
        }
        return arm64::run();
    }
    if std::env::consts::ARCH != ARCHITECTURE {
        bail!("the test VM is supported only on {ARCHITECTURE}");
    }
    if let Some((_, options)) = names.split_first().filter(|(name, _)| *name == hosts::SUITE) {
        install()?;
        return hosts::run(options);
    }
    let suites = select_suites(names)?;
    setup::run(setup::Purpose::Build)?;
    install()?;
    run_suites(Compiler::Rustc, &suites)
}

/// Installs the emulator and downloads the kernel, on an architecture that supports the VM.
pub fn install() -> Result<()> {
    if std::env::consts::ARCH != ARCHITECTURE {
        return Ok(());
    }
    if !process::is_installed(machine::EMULATOR) {
        setup::install(&[machine::EMULATOR_PACKAGE])?;
    }
    kernel::fetch(&workspace::metadata()?.target_dir.join("vm")).map(drop)
}

/// Runs the smoke test after [`install`], or reports it as skipped on an unsupported architecture.
pub fn smoke_test(compiler: Compiler) -> Result<()> {
    if std::env::consts::ARCH != ARCHITECTURE {
        println!("skipped: the VM smoke test is supported only on {ARCHITECTURE}");
        return Ok(());
    }
    run_suites(compiler, &[SMOKE_SUITE])
}

fn select_suites(names: &[String]) -> Result<Vec<&str>> {
    if names.is_empty() {
        return Ok(FULL_SUITES.to_vec());
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let is_known = |name: &str| name == SMOKE_SUITE || FULL_SUITES.contains(&name);
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        let (full, hosts) = (FULL_SUITES.join(", "), hosts::SUITE);
        bail!("unknown suite {name:?}: expected any of {SMOKE_SUITE}, {full}, or only {hosts}");
    }
    Ok(names)
}

fn run_suites(compiler: Compiler, suites: &[&str]) -> Result<()> {
    let bin_dir = compiler.build("--bins")?;
    let engine_tests = build_engine_tests(compiler)?;
    let metadata = workspace::metadata()?;
    let directory = metadata.target_dir.join("vm");
    let kernel = kernel::fetch(&directory)?;
    let mut pack = Command::new("sh");
    pack.current_dir(workspace::root()).arg("tests/vm/pack.sh");
    pack.arg(bin_dir).arg(engine_tests).arg(kernel).arg(&directory).args(metadata.binaries);
    process::run(&mut pack)?;
    machine::run(&directory, suites)
}

/// Builds the engine's test binary and returns its path.
fn build_engine_tests(compiler: Compiler) -> Result<String> {
    // `--workspace` selects the same features as `cargo xtask test`, which avoids recompilation.
    let args = ["test", "--locked", "--workspace", "--test", "engine", "--no-run"];
    let mut command = compiler.configure(cargo());
    let output = process::capture(command.args(args).args(["--message-format", "json"]))?;
    let messages = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let artifacts = messages.filter(|message| message["target"]["name"] == "engine");
    let mut paths = artifacts.filter_map(|m| m["executable"].as_str().map(str::to_owned));
    paths.next().context("cargo did not build the engine's test binary")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_suite_is_rejected() {
        assert_eq!(select_suites(&[]).unwrap(), FULL_SUITES);
        assert_eq!(select_suites(&["smoke".into()]).unwrap(), ["smoke"]);
        let error = select_suites(&["engine".into(), "nope".into()]).unwrap_err();
        assert!(error.to_string().starts_with("unknown suite \"nope\""), "{error}");
    }

    #[test]
    fn every_suite_script_is_selectable() {
        let scripts = std::fs::read_dir(workspace::root().join("tests/vm/guest/suites")).unwrap();
        let stem = |path: std::path::PathBuf| path.file_stem().unwrap().to_string_lossy().into();
        let names: Vec<String> = scripts.map(|entry| stem(entry.unwrap().path())).collect();
        assert_eq!(select_suites(&names).unwrap().len(), FULL_SUITES.len() + 1);
    }
}
