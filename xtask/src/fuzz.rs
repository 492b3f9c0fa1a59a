//! `cargo xtask fuzz [TARGET|all] [SECONDS]`: has the parsers read what libFuzzer makes up, guided by what each input reaches.
//! The targets are in `tests/fuzz`, and beside them the inputs that reached something new: each run begins with those. With 0
//! seconds it ends with them too, and shows whether an old fault is back.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::{self, cargo};

/// A workspace of its own, because the nightly compiler builds it.
pub const DIR: &str = "tests/fuzz";
/// Its manifest.
pub const MANIFEST: &str = "tests/fuzz/Cargo.toml";
/// This version is known to work with the targets.
const TOOL: &str = "cargo-fuzz@0.13.2";
/// How long each target runs if nobody says it, in seconds.
const DEFAULT_SECONDS: u32 = 300;
/// A folder in memory: some targets write as much as they can.
const TMPFS_DIR: &str = "/dev/shm";
/// Longest input, in bytes. What is found with longer ones is found with these too, and much later.
const MAX_INPUT_LEN: u32 = 16 << 10;
/// Seconds after which an input is a fault in itself.
const INPUT_TIMEOUT_SECS: u32 = 10;
/// Most memory of a target, in MB. An input that takes more is a fault too.
const RSS_LIMIT_MB: u32 = 1024;
/// Runs a program in a network and on a disk of its own. Answers of a registry may lead anywhere, and a few bytes of an archive
/// may stand for gigabytes.
const SANDBOX_SCRIPT: &str = "ip link set lo up && mount -t tmpfs -o size=8m none . && cd \"$PWD\" && \
     exec \"$0\" \"$@\"";

/// A program that reads inputs.
struct Target {
    name: String,
    features: Vec<String>,
}

/// Runs one target, or all of them one after the other.
pub fn run(args: &[String]) -> Result<()> {
    let (name, seconds) = match args {
        [] => ("all", DEFAULT_SECONDS),
        [name] => (name.as_str(), DEFAULT_SECONDS),
        [name, seconds] => {
            let seconds =
                seconds.parse().with_context(|| format!("{seconds} is no number of seconds"))?;
            (name.as_str(), seconds)
        }
        _ => bail!("usage: cargo xtask fuzz [TARGET|all] [SECONDS]"),
    };
    let mut targets = targets()?;
    let available: Vec<String> = targets.iter().map(|target| target.name.clone()).collect();
    targets.retain(|target| name == "all" || target.name == name);
    if targets.is_empty() {
        bail!("there is no target {name}: want all or one of {}", available.join(", "));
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

/// Builds the targets and returns the folder of their programs.
fn build(targets: &[Target], name: &str) -> Result<PathBuf> {
    if !process::succeeds(nightly().arg("--version")) {
        bail!("this takes the nightly compiler: rustup toolchain install nightly");
    }
    if !process::succeeds(cargo().args(["fuzz", "--version"])) {
        process::run(cargo().args(["install", "--quiet", "--locked", "--debug", TOOL]))?;
    }
    let target_dir = workspace::metadata()?.target.join("fuzz");
    let mut command = nightly();
    // The linker has nothing to gain from one large unit, and it takes twice as long to compile.
    command.args(["fuzz", "build", "--fuzz-dir", DIR, "--codegen-units", "16"]);
    // Safe code needs none.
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

fn nightly() -> Command {
    let mut command = Command::new("cargo");
    command.arg("+nightly").current_dir(workspace::root());
    command
}

fn fuzz(target: &str, bin_dir: &Path, seconds: u32) -> Result<()> {
    let corpus = workspace::root().join(DIR).join("corpus").join(format!("{target}.tar.gz"));
    let scratch = ScratchDir::new(target)?;
    let [inputs, minimized, work] = ["inputs", "fewest", "work"].map(|name| scratch.0.join(name));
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
    // How often an input reaches a place would tell thousands of them apart.
    process::run(fuzzer().args(["-merge=1", "-use_counters=0"]).arg(&minimized).arg(&inputs))?;
    fs::create_dir_all(corpus.parent().unwrap_or(&corpus))?;
    // The same inputs make the same archive.
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--mode=u=rwX,go=rX"]);
    process::run(tar.arg("-czf").arg(&corpus).arg("-C").arg(&minimized).arg("."))?;
    result
}

/// A folder in memory that is removed at the end.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn new(target: &str) -> Result<Self> {
        let path = Path::new(TMPFS_DIR).join(format!("xtask-fuzz-{target}-{}", std::process::id()));
        fs::create_dir_all(&path).context("make a folder in memory")?;
        Ok(Self(path))
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
