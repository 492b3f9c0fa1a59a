//! `cargo xtask test [--all | FILTER…]`: runs tests, including those that `cargo test` ignores. It
//! builds and installs only what the selected tests need.
//!
//! A test fails if a tool that it needs is missing. Tests that need an optional kernel feature are
//! excluded on a kernel without it, and are counted as skipped in the summary.

mod catalog;
mod kernel;
mod selection;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};

pub use self::selection::Scope;
use self::selection::{Selection, top_module};
use crate::compiler::Compiler;
use crate::process;
use crate::setup::{self, Purpose, cargo_tools, tools};
use crate::workspace::{self, Metadata, cargo};

/// Environment variable that specifies the binary directory for end-to-end tests.
const BIN_DIR_VAR: &str = "SWARM_BIN_DIR";
const SEED_VAR: &str = "PROPTEST_RNG_SEED";
/// The programs that end-to-end tests run, but that a release does not contain.
const TEST_PROGRAMS: [&str; 2] = ["demo-web", "xtask"];
/// The report with each test's duration, relative to the repository; see `.config/nextest.toml`.
const REPORT_PATH: &str = "target/nextest/default/junit.xml";

/// Runs the core tests, all tests, or those that match any of the filters.
pub fn run(args: &[String]) -> Result<()> {
    let run = TestRun::new(Compiler::Rustc, Scope::parse(args)?)?;
    concurrently(|| run.build(), || run.install())?;
    run.execute()
}

/// Runs the end-to-end tests of `--all` against the binaries in `release_dir`.
pub fn run_end_to_end(release_dir: &Path) -> Result<()> {
    let mut run = TestRun::new(Compiler::Rustc, Scope::EndToEnd)?;
    concurrently(|| run.build(), || run.install())?;

    // The tests look for all programs in one directory, and the daemon for its helpers next to
    // its own file, so symbolic links would not do.
    let bin_dir = run.metadata.target_dir.join("qualify/e2e");
    workspace::create_empty_dir(&bin_dir)?;
    for entry in fs::read_dir(release_dir)? {
        let entry = entry?;
        fs::copy(entry.path(), bin_dir.join(entry.file_name()))?;
    }
    for name in TEST_PROGRAMS {
        fs::copy(run.bin_dir.join(name), bin_dir.join(name))
            .with_context(|| format!("failed to copy {name}"))?;
    }

    run.bin_dir = bin_dir;
    run.execute()
}

