//! `cargo xtask baseline`: records the formats of a release, with which the tests compare all later
//! commits. See `tests/fixtures/baseline/README.md`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::compiler::Compiler;
use crate::setup::{self, tools};
use crate::{process, workspace};

const VERSION: &str = env!("CARGO_PKG_VERSION");

const EMPTY_EXEMPTIONS: &str = "\
# Stored fields and enum values that are newer than the baseline, but need no feature gate. Each line
# has a name, such as NodeStatus.message, and the reason why an older version may drop it.
";

#[derive(Default)]
struct Options {
    /// Prebuilt binaries that write the state fixture.
    bin_dir: Option<PathBuf>,
    /// Whether the version is unreleased, so that its baseline may be recorded again.
    replace: bool,
}

/// Replaces the baseline with the formats of the working tree, and adds a state fixture.
pub fn run(args: &[String]) -> Result<()> {
    let options = parse(args)?;
    let fixtures = std::path::absolute(workspace::root().join("tests/fixtures"))?;
    let archive = fixtures.join(format!("state/{VERSION}.tar.gz"));
    ensure!(
        options.replace || !archive.exists(),
        "version {VERSION} already has a baseline: raise the version in Cargo.toml, or use \
         --replace if it has not been released"
    );
    ensure!(setup::is_root()?, "baseline must be run as root to start a daemon in a lab");

    tools::install(&["buf", "busybox", "docker", "docker-engine", "iptables"])?;
    let bin_dir = match options.bin_dir {
        Some(bin_dir) => bin_dir,
        None => {
            setup::run(setup::Purpose::Test)?;
            Compiler::Rustc.build("--bins")?
        }
    };

    // This step is the most likely to fail, and then nothing has changed yet.
    process::run(Command::new(fixtures.join("state/create.sh")).arg(bin_dir).arg(archive))?;

    let baseline = fixtures.join("baseline");
    save_schema(&baseline.join("schema.binpb"))?;
    copy_files(&fixtures.join("helpers"), &baseline.join("helpers"))?;
    fs::write(baseline.join("exemptions.txt"), EMPTY_EXEMPTIONS)?;
    fs::write(baseline.join("version"), format!("{VERSION}\n"))?;

    println!("Recorded the baseline of {VERSION}. Commit the changes in tests/fixtures.");
    Ok(())
}

fn parse(args: &[String]) -> Result<Options> {
    let mut options = Options::default();
    let mut args = args.iter();
    while let Some(flag) = args.next() {
        match flag.as_str() {
            "--replace" => options.replace = true,
            "--bin-dir" => {
                options.bin_dir = Some(args.next().context("--bin-dir requires a value")?.into());
            }
            _ => bail!("expected --bin-dir or --replace, but got {flag}"),
        }
    }
    Ok(options)
}

fn save_schema(file: &Path) -> Result<()> {
    let mut buf = tools::command("buf");
    buf.arg("build").arg(workspace::root().join("proto"));
    process::run(buf.args(["--exclude-source-info", "--as-file-descriptor-set", "-o"]).arg(file))
}

/// Replaces the content of the directory `to` with the files in `from`.
fn copy_files(from: &Path, to: &Path) -> Result<()> {
    workspace::create_empty_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}
