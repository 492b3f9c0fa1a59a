//! `cargo xtask package`: builds the release artifacts in `target/package`: a Debian package, a tarball for other
//! systems, and their debug symbols.
//!
//! - [`tree`]: the installation tree shared by both formats.
//! - [`debian`]: the Debian package.

mod debian;
mod tree;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{process, workspace};
use tree::InstallTree;

/// Default package version.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Command-line options.
#[derive(Debug, PartialEq)]
struct Options {
    /// Directory of prebuilt binaries. If unset, the binaries are built.
    bin_dir: Option<PathBuf>,
    /// Output directory (default: `target/package`).
    output: Option<PathBuf>,
    version: String,
}

/// Builds all packages and prints their paths.
pub fn run(args: &[String]) -> Result<()> {
    let options = parse(args)?;
    let target = workspace::metadata()?.target_dir;
    let bin_dir = match options.bin_dir {
        Some(dir) => dir,
        None => {
            workspace::build_release()?;
            target.join("release")
        }
    };
    let output = options.output.unwrap_or_else(|| target.join("package"));
    let name = format!("swarm-{}-{}", options.version, std::env::consts::ARCH);
    let tree = InstallTree::create(&bin_dir, &output, &name)?;
    let mut artifacts = Vec::new();
    if process::is_installed("dpkg-deb") {
        artifacts.push(debian::build(&tree, &output, &options.version)?);
    } else {
        println!("dpkg-deb is not installed; skipping the Debian package");
    }
    artifacts.push(archive_and_remove(&output, &name, &format!("{name}.tar.gz"))?);
    artifacts.push(archive_and_remove(
        &output,
        &tree::symbols_dir_name(&name),
        &format!("{name}-debug.tar.gz"),
    )?);
    for path in artifacts {
        let size = std::fs::metadata(&path)?.len() as f64 / 1e6;
        println!("{size:8.1} MB  {}", path.display());
    }
    Ok(())
}

fn parse(args: &[String]) -> Result<Options> {
    let mut options = Options { bin_dir: None, output: None, version: VERSION.into() };
    let mut args = args.iter();
    while let Some(flag) = args.next() {
        let mut value = || args.next().with_context(|| format!("{flag} requires a value"));
        match flag.as_str() {
            "--bin-dir" => options.bin_dir = Some(value()?.into()),
            "--output" => options.output = Some(value()?.into()),
            "--version" => options.version = value()?.clone(),
            _ => bail!("expected --bin-dir, --output or --version, but got {flag}"),
        }
    }
    Ok(options)
}

/// Archives a subdirectory of `output` and removes it.
fn archive_and_remove(output: &Path, dir: &str, name: &str) -> Result<PathBuf> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--sort=name", "--file", name]);
    process::capture(tar.arg(dir).current_dir(output))?;
    std::fs::remove_dir_all(output.join(dir))?;
    Ok(output.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_flags_and_rejects_unknown() {
        let args = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let options = parse(&args("--bin-dir here --version 2.0")).unwrap();
        assert_eq!((options.bin_dir, options.version), (Some("here".into()), "2.0".into()));
        assert!(parse(&args("--version")).is_err());
        assert!(parse(&args("--fast")).unwrap_err().to_string().contains("got --fast"));
    }
}
