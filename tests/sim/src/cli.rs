//! The command line: which scenario, which seeds.

/// The scenarios that there are: name, and what happens in it. The first is what runs unless another is named.
pub type ScenarioList<'a> = &'a [(&'a str, &'a str)];

/// What to run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The first seed.
    pub seed: u64,
    /// How many, counting up.
    pub seeds: u64,
    /// Name of a known scenario.
    pub scenario: String,
    /// How long things go wrong, simulated seconds; where a scenario has such a time.
    pub storm_secs: u64,
    /// Whether every event is printed.
    pub verbose: bool,
}

impl Options {
    pub fn parse(args: &[String], scenarios: ScenarioList<'_>) -> Result<Options, String> {
        let usage = || usage(scenarios);
        let scenario = scenarios.first().map_or_else(String::new, |(name, _)| (*name).to_owned());
        let mut options = Options { seed: 1, seeds: 1, scenario, storm_secs: 30, verbose: false };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value =
                || args.next().ok_or_else(|| format!("{arg} needs a value\n{}", usage()));
            match arg.as_str() {
                "--seed" => options.seed = number(arg, value()?)?,
                "--seeds" => options.seeds = number(arg, value()?)?.max(1),
                "--scenario" => options.scenario = value()?.clone(),
                "--storm" => options.storm_secs = number(arg, value()?)?,
                "--verbose" => options.verbose = true,
                _ => return Err(format!("there is no option {arg}\n{}", usage())),
            }
        }
        if scenarios.iter().any(|(name, _)| *name == options.scenario) {
            Ok(options)
        } else {
            Err(format!("there is no scenario {}\n{}", options.scenario, usage()))
        }
    }
}

fn number(option: &str, value: &str) -> Result<u64, String> {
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
