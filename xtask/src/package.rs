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
/// Default gzip level. Level 9 is several times slower for little gain.
const COMPRESSION_LEVEL: u8 = 6;

/// Command-line options.
#[derive(Debug, PartialEq)]
struct Options {
    /// Directory of prebuilt binaries. If unset, the binaries are built.
    bin_dir: Option<PathBuf>,
    /// Output directory (default: `target/package`).
    output: Option<PathBuf>,
    version: String,
    /// The gzip level, from 1 to 9.
    compression: u8,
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
        artifacts.push(debian::build(&tree, &output, &options.version, options.compression)?);
    } else {
        println!("dpkg-deb is not installed; skipping the Debian package");
    }
    for dir in [name.clone(), tree::symbols_dir_name(&name)] {
        artifacts.push(archive_and_remove(&output, &dir, options.compression)?);
    }
    for path in artifacts {
        let size = std::fs::metadata(&path)?.len() as f64 / 1e6;
        println!("{size:8.1} MB  {}", path.display());
    }
    Ok(())
}

fn parse(args: &[String]) -> Result<Options> {
    let mut options = Options {
        bin_dir: None,
        output: None,
        version: VERSION.into(),
        compression: COMPRESSION_LEVEL,
    };
    let mut args = args.iter();
    while let Some(flag) = args.next() {
        let mut value = || args.next().with_context(|| format!("{flag} requires a value"));
        match flag.as_str() {
            "--bin-dir" => options.bin_dir = Some(value()?.into()),
            "--output" => options.output = Some(value()?.into()),
            "--version" => options.version = value()?.clone(),
            "--compression" => {
                let level = value()?.parse().ok().filter(|level| (1..=9).contains(level));
                options.compression = level.context("--compression must be a level from 1 to 9")?;
            }
            _ => bail!("expected --bin-dir, --compression, --output or --version, but got {flag}"),
        }
    }
    Ok(options)
}

/// Archives a subdirectory of `output` and removes it.
fn archive_and_remove(output: &Path, dir: &str, compression: u8) -> Result<PathBuf> {
    let name = format!("{dir}.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--owner=0", "--group=0", "--sort=name", "--file", &name]);
    tar.arg(format!("--use-compress-program=gzip -{compression}"));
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
        assert_eq!(parse(&args("--compression 1")).unwrap().compression, 1);
        assert!(parse(&args("--compression 10")).is_err());
        assert!(parse(&args("--fast")).unwrap_err().to_string().contains("got --fast"));
    }
}
