//! `cargo xtask fuzz [TARGET|all] [SECONDS]`: coverage-guided fuzzing of the parsers with libFuzzer. The targets and
//! their corpora are in `tests/fuzz`. With 0 seconds, only the corpus is replayed, as a regression test.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::{self, cargo};

/// Directory of the fuzz targets. It is a separate workspace because it requires the nightly compiler.
pub const DIR: &str = "tests/fuzz";
/// Manifest of the fuzz workspace.
pub const MANIFEST: &str = "tests/fuzz/Cargo.toml";
/// Pinned `cargo-fuzz` version that works with the targets.
const CARGO_FUZZ: &str = "cargo-fuzz@0.13.2";
/// Default run time per target in seconds.
const DEFAULT_SECONDS: u32 = 300;
/// Memory-backed working directory, because some targets are write-heavy.
const TMPFS_DIR: &str = "/dev/shm";
/// Maximum input length in bytes. Longer inputs find the same bugs, but much more slowly.
const MAX_INPUT_LEN: u32 = 16 << 10;
/// An input that runs longer than this many seconds is a failure.
const INPUT_TIMEOUT_SECS: u32 = 10;
/// Memory limit per target in MB. Exceeding it is a failure.
const RSS_LIMIT_MB: u32 = 1024;
/// Script that runs a target with an isolated network and a small tmpfs. This is needed because fuzzed registry
/// responses can redirect to any host, and a tiny archive can expand to gigabytes.
const SANDBOX_SCRIPT: &str = "ip link set lo up && mount -t tmpfs -o size=8m none . && cd \
 \"$PWD\" && \
     exec \"$0\" \"$@\"";

/// A fuzz target.
struct Target {
    name: String,
    features: Vec<String>,
}

/// Runs one target, or all targets sequentially.
pub fn run(args: &[String]) -> Result<()> {
    let (name, seconds) = match args {
        [] => ("all", DEFAULT_SECONDS),
        [name] => (name.as_str(), DEFAULT_SECONDS),
        [name, seconds] => {
            let seconds =
                seconds.parse().with_context(|| format!("invalid number of seconds: {seconds}"))?;
            (name.as_str(), seconds)
        }
        _ => bail!("usage: cargo xtask fuzz [TARGET|all] [SECONDS]"),
    };
    let mut targets = targets()?;
    let available: Vec<String> = targets.iter().map(|target| target.name.clone()).collect();
    targets.retain(|target| name == "all" || target.name == name);
    if targets.is_empty() {
        bail!("unknown target {name}: expected all or one of {}", available.join(", "));
    }
    let bin_dir = build(&targets, name)?;
    targets.iter().try_for_each(|target| fuzz(&target.name, &bin_dir, seconds))
}

fn targets() -> Result<Vec<Target>> {
    let metadata = workspace::raw_metadata(DIR)?;
    let strings = |value: &serde_json::Value| -> Vec<String> {
        let list = value.as_array().into_iter().flatten();
        list.filter_map(|text| text.as_str().map(str::to_owned)).collect()
    };
    let binaries = metadata["packages"][0]["targets"].as_array().into_iter().flatten();
    let target = |binary: &serde_json::Value| Target {
        name: binary["name"].as_str().unwrap_or_default().to_owned(),
        features: strings(&binary["required-features"]),
    };
    Ok(binaries.map(target).collect())
}

/// Builds the targets and returns the directory of their binaries.
fn build(targets: &[Target], name: &str) -> Result<PathBuf> {
    if !process::succeeds(nightly_cargo().arg("--version")) {
        bail!("fuzzing requires the nightly compiler: rustup toolchain install nightly");
    }
    if !process::succeeds(cargo().args(["fuzz", "--version"])) {
        process::run(cargo().args(["install", "--quiet", "--locked", "--debug", CARGO_FUZZ]))?;
    }
    let target_dir = workspace::metadata()?.target_dir.join("fuzz");
    let mut command = nightly_cargo();
    // A single codegen unit has no benefit here and doubles the compile time.
    command.args(["fuzz", "build", "--fuzz-dir", DIR, "--codegen-units", "16"]);
    // Safe code does not need a sanitizer.
    command.args(["--sanitizer", "none", "--target-dir"]).arg(&target_dir);
    let features: BTreeSet<&str> =
        targets.iter().flat_map(|target| &target.features).map(String::as_str).collect();
    if !features.is_empty() {
        command.arg("--features").arg(features.into_iter().collect::<Vec<_>>().join(","));
    }
    if name != "all" {
        command.arg(name);
    }
    process::run(&mut command)?;
    let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    Ok(target_dir.join(platform).join("release"))
}

fn nightly_cargo() -> Command {
    let mut command = Command::new("cargo");
    command.arg("+nightly").current_dir(workspace::root());
    command
}

fn fuzz(target: &str, bin_dir: &Path, seconds: u32) -> Result<()> {
    let corpus = workspace::root().join(DIR).join("corpus").join(format!("{target}.tar.gz"));
    let scratch = ScratchDir::new(target)?;
    let [inputs, minimized, work] =
        ["inputs", "minimized", "work"].map(|name| scratch.0.join(name));
    for dir in [&inputs, &minimized, &work] {
        fs::create_dir_all(dir)?;
    }
    if corpus.exists() {
        process::run(Command::new("tar").arg("-xzf").arg(&corpus).arg("-C").arg(&inputs))?;
    }
    let artifact_prefix = bin_dir.join(format!("fault-{target}-"));
    let fuzzer = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "sh", "-c", SANDBOX_SCRIPT]).arg(bin_dir.join(target));
        command.current_dir(&work);
        command.args([
            format!("-timeout={INPUT_TIMEOUT_SECS}"),
            format!("-rss_limit_mb={RSS_LIMIT_MB}"),
        ]);
        command.arg(format!("-max_len={MAX_INPUT_LEN}"));
        command.arg(format!("-artifact_prefix={}", artifact_prefix.display()));
        command
    };
    if seconds == 0 {
        return process::run(fuzzer().arg("-runs=0").arg(&inputs));
    }
    let result = process::run(
        fuzzer().arg(format!("-max_total_time={seconds}")).arg("-print_final_stats=1").arg(&inputs),
    );
    // Ignore hit counts, which would keep thousands of near-duplicate inputs.
    process::run(fuzzer().args(["-merge=1", "-use_counters=0"]).arg(&minimized).arg(&inputs))?;
    fs::create_dir_all(corpus.parent().unwrap_or(&corpus))?;
    // Create a reproducible archive.
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--mode=u=rwX,go=rX"]);
    process::run(tar.arg("-czf").arg(&corpus).arg("-C").arg(&minimized).arg("."))?;
    result
}

/// Temporary directory on tmpfs, removed on drop.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn new(target: &str) -> Result<Self> {
        let path = Path::new(TMPFS_DIR).join(format!("xtask-fuzz-{target}-{}", std::process::id()));
        fs::create_dir_all(&path).context("failed to create scratch directory")?;
        Ok(Self(path))
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
