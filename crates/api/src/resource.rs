//! Resources as users write them: CPUs, and generic resources of nodes (`gpu=2`).

use crate::generated::GenericResource;

/// Why a text is no amount of a resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    /// Not a number of CPUs.
    #[error("invalid number of cpus \"{0}\": want a number such as 0.5, with at most 9 decimals")]
    Cpus(String),
    /// A resource that a node advertises.
    #[error("invalid generic resource {kind}={value}: {reason}")]
    Advertised {
        /// Which kind.
        kind: String,
        /// Its value.
        value: String,
        /// What is wrong.
        reason: &'static str,
    },
    /// Not KIND=N.
    #[error("invalid generic resource \"{0}\": want KIND=NUMBER, such as gpu=2")]
    Generic(String),
}

/// `1.5` as billionths of a CPU.
pub fn parse_cpus(text: &str) -> Result<i64, ResourceError> {
    let error = || ResourceError::Cpus(text.to_owned());
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    if text.is_empty() || text == "." || fraction.len() > 9 || !digits(whole) || !digits(fraction) {
        return Err(error());
    }
    let padded = format!("{whole}{fraction:0<9}");
    padded.parse().map_err(|_| error())
}

/// `KIND=N`
pub fn parse_generic(text: &str) -> Result<GenericResource, ResourceError> {
    let error = || ResourceError::Generic(text.to_owned());
    let (kind, count) = text.split_once('=').ok_or_else(error)?;
    let count: i64 = count.parse().map_err(|_| error())?;
    if kind.is_empty() || count < 0 {
        return Err(error());
    }
    Ok(GenericResource { kind: kind.to_owned(), count, names: Vec::new() })
}

/// Resources that a node advertises: `ssd=3` is a number of them, `gpu=UUID1` and `gpu=UUID2` are two with names.
pub fn parse_advertised(entries: &[String]) -> Result<Vec<GenericResource>, ResourceError> {
    let mut resources: Vec<GenericResource> = Vec::new();
    for text in entries {
        let (kind, value) = text.split_once('=').unwrap_or((text, ""));
        let invalid =
            |reason| ResourceError::Advertised { kind: kind.into(), value: value.into(), reason };
        if kind.is_empty() || value.is_empty() || value.contains(',') {
            return Err(invalid("want KIND=NUMBER, or KIND=NAME for each one that has a name"));
        }
        let existing = resources.iter_mut().find(|resource| resource.kind == kind);
        match (value.parse::<i64>(), existing) {
            (Ok(count), None) if count >= 0 => {
                resources.push(GenericResource { kind: kind.into(), count, names: Vec::new() });
            }
            (Ok(_), None) => return Err(invalid("a number must not be negative")),
            (Err(_), None) => {
                let names = vec![value.to_owned()];
                resources.push(GenericResource { kind: kind.into(), count: 0, names });
            }
            (Ok(_), Some(_)) => {
                return Err(invalid("a kind has one number, or names that are none"));
            }
            (Err(_), Some(existing)) if existing.names.is_empty() => {
                return Err(invalid("the kind has a number already"));
            }
            (Err(_), Some(existing)) if existing.names.iter().any(|name| name == value) => {
                return Err(invalid("it is named twice"));
            }
            (Err(_), Some(existing)) => existing.names.push(value.to_owned()),
        }
    }
    Ok(resources)
}

/// How many of its kind there are.
pub fn amount(resource: &GenericResource) -> i64 {
    if resource.names.is_empty() {
        resource.count
    } else {
        i64::try_from(resource.names.len()).unwrap_or(i64::MAX)
    }
}

/// Whether `available` covers every kind of `wanted`.
pub fn fits(required: &[GenericResource], available: &[GenericResource]) -> bool {
    required.iter().all(|request| {
        let total: i64 = available.iter().filter(|a| a.kind == request.kind).map(amount).sum();
        total >= amount(request)
    })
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
        let parse = |parse: &[&str]| {
            let entries: Vec<String> = parse.iter().map(|text| (*text).to_owned()).collect();
            parse_advertised(&entries).map_err(|error| error.to_string())
        };
        let resources = parse(&["gpu=A", "ssd=3", "gpu=B"]).unwrap();
        assert_eq!(
            (resources[0].kind.as_str(), resources[0].names.join(",")),
            ("gpu", "A,B".to_owned())
        );
        assert_eq!((resources[1].count, resources[1].names.len()), (3, 0));
        for (invalid, reason) in [
            (&["gpu"][..], "want KIND=NUMBER"),
            (&["=3"], "want KIND=NUMBER"),
            (&["gpu=A,B"], "want KIND=NUMBER"),
            (&["gpu=-1"], "must not be negative"),
            (&["gpu=A", "gpu=2"], "has one number"),
            (&["gpu=2", "gpu=A"], "has a number already"),
            (&["gpu=A", "gpu=A"], "named twice"),
        ] {
            assert!(parse(invalid).unwrap_err().contains(reason), "{invalid:?}");
        }
    }

    #[test]
    fn named_resources_are_counted_by_name() {
        let named = GenericResource {
            kind: "gpu".into(),
            count: 0,
            names: vec!["g0".into(), "g1".into(), "g2".into()],
        };
        let gpus = |n| vec![parse_generic(&format!("gpu={n}")).unwrap()];
        assert!(fits(&gpus(2), std::slice::from_ref(&named)) && !fits(&gpus(4), &[named]));
        assert!(!fits(&gpus(1), &[]));
    }
}
