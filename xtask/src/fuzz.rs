//! `cargo xtask fuzz [TARGET|all] [SECONDS]`: coverage-guided fuzzing of the parsers with
//! libFuzzer. The targets and their corpora are in `tests/fuzz`. With 0 seconds, only the corpus is
//! replayed, as a regression test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::workspace::{self, cargo};
use crate::{process, setup};

/// Directory of the fuzz package.
const DIR: &str = "tests/fuzz";
/// The coverage instrumentation that guides libFuzzer. Only sanitizers require a nightly compiler,
/// and safe code does not need them.
const RUSTFLAGS: [&str; 6] = [
    "--cfg=fuzzing",
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
];
/// Large packages in which the targets spend little or no time.
const UNOPTIMIZED_PACKAGES: [&str; 12] = [
    "swarm-builder",
    "swarm-ca",
    "swarm-client",
    "swarm-ctl",
    "swarm-docker-api",
    "swarm-docker-source",
    "swarm-lab",
    "swarm-overlay-net",
    "swarm-sandbox",
    "swarm-standalone",
    "swarm-tui",
    "swarm-web-ui",
];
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
/// Script that runs a target with an isolated network and a small tmpfs. This is needed because
/// fuzzed registry responses can redirect to any host, and a tiny archive can expand to gigabytes.
const SANDBOX_SCRIPT: &str =
    r#"ip link set lo up && mount -t tmpfs -o size=8m none . && cd "$PWD" && exec "$0" "$@""#;

/// The treatment of inputs that reach new code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewInputs {
    /// They are added to the corpus in the repository.
    Save,
    Discard,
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

    let available = targets()?;
    if name == "all" {
        return run_targets(&available, seconds, NewInputs::Save);
    }
    if !available.iter().any(|target| target == name) {
        bail!("unknown target {name}: expected all or one of {}", available.join(", "));
    }
    run_targets(&[name.to_owned()], seconds, NewInputs::Save)
}

/// Fuzzes each target for `seconds`, even if an earlier one has failed.
pub fn run_targets(targets: &[String], seconds: u32, new_inputs: NewInputs) -> Result<()> {
    let bin_dir = build(targets)?;

    let mut failed = Vec::new();
    for target in targets {
        if let Err(error) = fuzz(target, &bin_dir, seconds, new_inputs) {
            failed.push(format!("{target}: {error:#}"));
        }
    }
    ensure!(failed.is_empty(), "fuzzing failed:\n{}", failed.join("\n"));
    Ok(())
}

/// Returns the sorted names of all targets.
pub fn targets() -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(workspace::root().join(DIR).join("bin"))? {
        let file_name = entry?.file_name();
        if let Some(name) = file_name.to_string_lossy().strip_suffix(".rs") {
            names.push(name.to_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Builds the targets and returns the directory of their binaries.
fn build(targets: &[String]) -> Result<PathBuf> {
    setup::run(setup::Purpose::Lab)?;
    // libFuzzer is written in C++.
    if !process::is_installed("c++") {
        setup::install(&["g++"])?;
    }

    let mut command = cargo();
    command.args(["build", "--locked", "--package", "swarm-fuzz", "--features", "libfuzzer"]);
    for target in targets {
        command.arg(format!("--bin=fuzz-{target}"));
    }

    // With an explicit target, Cargo does not instrument build scripts, which would fail to link.
    let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let target_dir = workspace::metadata()?.target_dir.join("fuzz");
    command.args(["--target", &platform, "--target-dir"]).arg(&target_dir);
    command.env("RUSTFLAGS", RUSTFLAGS.join(" ")).env("CARGO_INCREMENTAL", "0");

    // The development profile keeps overflow checks.
    command.args(["--config=profile.dev.opt-level=1", "--config=profile.dev.lto='off'"]);
    for package in UNOPTIMIZED_PACKAGES {
        command.arg(format!("--config=profile.dev.package.{package}.opt-level=0"));
    }

    process::run(&mut command)?;
    Ok(target_dir.join(platform).join("debug"))
}

fn fuzz(target: &str, bin_dir: &Path, seconds: u32, new_inputs: NewInputs) -> Result<()> {
    let corpus = workspace::root().join(DIR).join("corpus").join(format!("{target}.tar.gz"));
    let scratch = ScratchDir::new(target)?;
    let inputs = scratch.0.join("inputs");
    let minimized = scratch.0.join("minimized");
    let work = scratch.0.join("work");
    for dir in [&inputs, &minimized, &work] {
        fs::create_dir_all(dir)?;
    }

    if corpus.exists() {
        process::run(Command::new("tar").arg("-xzf").arg(&corpus).arg("-C").arg(&inputs))?;
    }

    let artifact_prefix = bin_dir.join(format!("fault-{target}-"));
    let fuzzer = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "sh", "-c", SANDBOX_SCRIPT]);
        command.arg(bin_dir.join(format!("fuzz-{target}"))).current_dir(&work);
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
    if new_inputs == NewInputs::Discard {
        return result;
    }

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
