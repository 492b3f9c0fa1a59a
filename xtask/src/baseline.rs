//! `cargo xtask baseline`: records the formats of a release, with which the tests compare all later
//! commits. See `tests/fixtures/baseline/README.md`.

mod interface;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};

use crate::compiler::Compiler;
use crate::setup::{self, tools};
use crate::{process, workspace};

const VERSION: &str = env!("CARGO_PKG_VERSION");

const EMPTY_EXEMPTIONS: &str = "\
# Stored fields and enum values that are newer than the baseline, but need no feature gate. Each line
# has a name, such as NodeStatus.message, and the reason why an older version may drop it.
";

/// Updates `SHA256SUMS` for the version `$1`. The lines of earlier state fixtures and configuration
/// files are copied, so that a change of those files remains an error.
const FREEZE_SCRIPT: &str = r#"
    earlier=$(grep -v '  baseline/' SHA256SUMS)
    new=$(sha256sum baseline/helpers/* baseline/interface.txt baseline/schema.binpb \
        baseline/version "config/$1.toml" "state/$1.tar.gz")
    printf '%s\n' "$earlier" "$new" | LC_ALL=C sort -k 2 >SHA256SUMS"#;

/// Replaces the baseline with the formats of the working tree, and adds a state fixture.
pub fn run(args: &[String]) -> Result<()> {
    let bin_dir = match args {
        [] => None,
        [flag, dir] if flag == "--bin-dir" => Some(PathBuf::from(dir)),
        _ => bail!("usage: cargo xtask baseline [--bin-dir DIR]"),
    };

    let fixtures = std::path::absolute(workspace::root().join("tests/fixtures"))?;
    let archive = fixtures.join(format!("state/{VERSION}.tar.gz"));
    ensure!(
        !archive.exists(),
        "version {VERSION} already has a baseline: raise the version in Cargo.toml"
    );
    ensure!(
        fixtures.join(format!("config/{VERSION}.toml")).exists(),
        "tests/fixtures/config/{VERSION}.toml is missing: copy the previous file, and add the new keys"
    );
    ensure!(setup::is_root()?, "baseline must be run as root to start a daemon in a lab");

    tools::install(&["buf", "busybox", "curl", "docker", "docker-engine", "iptables", "openssl"])?;
    let bin_dir = match bin_dir {
        Some(bin_dir) => bin_dir,
        None => {
            setup::run(setup::Purpose::Test)?;
            Compiler::Rustc.build("--bins")?
        }
    };

    let names = interface::list(&bin_dir)?;

    // This step is the most likely to fail, and then nothing has changed yet.
    process::run(Command::new(fixtures.join("state/create.sh")).arg(bin_dir).arg(archive))?;

    let baseline = fixtures.join("baseline");
    save_schema(&baseline.join("schema.binpb"))?;
    copy_files(&fixtures.join("helpers"), &baseline.join("helpers"))?;
    fs::write(baseline.join("exemptions.txt"), EMPTY_EXEMPTIONS)?;
    fs::write(baseline.join("interface.txt"), names)?;
    fs::write(baseline.join("version"), format!("{VERSION}\n"))?;
    process::capture(
        Command::new("sh").args(["-ec", FREEZE_SCRIPT, "freeze", VERSION]).current_dir(&fixtures),
    )?;

    println!("Recorded the baseline of {VERSION}. Commit the changes in tests/fixtures.");
    Ok(())
}

/// `cargo xtask interface DIR`: prints the names that [`run`] would record for the binaries in `DIR`.
pub fn print_interface(args: &[String]) -> Result<()> {
    let [bin_dir] = args else { bail!("usage: cargo xtask interface DIR") };
    print!("{}", interface::list(Path::new(bin_dir))?);
    Ok(())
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