/// Runs the property tests with each of the seeds, even if an earlier one has failed.
pub fn run_properties(seeds: Range<u64>) -> Result<()> {
    let targets = workspace::metadata()?.targets;
    let properties = catalog::read(&targets)?.into_iter().filter(|test| test.is_property);
    let names: Vec<String> = properties.map(|test| test.name).collect();

    let mut run = TestRun::new(Compiler::Rustc, Scope::Matching(&names))?;
    concurrently(|| run.build(), || run.install())?;

    let mut failed = Vec::new();
    for seed in seeds {
        println!("{SEED_VAR}={seed}");
        run.seed = Some(seed);
        if let Err(error) = run.execute() {
            failed.push(format!("{SEED_VAR}={seed}: {error:#}"));
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

/// Installs the build tools, and then runs two steps at the same time, such as a build and an
/// installation that mostly waits for downloads.
pub fn concurrently(
    first: impl FnOnce() -> Result<()>,
    second: impl FnOnce() -> Result<()> + Send,
) -> Result<()> {
    setup::run(Purpose::Build)?;

    thread::scope(|scope| {
        let second_thread = scope.spawn(second);
        let first_result = first();

        // Wait even if the first step failed: an interrupted dpkg leaves packages half configured.
        let second_result = second_thread.join().map_err(|_| anyhow!("a step panicked"))?;
        first_result.and(second_result)
    })
}

/// The steps of a test run.
pub struct TestRun<'a> {
    compiler: Compiler,
    scope: Scope<'a>,
    metadata: Metadata,
    selection: Selection,
    /// The directory of the binaries under test.
    bin_dir: PathBuf,
    /// Replaces the seed of the property tests in `.cargo/config.toml`.
    seed: Option<u64>,
}

impl<'a> TestRun<'a> {
    /// Selects the tests. Fails if a filter matches nothing, or if privileges are missing.
    pub fn new(compiler: Compiler, scope: Scope<'a>) -> Result<Self> {
        let metadata = workspace::metadata()?;
        let mut selection = selection::select(&catalog::read(&metadata.targets)?, scope)?;
        selection.cargo_flags.extend(selection::feature_flags(&metadata.targets));

        ensure!(
            !selection.needs_root || setup::is_root()?,
            "some of these tests create namespaces, mounts and cgroups: run this command as root, \
             or use cargo test to skip them"
        );
        let bin_dir = metadata.target_dir.join("debug");
        Ok(Self { compiler, scope, metadata, selection, bin_dir, seed: None })
    }

    /// Installs the test runner and the tools of the selected tests.
    pub fn install(&self) -> Result<()> {
        if self.selection.needs_root {
            setup::run(Purpose::Lab)?;
            setup::install_debug_restic()?;
        }
        tools::install(&Vec::from_iter(self.selection.tools.iter().copied()))?;
        cargo_tools::NEXTEST.install()
    }

    /// Builds the selected tests, and the binaries that they run.
    pub fn build(&self) -> Result<()> {
        if matches!(self.scope, Scope::Core | Scope::All) {
            let mut build = self.compiler.configure(workspace::cargo_for_first_build());
            return process::run(build.args(["build", "--locked", "--bins", "--tests"]));
        }

        if self.selection.needs_binaries {
            let mut build = self.compiler.configure(cargo());
            process::run(build.args(["build", "--locked"]).args(self.metadata.binary_flags()))?;
        } else if self.selection.needs_shim {
            let mut build = self.compiler.configure(cargo());
            process::run(build.args(["build", "--locked", "--workspace", "--bin=swarmd-shim"]))?;
        }

        let mut build = self.compiler.configure(cargo());
        process::run(build.args(["test", "--locked", "--no-run"]).args(&self.selection.cargo_flags))
    }

    /// Runs the tests, after [`Self::build`] and [`Self::install`].
    pub fn execute(&self) -> Result<()> {
        let mut nextest = self.compiler.configure(cargo_tools::NEXTEST.command());
        nextest.env(BIN_DIR_VAR, &self.bin_dir);
        if let Some(seed) = self.seed {
            // The seed reproduces a failure. A regression file would modify the sources.
            nextest.env(SEED_VAR, seed.to_string());
            nextest.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        }

        nextest.args(["run", "--locked", "--run-ignored=all"]);
        if matches!(self.scope, Scope::EndToEnd | Scope::Matching(_)) {
            nextest.args(&self.selection.cargo_flags);
        }
        if self.selection.needs_root {
            nextest.arg("--config=target.'cfg(unix)'.runner='xtask/wrappers/drop-privileges'");
        }

        let mut filterset = self.filterset();
        let unsupported = kernel::unsupported();
        for feature in &unsupported {
            filterset.push_str(&format!(" - ({})", feature.filter));
        }

        // The failures must be the last output, because a CI system may show only that. The error
        // of `process::run` would follow them with the whole filterset.
        nextest.arg("--filterset").arg(filterset);
        let status = nextest.status().context("failed to run nextest")?;
        ensure!(status.success(), "some tests failed ({status})");

        println!("\nThe duration of each test is in {REPORT_PATH}.");
        self.print_left_out(&unsupported);
        Ok(())
    }

    /// Translates the scope to nextest's syntax.
    fn filterset(&self) -> String {
        let Scope::Matching(filters) = self.scope else {
            let left_out = [&self.selection.not_core[..], &self.selection.deferred].concat();
            return format!("all() - test(/^({})$/)", left_out.join("|"));
        };

        let mut alternatives = Vec::new();
        for filter in filters {
            alternatives.push(format!("test(~{filter})"));
            if self.metadata.packages.iter().any(|package| package.name == *filter) {
                alternatives.push(format!("package(={filter})"));
            }
        }
        format!("({})", alternatives.join(" | "))
    }

    /// Says which tests did not run, and how to run them.
    fn print_left_out(&self, unsupported: &[&kernel::Feature]) {
        for feature in unsupported {
            println!("Left out because the kernel lacks {}: {}", feature.name, feature.filter);
        }

        let Selection { deferred, not_core, .. } = &self.selection;
        if !deferred.is_empty() {
            println!("Left out: {} slow tests, which 'cargo xtask qualify' runs.", deferred.len());
        }

        if !not_core.is_empty() {
            let modules: BTreeSet<&str> = not_core.iter().map(|name| top_module(name)).collect();
            println!(
                "Left out: {} tests of further features or with large tools, in these modules:\n  {}",
                not_core.len(),
                Vec::from_iter(modules).join(", ")
            );
            println!(
                "To include them, run 'cargo xtask test --all'. It downloads about 2 GB of tools."
            );
        }
    }
}
