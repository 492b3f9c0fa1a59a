//! Parser for `--autoscale`.

use anyhow::{Context, Result, anyhow, bail};
use swarm_api::Autoscale;
use swarm_api::time::to_proto;

const EXPECTED_FORMAT: &str =
    "expected min=2,max=10[,cpu=70%][,rps=100][,cooldown=1m][,idle=5m] or off";

/// An autoscaling rule. `None` disables autoscaling.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AutoscaleRule(pub Option<Autoscale>);

/// Parses `min=2,max=10,cpu=70%,cooldown=1m` or `off`.
pub fn parse(text: &str) -> Result<AutoscaleRule> {
    if text == "off" {
        return Ok(AutoscaleRule(None));
    }

    let mut rule = Autoscale { min: 1, ..Autoscale::default() };
    for part in text.split(',') {
        let (key, value) =
            part.split_once('=').with_context(|| format!("\"{part}\": {EXPECTED_FORMAT}"))?;

        match key {
            "min" => rule.min = parse_number(key, value)?,
            "max" => rule.max = parse_number(key, value)?,
            "cpu" => match value.strip_suffix('%').map(str::parse) {
                Some(Ok(percent)) if percent > 0 => rule.cpu_percent = percent,
                _ => bail!("cpu: invalid value \"{value}\": expected a percentage such as 70%"),
            },
            "rps" => match value.parse() {
                Ok(rate) if rate > 0 => rule.requests_per_second = rate,
                _ => bail!("rps: invalid value \"{value}\": expected a positive integer"),
            },
            "cooldown" => rule.cooldown = Some(parse_duration(key, value)?),
            "idle" => rule.idle = Some(parse_duration(key, value)?),
            _ => bail!("unknown key \"{key}\": {EXPECTED_FORMAT}"),
        }
    }

    if rule.max == 0 {
        bail!("max is required and must be at least 1: {EXPECTED_FORMAT}");
    }
    rule.validate()?;
    Ok(AutoscaleRule(Some(rule)))
}

fn parse_number(key: &str, value: &str) -> Result<u64> {
    value.parse().with_context(|| format!("{key}: invalid number \"{value}\""))
}

fn parse_duration(key: &str, value: &str) -> Result<prost_types::Duration> {
    swarm_api::text::duration::parse(value).map(to_proto).map_err(|error| anyhow!("{key}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_autoscale_rule() {
        let rule = parse("min=2,max=10,cpu=70%,cooldown=30s").unwrap().0.unwrap();
        assert_eq!((rule.min, rule.max, rule.cpu_percent), (2, 10, 70));
        assert_eq!(rule.cooldown.unwrap().seconds, 30);
        let rule = parse("min=0,max=4,rps=50,idle=90s").unwrap().0.unwrap();
        assert_eq!((rule.min, rule.requests_per_second, rule.idle.unwrap().seconds), (0, 50, 90));
        assert_eq!(parse("off").unwrap(), AutoscaleRule(None));
        for (input, expected) in [
            ("cpu=70%", "max is required"),
            ("max=3", "requires a cpu or rps target"),
            ("max=3,rps=0", "expected a positive integer"),
            ("max=3,rps=5,idle=1m", "idle requires min 0"),
            ("max=3,cpu=70", "invalid value \"70\": expected a percentage"),
            ("max=many,cpu=1%", "invalid number \"many\""),
            ("max=3,cpu=1%,memory=1%", "unknown key \"memory\""),
            ("min=0,max=1,idle=10", "idle: invalid duration \"10\""),
            ("3", "expected min=2"),
        ] {
            // clap prints only the outermost error.
            let error = parse(input).unwrap_err().to_string();
            assert!(error.contains(expected), "{input}: {error}");
        }
    }
}
