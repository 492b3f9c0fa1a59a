//! Parser for `--autoscale`.

use anyhow::{Context, Result, bail};
use swarm_api::Autoscale;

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
        match key {
            "min" => rule.min = number()?,
            "max" => rule.max = number()?,
            "cpu" => {
                let percent = value.strip_suffix('%').and_then(|number| number.parse().ok());
                rule.cpu_percent = percent.with_context(|| {
                    format!("cpu: invalid value \"{value}\": expected a percentage such as 70%")
                })?;
            }
            "cooldown" => {
                let cooldown = swarm_api::duration::parse(value)?;
                rule.cooldown = Some(swarm_api::time::to_proto(cooldown));
            }
            _ => bail!("unknown key \"{key}\": {EXPECTED_FORMAT}"),
        }
    }
    if rule.max == 0 || rule.cpu_percent == 0 {
        bail!("max and cpu are required: {EXPECTED_FORMAT}");
    }
    Ok(AutoscaleRule(Some(rule)))
}

const EXPECTED_FORMAT: &str = "expected min=2,max=10,cpu=70%[,cooldown=1m] or off";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_autoscale_rule() {
        let rule = parse("min=2,max=10,cpu=70%,cooldown=30s").unwrap().0.unwrap();
        assert_eq!((rule.min, rule.max, rule.cpu_percent), (2, 10, 70));
        assert_eq!(rule.cooldown.unwrap().seconds, 30);
        assert_eq!(parse("off").unwrap(), AutoscaleRule(None));
        for (input, expected) in [
            ("max=3", "max and cpu are required"),
            ("max=3,cpu=70", "invalid value \"70\": expected a percentage"),
            ("max=many,cpu=1%", "invalid number \"many\""),
            ("max=3,cpu=1%,memory=1%", "unknown key \"memory\""),
            ("3", "expected min=2"),
        ] {
            let error = format!("{:#}", parse(input).unwrap_err());
            assert!(error.contains(expected), "{input}: {error}");
        }
    }
}
