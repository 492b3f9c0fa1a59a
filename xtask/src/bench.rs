//! `cargo xtask bench`: measures speed and memory, and prints JSON lines and a table. See
//! `docs/benchmarks.md`.
//!
//! - [`case`]: the table of all cases. [`options`]: the command line.
//! - [`system`], [`peer`]: this project and Docker as systems under test.
//! - [`requests`], [`images`], [`containers`], [`service`], [`stacks`]: the cases that run on both
//!   systems.
//! - [`cluster`], [`failover`], [`churn`]: cases for this project alone.
//! - [`program`]: cases that are programs of other packages. [`releases`]: the input of one.
//! - [`netns`], [`memory`]: processes of the machine.
//! - [`metric`], [`report`]: results. [`baseline`]: regressions. [`page`], [`chart`]:
//!   `docs/benchmarks.md`.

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
mod system;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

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
    let result =
        if options.results.is_empty() { measure(&cases, &options, &mut report) } else { Ok(()) };

    // The results so far are printed even if a case has failed.
    println!("\n{}", report.table());
    result?;

    if let Some(path) = &options.save {
        report.save(path)?;
    }
    if options.baseline.is_some() {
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

/// Returns the directory of the binaries to measure. Builds the release unless `--bin-dir` is set.
fn prepare_binaries(options: &Options) -> Result<PathBuf> {
    if let Some(dir) = &options.bin_dir {
        ensure!(dir.join("swarmd").is_file(), "--bin-dir {} has no swarmd", dir.display());
    }
    setup::run(setup::Purpose::Bench)?;

    if let Some(dir) = &options.bin_dir {
        return Ok(dir.canonicalize()?);
    }
    workspace::build_release()?;
    Ok(workspace::metadata()?.target_dir.join("release"))
}

fn run_case(
    case: &Case,
    options: &Options,
    settings: &Settings,
    mut docker: Option<&mut Docker>,
    report: &mut Report,
) -> Result<()> {
    for _ in 0..options.runs_of(case) {
        match &case.runner {
            // The systems take turns, so that a change in the machine's load affects both.
            Runner::Compared { measure, floor } => {
                if !options.only_peer {
                    measure(&mut Swarmd::new(&settings.bin_dir)?, settings, report)?;
                }
                if let Some(docker) = docker.as_deref_mut() {
                    measure(docker, settings, report)?;
                    docker.down();
                }
                if let Some(floor) = floor.filter(|_| !options.only_peer) {
                    floor(settings, report)?;
                }
            }
            Runner::Own(measure) => {
                measure(&mut Swarmd::new(&settings.bin_dir)?, settings, report)?;
            }
            Runner::Program(program) => program.run(settings, report)?,
        }
    }
    Ok(())
}
