//! Command-line options.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

const USAGE: &str =
    "usage: cargo xtask soak [--nodes N] [--duration D] [--seed S] [--faults combined|single]";
/// Three managers, and at least one worker.
const NODES: RangeInclusive<u8> = 4..=50;
/// All nodes share the machine. Twice as many overload two cores, and the invariants limit delays.
const DEFAULT_NODES: u8 = 10;
const DEFAULT_DURATION: Duration = Duration::from_hours(2);
/// A shorter run may not complete every kind of operation.
const MIN_DURATION: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    pub nodes: u8,
    pub duration: Duration,
    /// Determines the sequence of faults, but not how they interleave with the workloads.
    pub seed: u64,
    pub faults: Faults,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// Up to two at a time, with random timing.
    Combined,
    /// One at a time, with fixed timing, which gives a comparable row of the table for each.
    Single,
}

impl Options {
    pub fn parse(args: &[String]) -> Result<Self, String> {
        let seed = u64::from(rand::random::<u32>());
        let mut options = Self {
            nodes: DEFAULT_NODES,
            duration: DEFAULT_DURATION,
            seed,
            faults: Faults::Combined,
        };
        for pair in args.chunks(2) {
            let [name, value] = pair else {
                return Err(format!("{} requires a value\n\n{USAGE}", pair[0]));
            };
            let invalid = |expected: &str| format!("invalid {name} {value}: expected {expected}");
            match name.as_str() {
                "--nodes" => {
                    let nodes = value.parse().ok().filter(|nodes| NODES.contains(nodes));
                    let range = format!("{} to {}", NODES.start(), NODES.end());
                    options.nodes = nodes.ok_or_else(|| invalid(&range))?;
                }
                "--duration" => {
                    let duration = parse_duration(value).filter(|d| *d >= MIN_DURATION);
                    options.duration =
                        duration.ok_or_else(|| invalid("at least 1m, as in 90s, 10m or 2h"))?;
                }
                "--seed" => options.seed = value.parse().map_err(|_| invalid("a number"))?,
                "--faults" if value == "combined" => options.faults = Faults::Combined,
                "--faults" if value == "single" => options.faults = Faults::Single,
                "--faults" => return Err(invalid("combined or single")),
                _ => return Err(format!("unknown option {name}\n\n{USAGE}")),
            }
        }
        Ok(options)
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, duration, seed, faults } = self;
        let faults = if *faults == Faults::Single { "single" } else { "combined" };
        write!(
            f,
            "--nodes {nodes} --duration {}s --seed {seed} --faults {faults}",
            duration.as_secs()
        )
    }
}

fn parse_duration(text: &str) -> Option<Duration> {
    for (unit, seconds) in [('s', 1), ('m', 60), ('h', 3600)] {
        if let Some(count) = text.strip_suffix(unit) {
            return Some(Duration::from_secs(seconds) * count.parse::<u32>().ok()?);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn printed_options_repeat_the_run() {
        let options = parse("--nodes 6 --duration 2m").unwrap();
        assert_eq!((options.nodes, options.duration.as_secs()), (6, 120));
        assert_eq!(parse(&options.to_string()), Ok(options));
    }

    #[test]
    fn rejects_invalid_options() {
        for line in ["--nodes 3", "--duration 59s", "--duration 90", "--seed", "--fast 1"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
