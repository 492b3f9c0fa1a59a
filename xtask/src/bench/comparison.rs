//! `cargo xtask bench` without a subcommand: measures this project and Docker alternately, and then
//! publishes the results, saves them, or compares them with a baseline.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use super::peer::{DEFAULT_SCRIPT, Docker};
use super::report::Report;
use super::system::{Swarmd, System};
use super::{baseline, measure, memory, overlay, page};
use crate::{setup, workspace};

const DEFAULT_RUNS: usize = 3;
const FLAGS: &str = "--peer SCRIPT, --no-peer, --runs N, --bin-dir DIR, --results FILE, \
                     --save FILE or --baseline FILE";

#[derive(Debug, Default, PartialEq)]
struct Options {
    peer_script: Option<PathBuf>,
    no_peer: bool,
    runs: Option<NonZeroUsize>,
    /// Binaries to measure instead of a new release build.
    bin_dir: Option<PathBuf>,
    /// Saved results to use instead of measuring.
    results: Vec<PathBuf>,
    save: Option<PathBuf>,
    baseline: Option<PathBuf>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut args = args.iter();
        while let Some(flag) = args.next() {
            let mut value = || args.next().with_context(|| format!("{flag} requires a value"));
            match flag.as_str() {
                "--peer" => options.peer_script = Some(value()?.into()),
                "--no-peer" => options.no_peer = true,
                "--runs" => options.runs = Some(parse_runs(value()?)?),
                "--bin-dir" => options.bin_dir = Some(value()?.into()),
                "--results" => options.results.push(value()?.into()),
                "--save" => options.save = Some(value()?.into()),
                "--baseline" => options.baseline = Some(value()?.into()),
                _ => bail!("unexpected argument {flag}: expected {FLAGS}"),
            }
        }

        let has_peer = options.peer_script.is_some();
        ensure!(!(options.no_peer && has_peer), "--peer conflicts with --no-peer");
        let measures =
            has_peer || options.no_peer || options.runs.is_some() || options.bin_dir.is_some();
        ensure!(
            options.results.is_empty() || !measures,
            "--results conflicts with --peer, --no-peer, --runs and --bin-dir"
        );
        Ok(options)
    }
}

fn parse_runs(text: &str) -> Result<NonZeroUsize> {
    let runs = text.parse().ok();
    runs.with_context(|| format!("invalid number of runs {text:?}: expected a positive integer"))
}

/// Runs the comparison. The page is updated only if the results have a peer and no other
/// destination.
pub fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;

    // Measuring takes minutes, so the files are checked first.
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
    if options.results.is_empty() {
        measure_systems(&options, &mut report)?;
    }

    println!("\n{}", report.table());
    if let Some(path) = &options.save {
        report.save(path)?;
    }
    if options.baseline.is_some() {
        return baseline::check(&report, &baseline);
    }
    if options.save.is_none() && report.peer().is_some() {
        page::publish(&report, &workspace::root())?;
    }
    Ok(())
}

fn measure_systems(options: &Options, report: &mut Report) -> Result<()> {
    if let Some(dir) = &options.bin_dir {
        ensure!(dir.join("swarmd").is_file(), "--bin-dir {} has no swarmd", dir.display());
    }

    let default_script = workspace::root().join(DEFAULT_SCRIPT);
    let script = options.peer_script.as_ref().unwrap_or(&default_script);
    let mut docker = if options.no_peer { None } else { Some(Docker::prepare(script)?) };

    // The Docker CLI drives both systems.
    setup::tools::install(&["docker", "docker-engine"])?;
    let mut swarmd = match &options.bin_dir {
        Some(dir) => {
            setup::run(setup::Purpose::Bench)?;
            Swarmd::new(&workspace::metadata()?.target_dir)?.with_binaries(&dir.canonicalize()?)
        }
        None => super::prepare_swarmd()?,
    };

    // The systems take turns, so that a change in the machine's load affects both.
    for _ in 0..options.runs.map_or(DEFAULT_RUNS, NonZeroUsize::get) {
        measure_once(&mut swarmd, report)?;
        if let Some(docker) = &mut docker {
            measure_once(docker, report)?;
        }
    }
    Ok(())
}

fn measure_once(system: &mut dyn System, report: &mut Report) -> Result<()> {
    memory::evict(&system.daemon_executables()?)?;
    measure::run_all(system, report)?;
    overlay::measure(system, report)?;
    system.down();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options> {
        Options::parse(&line.split_whitespace().map(String::from).collect::<Vec<_>>())
    }

    #[test]
    fn parses_flags() {
        assert_eq!(parse("").unwrap(), Options::default());
        let options = parse("--results a --results b --baseline c").unwrap();
        assert_eq!((options.results.len(), options.baseline), (2, Some("c".into())));
    }

    #[test]
    fn rejects_invalid_flags() {
        for (line, message) in [
            ("--runs 0", "invalid number of runs"),
            ("--save", "--save requires a value"),
            ("--fast", "unexpected argument --fast"),
            ("--peer a --no-peer", "--peer conflicts"),
            ("--results a --runs 2", "--results conflicts"),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.starts_with(message), "{line}: {error}");
        }
    }
}
