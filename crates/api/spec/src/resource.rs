//! Parsing of CPU amounts and generic node resources such as `gpu=2`.

use swarm_api::GenericResource;

/// Error returned for an invalid resource specification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    /// Invalid number of CPUs.
    #[error(
        "invalid number of cpus \"{0}\": expected a number such as 0.5, with at most 9 decimals"
    )]
    Cpus(String),
    /// Invalid generic resource advertised by a node.
    #[error("invalid generic resource {kind}={value}: {reason}")]
    Advertised {
        /// The resource kind.
        kind: String,
        /// The invalid value.
        value: String,
        /// Description of the problem.
        reason: &'static str,
    },
    /// A requested generic resource is not of the form `KIND=NUMBER`.
    #[error("invalid generic resource \"{0}\": expected KIND=NUMBER, such as gpu=2")]
    Generic(String),
}

/// Parses a decimal number of CPUs such as `1.5` into nano-CPUs.
pub fn parse_cpus(text: &str) -> Result<i64, ResourceError> {
    let error = || ResourceError::Cpus(text.to_owned());
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_decimal = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    let has_digits = !whole.is_empty() || !fraction.is_empty();
    if !is_decimal || !has_digits || fraction.len() > 9 {
        return Err(error());
    }

    // Padding the fraction to nine digits multiplies by 10^9 without rounding.
    let padded = format!("{whole}{fraction:0<9}");
    padded.parse().map_err(|_| error())
}

/// Parses a generic resource request of the form `KIND=NUMBER`.
pub fn parse_generic(text: &str) -> Result<GenericResource, ResourceError> {
    let error = || ResourceError::Generic(text.to_owned());
    let (kind, count) = text.split_once('=').ok_or_else(error)?;
    let count: i64 = count.parse().map_err(|_| error())?;
    if kind.is_empty() || count < 0 {
        return Err(error());
    }
    Ok(GenericResource { kind: kind.to_owned(), count, names: Vec::new() })
}

/// Parses the generic resources advertised by a node. `ssd=3` is a discrete resource; `gpu=UUID1`
/// and `gpu=UUID2` are named resources.
pub fn parse_advertised(entries: &[String]) -> Result<Vec<GenericResource>, ResourceError> {
    let mut resources: Vec<GenericResource> = Vec::new();
    for text in entries {
        let (kind, value) = text.split_once('=').unwrap_or((text, ""));
        let invalid =
            |reason| ResourceError::Advertised { kind: kind.into(), value: value.into(), reason };
        if kind.is_empty() || value.is_empty() || value.contains(',') {
            return Err(invalid("expected KIND=NUMBER, or one KIND=NAME per named resource"));
        }

        let existing = resources.iter_mut().find(|resource| resource.kind == kind);
        match (value.parse::<i64>(), existing) {
            (Ok(count), None) if count >= 0 => {
                resources.push(GenericResource { kind: kind.into(), count, names: Vec::new() });
            }
            (Ok(_), None) => return Err(invalid("count must not be negative")),
            (Err(_), None) => {
                let names = vec![value.to_owned()];
                resources.push(GenericResource { kind: kind.into(), count: 0, names });
            }
            (Ok(_), Some(_)) => {
                return Err(invalid("a kind can have either one count or non-numeric names"));
            }
            (Err(_), Some(existing)) if existing.names.is_empty() => {
                return Err(invalid("the kind already has a count"));
            }
            (Err(_), Some(existing)) if existing.names.iter().any(|name| name == value) => {
                return Err(invalid("duplicate name"));
            }
            (Err(_), Some(existing)) => existing.names.push(value.to_owned()),
        }
    }
    Ok(resources)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpus_as_nano_cpus() {
        assert_eq!(parse_cpus("1.5"), Ok(1_500_000_000));
        assert_eq!(parse_cpus(".001"), Ok(1_000_000));
        assert_eq!(parse_cpus("2"), Ok(2_000_000_000));
        for text in ["", ".", "-1", "1e3", "0.0000000001", "a"] {
            assert!(parse_cpus(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_discrete_and_named_resources() {
        let parse = |entries: &[&str]| {
            let entries: Vec<String> = entries.iter().map(|text| (*text).to_owned()).collect();
            parse_advertised(&entries).map_err(|error| error.to_string())
        };
        let resources = parse(&["gpu=A", "ssd=3", "gpu=B"]).unwrap();
        assert_eq!(
            (resources[0].kind.as_str(), resources[0].names.join(",")),
            ("gpu", "A,B".to_owned())
        );
        assert_eq!((resources[1].count, resources[1].names.len()), (3, 0));
        for (invalid, reason) in [
            (&["gpu"][..], "expected KIND=NUMBER"),
            (&["=3"], "expected KIND=NUMBER"),
            (&["gpu=A,B"], "expected KIND=NUMBER"),
            (&["gpu=-1"], "must not be negative"),
            (&["gpu=A", "gpu=2"], "either one count"),
            (&["gpu=2", "gpu=A"], "already has a count"),
            (&["gpu=A", "gpu=A"], "duplicate name"),
        ] {
            assert!(parse(invalid).unwrap_err().contains(reason), "{invalid:?}");
        }
    }
}
