//! Command-line parsing.

/// Names and descriptions of the available scenarios. The first is the default.
pub type ScenarioList<'a> = &'a [(&'a str, &'a str)];

/// Command-line options.
#[derive(Debug, Clone)]
pub struct Options {
    /// First seed.
    pub seed: u64,
    /// Number of consecutive seeds to run.
    pub seed_count: u64,
    /// Scenario name.
    pub scenario: String,
    /// Duration of fault injection in simulated seconds, for scenarios that use it.
    pub storm_secs: u64,
    /// Whether to print every event.
    pub verbose: bool,
}

impl Options {
    /// Parses the arguments. Fails with a usage message on an unknown option or scenario, or an
    /// invalid value.
    pub fn parse(args: &[String], scenarios: ScenarioList<'_>) -> Result<Options, String> {
        let scenario = scenarios.first().map_or("", |(name, _)| name).to_owned();
        let mut options =
            Options { seed: 1, seed_count: 1, scenario, storm_secs: 30, verbose: false };

        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || {
                args.next().ok_or_else(|| format!("{arg} requires a value\n{}", usage(scenarios)))
            };
            match arg.as_str() {
                "--seed" => options.seed = parse_number(arg, value()?)?,
                "--seeds" => options.seed_count = parse_number(arg, value()?)?.max(1),
                "--scenario" => options.scenario = value()?.clone(),
                "--storm" => options.storm_secs = parse_number(arg, value()?)?,
                "--verbose" => options.verbose = true,
                _ => return Err(format!("unknown option {arg}\n{}", usage(scenarios))),
            }
        }

        if scenarios.iter().any(|(name, _)| *name == options.scenario) {
            Ok(options)
        } else {
            Err(format!("unknown scenario {}\n{}", options.scenario, usage(scenarios)))
        }
    }
}

fn parse_number(option: &str, value: &str) -> Result<u64, String> {
    value.parse().map_err(|_| format!("{option} {value}: not a number"))
}

fn usage(scenarios: ScenarioList<'_>) -> String {
    let mut text = "usage: swarm-sim [--seed S] [--seeds N] [--scenario NAME] [--storm SECONDS]\n\
                    [--verbose]\n\
                    scenarios:"
        .to_owned();
    for (name, description) in scenarios {
        text.push_str(&format!("\n  {name:<14} {description}"));
    }
    text
}
