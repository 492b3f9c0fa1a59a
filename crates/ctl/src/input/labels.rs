//! Parsing and formatting of `key=value` flags, such as labels and driver options.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

/// Parses `key=value` pairs. A bare key has an empty value, and the last duplicate takes
/// precedence.
pub fn parse(flags: &[String]) -> Result<BTreeMap<String, String>> {
    let mut labels = BTreeMap::new();
    for flag in flags {
        let (key, value) = flag.split_once('=').unwrap_or((flag, ""));
        if key.trim().is_empty() {
            bail!("invalid label \"{flag}\": expected key=value");
        }
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

/// Formats labels as `a=1,b=2`, the value of `.Labels` in templates.
pub fn join(labels: Option<&BTreeMap<String, String>>) -> String {
    let pairs: Vec<String> =
        labels.into_iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_key_has_empty_value() {
        let labels = parse(&["a=1=2".into(), "b".into()]).unwrap();
        assert_eq!(join(Some(&labels)), "a=1=2,b=");
        assert!(parse(&["=x".into()]).is_err());
    }
}
