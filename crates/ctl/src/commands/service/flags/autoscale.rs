//! Parser for `--autoscale`.

use anyhow::{Context, Result, anyhow, bail};
use swarm_api::Autoscale;
use swarm_api::time::to_proto;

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
        let number = || value.parse().with_context(|| format!("{key}: invalid number \"{value}\""));
        let duration =
            || swarm_api::duration::parse(value).map(to_proto).map_err(|e| anyhow!("{key}: {e}"));
        match key {
            "min" => rule.min = number()?,
            "max" => rule.max = number()?,
            "cpu" => {
                let percent = value.strip_suffix('%').and_then(|number| number.parse().ok());
                rule.cpu_percent = percent.filter(|percent| *percent > 0).with_context(|| {
                    format!("cpu: invalid value \"{value}\": expected a percentage such as 70%")
                })?;
            }
            "rps" => {
                let rate = value.parse().ok().filter(|rate| *rate > 0);
                rule.requests_per_second = rate.with_context(|| {
                    format!("rps: invalid value \"{value}\": expected a positive integer")
                })?;
            }
            "cooldown" => rule.cooldown = Some(duration()?),
            "idle" => rule.idle = Some(duration()?),
            _ => bail!("unknown key \"{key}\": {EXPECTED_FORMAT}"),
        }
    }
    if rule.max == 0 {
        bail!("max is required and must be at least 1: {EXPECTED_FORMAT}");
    }
    rule.validate()?;
    Ok(AutoscaleRule(Some(rule)))
}

const EXPECTED_FORMAT: &str =
    "expected min=2,max=10[,cpu=70%][,rps=100][,cooldown=1m][,idle=5m] or off";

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
