//! `cargo xtask bench`: measures speed and memory, and prints JSON lines and a table. See
//! `docs/benchmarks.md`.
//!
//! - [`case`]: the table of all cases. [`options`]: the command line.
//! - [`system`], [`peer`]: this project and Docker as systems under test.
//! - [`requests`], [`images`], [`containers`], [`service`], [`stacks`], [`sweep`]: the cases that run
//!   on both systems.
//! - [`cluster`], [`failover`], [`churn`]: cases for this project alone.
//! - [`program`]: cases that are programs of other packages. [`releases`]: the input of one.
//! - [`netns`], [`memory`]: processes of the machine.
//! - [`metric`], [`report`]: results. [`page`], [`chart`]: `docs/benchmarks.md`.
//! - [`baseline`]: regressions. [`alternation`]: measures a baseline's binaries in the same run.

mod alternation;
mod baseline;
mod case;
mod chart;
mod churn;
mod cluster;
mod containers;
mod failover;
mod images;
mod memory;
mod metric;
mod netns;
mod options;
mod page;
mod peer;
mod program;
mod releases;
mod report;
mod requests;
mod service;
mod stacks;
mod sweep;
mod system;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use self::alternation::Build;
use self::case::{Case, Runner, Settings};
use self::options::Options;
use self::peer::{DEFAULT_SCRIPT, Docker};
use self::report::Report;
use self::system::{Swarmd, System};
use crate::{setup, workspace};

/// Runs the selected cases. The page is updated only with a complete comparison that has no other
/// destination.
pub fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    if options.list {
        print!("{}", case::list());
        return Ok(());
    }

    // Measuring takes minutes, so the names and files are checked first.
    let cases = case::select(&options.cases, !options.args.is_empty())?;
    let mut baseline = Report::default();
    if let Some(path) = &options.baseline {
        baseline.load(path)?;
    }
    if let Some(dir) = options.save.as_ref().and_then(|path| path.parent()) {
        ensure!(dir.as_os_str().is_empty() || dir.is_dir(), "{} is not a directory", dir.display());
    }

    let mut report = Report::default();
    for path in &options.results {
        report.load(path)?;
    }
    let result = match &options.baseline_bin_dir {
        Some(dir) => measure_with_baseline(&cases, &options, dir, &mut report, &mut baseline),
        None if options.results.is_empty() => measure(&cases, &options, &mut report),
        None => Ok(()),
    };

    // The results of the earlier cases are printed even if one has failed.
    println!("\n{}", report.table());
    if let Some(ranking) = sweep::ranking(&report) {
        println!("\n{ranking}");
    }
    result?;

    if let Some(path) = &options.save {
        report.save(path)?;
    }
    if options.baseline.is_some() || options.baseline_bin_dir.is_some() {
        println!("\nbaseline:\n{}", baseline.table());
        return baseline::check(&report, &baseline);
    }
    if options.publishes() && report.peer().is_some() {
        page::publish(&report, &workspace::root())?;
    }
    Ok(())
}

fn measure(cases: &[&Case], options: &Options, report: &mut Report) -> Result<()> {
    let mut docker = None;
    if cases.iter().any(|case| case.is_compared()) {
        // The Docker CLI drives both systems.
        setup::tools::install(&["docker", "cli-plugins"])?;
        if !options.no_peer {
            let default_script = workspace::root().join(DEFAULT_SCRIPT);
            docker =
                Some(Docker::prepare(options.peer_script.as_ref().unwrap_or(&default_script))?);
        }
    }

    let settings = Settings::new(options, prepare_binaries(options)?)?;
    for case in cases {
        run_case(case, options, &settings, docker.as_mut(), report)
            .with_context(|| format!("case {} failed", case.name))?;
    }
    Ok(())
}

/// Measures the binaries under test into `report`, and those in `baseline_dir` into `baseline`.
fn measure_with_baseline(
    cases: &[&Case],
    options: &Options,
    baseline_dir: &Path,
    report: &mut Report,
    baseline: &mut Report,
) -> Result<()> {
    let baseline_dir = resolve_bin_dir("--baseline-bin-dir", baseline_dir)?;
    // Such a program is built from the current sources, so it could be compared with itself.
    if let Some(case) = cases.iter().find(|case| matches!(case.runner, Runner::Program(_))) {
        bail!("{} does not support --baseline-bin-dir: use --save and --baseline", case.name);
    }

    setup::tools::install(&["docker", "cli-plugins"])?;
    let current_dir = prepare_binaries(options)?;
    ensure!(
        current_dir.canonicalize()? != baseline_dir,
        "--baseline-bin-dir has the binaries under test: copy those of the earlier version first"
    );
    let mut settings = Settings::new(options, current_dir.clone())?;

    for case in cases {
        let results = alternation::measure(options.runs_of(case), |build, report| {
            settings.bin_dir.clone_from(match build {
                Build::Current => &current_dir,
                Build::Baseline => &baseline_dir,
            });
            println!("bench: {} with {}", case.name, settings.bin_dir.display());
            measure_subject(case, &settings, report)
        });
        let results = results.with_context(|| format!("case {} failed", case.name))?;

        report.append(results.current);
        baseline.append(results.baseline);
    }
    Ok(())
}

/// Returns the directory of the binaries to measure. Builds the release unless `--bin-dir` is set.
fn prepare_binaries(options: &Options) -> Result<PathBuf> {
    let bin_dir = options.bin_dir.as_ref().map(|dir| resolve_bin_dir("--bin-dir", dir));
    let bin_dir = bin_dir.transpose()?;
    setup::run(setup::Purpose::Bench)?;

    if let Some(dir) = bin_dir {
        return Ok(dir);
    }
    workspace::build_release()?;
    Ok(workspace::metadata()?.target_dir.join("release"))
}

/// Returns the absolute path of the directory that was passed to `flag`.
fn resolve_bin_dir(flag: &str, dir: &Path) -> Result<PathBuf> {
    ensure!(dir.join("swarmd").is_file(), "{flag} {} has no swarmd", dir.display());
    Ok(dir.canonicalize()?)
}

fn run_case(
    case: &Case,
    options: &Options,
    settings: &Settings,
    mut docker: Option<&mut Docker>,
    report: &mut Report,
) -> Result<()> {
    // The systems take turns, so that a change in the machine's load affects both.
    for _ in 0..options.runs_of(case) {
        let Runner::Compared { measure, floor } = &case.runner else {
            measure_subject(case, settings, report)?;
            continue;
        };

        if !options.only_peer {
            measure_subject(case, settings, report)?;
        }
        if let Some(docker) = docker.as_deref_mut() {
            measure(docker, settings, report)?;
            docker.down();
        }
        if let Some(floor) = floor.filter(|_| !options.only_peer) {
            floor(settings, report)?;
        }
    }
    Ok(())
}

/// Runs a case once, with the binaries of `settings`.
fn measure_subject(case: &Case, settings: &Settings, report: &mut Report) -> Result<()> {
    match &case.runner {
        Runner::Compared { measure, .. } => {
            measure(&mut Swarmd::new(&settings.bin_dir)?, settings, report)
        }
        Runner::Own(measure) => measure(&mut Swarmd::new(&settings.bin_dir)?, settings, report),
        Runner::Program(program) => program.run(settings, report),
    }
}
