//! The command line of `cargo xtask bench`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use super::case::Case;

/// Number of runs of a full comparison.
const DEFAULT_RUNS: usize = 3;

#[derive(Debug, Default, PartialEq)]
pub struct Options {
    /// Names of cases or groups.
    pub cases: Vec<String>,
    /// The arguments after `--`.
    pub args: Vec<String>,
    pub list: bool,
    pub quick: bool,
    pub peer_script: Option<PathBuf>,
    pub no_peer: bool,
    pub only_peer: bool,
    runs: Option<NonZeroUsize>,
    /// Binaries to measure instead of a new release build.
    pub bin_dir: Option<PathBuf>,
    /// Saved results to use instead of measuring.
    pub results: Vec<PathBuf>,
    pub save: Option<PathBuf>,
    /// Saved results to compare with.
    pub baseline: Option<PathBuf>,
    /// Binaries to compare with, which are measured instead of the peer.
    pub baseline_bin_dir: Option<PathBuf>,
}

impl Options {
    pub fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut args = args.iter();
        while let Some(flag) = args.next() {
            let mut value = || args.next().with_context(|| format!("{flag} requires a value"));
            match flag.as_str() {
                "--" => options.args = args.by_ref().cloned().collect(),
                "--list" => options.list = true,
                "--quick" => options.quick = true,
                "--only-peer" => options.only_peer = true,
                "--peer" => options.peer_script = Some(value()?.into()),
                "--no-peer" => options.no_peer = true,
                "--runs" => options.runs = Some(parse_runs(value()?)?),
                "--bin-dir" => options.bin_dir = Some(value()?.into()),
                "--results" => options.results.push(value()?.into()),
                "--save" => options.save = Some(value()?.into()),
                "--baseline" => options.baseline = Some(value()?.into()),
                "--baseline-bin-dir" => options.baseline_bin_dir = Some(value()?.into()),
                name if !name.starts_with('-') => options.cases.push(name.to_owned()),
                _ => bail!("unexpected argument {flag}: run cargo xtask help"),
            }
        }

        let has_peer = options.peer_script.is_some() || options.only_peer;
        ensure!(!(options.no_peer && has_peer), "--no-peer conflicts with --peer and --only-peer");
        ensure!(
            options.baseline_bin_dir.is_none() || !(has_peer || options.baseline.is_some()),
            "--baseline-bin-dir conflicts with --baseline, --peer and --only-peer"
        );

        let measures = has_peer
            || options.no_peer
            || options.quick
            || options.runs.is_some()
            || options.bin_dir.is_some()
            || options.baseline_bin_dir.is_some()
            || !options.cases.is_empty();
        ensure!(
            options.results.is_empty() || !measures,
            "--results conflicts with cases, and with the flags that select what is measured"
        );
        Ok(options)
    }

    /// Returns how often a case runs. Cases that are not compared take their own samples.
    pub fn runs_of(&self, case: &Case) -> usize {
        let default = if case.is_compared() && !self.quick { DEFAULT_RUNS } else { 1 };
        self.runs.map_or(default, NonZeroUsize::get)
    }

    /// Returns whether the results may replace the published ones.
    pub fn publishes(&self) -> bool {
        self.cases.is_empty() && !self.quick && !self.only_peer && self.save.is_none()
    }
}

fn parse_runs(text: &str) -> Result<NonZeroUsize> {
    let runs = text.parse().ok();
    runs.with_context(|| format!("invalid number of runs {text:?}: expected a positive integer"))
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

        let options = parse("images --quick cluster -- 3 --fast").unwrap();
        assert_eq!(options.cases, ["images", "cluster"]);
        assert_eq!(options.args, ["3", "--fast"]);
    }

    #[test]
    fn only_a_complete_comparison_is_published() {
        assert!(parse("--runs 5").unwrap().publishes());
        for line in ["images", "--quick", "--only-peer", "--save a"] {
            assert!(!parse(line).unwrap().publishes(), "{line}");
        }
    }

    #[test]
    fn rejects_invalid_flags() {
        for (line, message) in [
            ("--runs 0", "invalid number of runs"),
            ("--save", "--save requires a value"),
            ("--fast", "unexpected argument --fast"),
            ("--peer a --no-peer", "--no-peer conflicts"),
            ("--results a --runs 2", "--results conflicts"),
            ("--results a --baseline-bin-dir b", "--results conflicts"),
            ("--baseline a --baseline-bin-dir b", "--baseline-bin-dir conflicts"),
            ("--only-peer --baseline-bin-dir b", "--baseline-bin-dir conflicts"),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.starts_with(message), "{line}: {error}");
        }
    }
}
