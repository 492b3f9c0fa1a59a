//! Grouping of labels by router, service and middleware. Keys and names are case-insensitive.

use std::collections::BTreeMap;
use std::str::FromStr;

use swarm_api::Service;

/// Labels that select how Traefik reaches a task, or which Traefik instance does. The ingress
/// network replaces them.
const OBSOLETE_KEYS: [&str; 5] =
    ["constraint-label", "docker.lbswarm", "docker.network", "swarm.lbswarm", "swarm.network"];

/// A label that cannot be translated. It omits the value, which may be confidential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    #[error("label {key} is not supported")]
    Unsupported { key: String },
    #[error("label {key} must be {expected}")]
    InvalidValue { key: String, expected: &'static str },
}

/// Namespace of routers, services and middleware.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Http,
    Tcp,
}

/// Identity of a router, service or middleware.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub protocol: Protocol,
    pub name: String,
}

/// Value of `traefik.enable`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Exposure {
    #[default]
    Unspecified,
    Enabled,
    Disabled,
    Invalid,
}

/// One label, with its original key.
#[derive(Clone, Copy)]
pub struct Label<'a> {
    pub key: &'a str,
    pub value: &'a str,
}

/// The labels of one router, service or middleware, by the lowercase rest of their key. Reading an
/// option removes it, so that the unsupported ones remain.
#[derive(Clone, Default)]
pub struct Options<'a>(BTreeMap<String, Label<'a>>);

/// The Traefik labels of a service.
#[derive(Default)]
pub struct Labels<'a> {
    pub exposure: Exposure,
    pub routers: BTreeMap<Name, Options<'a>>,
    pub services: BTreeMap<Name, Options<'a>>,
    pub middlewares: BTreeMap<Name, Options<'a>>,
    /// Keys that belong to none of these.
    pub unsupported: Vec<&'a str>,
}

impl Name {
    /// Parses a reference such as `auth@swarm`. Any other provider remains in the name, so that
    /// labels can define `auth@file` without being confused with `auth`.
    pub fn from_reference(protocol: Protocol, reference: &str) -> Self {
        let reference = reference.to_ascii_lowercase();
        let name = reference.strip_suffix("@swarm").or_else(|| reference.strip_suffix("@docker"));
        Self { protocol, name: name.unwrap_or(&reference).to_owned() }
    }
}

impl<'a> Labels<'a> {
    /// Returns `None` if the service has no Traefik labels.
    pub fn of(service: &'a Service) -> Option<Self> {
        let mut labels: Option<Self> = None;
        for (key, value) in &service.spec.as_ref()?.annotations.as_ref()?.labels {
            let Some((prefix, rest)) = key.split_once('.') else { continue };
            if prefix.eq_ignore_ascii_case("traefik") {
                let label = Label { key, value: value.trim() };
                labels.get_or_insert_with(Self::default).add(&rest.to_ascii_lowercase(), label);
            }
        }
        labels
    }

    fn add(&mut self, key: &str, label: Label<'a>) {
        if key == "enable" {
            self.exposure = match parse_bool(label.value) {
                Some(true) => Exposure::Enabled,
                Some(false) => Exposure::Disabled,
                None => Exposure::Invalid,
            };
        } else if self.add_option(key, label).is_none() && !OBSOLETE_KEYS.contains(&key) {
            self.unsupported.push(label.key);
        }
    }

    /// Adds a label whose key is `PROTOCOL.GROUP.NAME.OPTION`. Returns `None` for any other key.
    fn add_option(&mut self, key: &str, label: Label<'a>) -> Option<()> {
        let mut parts = key.splitn(4, '.');
        let protocol = match parts.next()? {
            "http" => Protocol::Http,
            "tcp" => Protocol::Tcp,
            _ => return None,
        };
        let group = match parts.next()? {
            "routers" => &mut self.routers,
            "services" => &mut self.services,
            "middlewares" => &mut self.middlewares,
            _ => return None,
        };

        let name = Name { protocol, name: parts.next()?.to_owned() };
        let option = parts.next()?.to_owned();
        group.entry(name).or_default().insert(option, label);
        Some(())
    }
}

impl<'a> Options<'a> {
    pub fn insert(&mut self, option: String, label: Label<'a>) {
        self.0.insert(option, label);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether both have the same options and values.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let values = self.0.iter().map(|(option, label)| (option, label.value));
        values.eq(other.0.iter().map(|(option, label)| (option, label.value)))
    }

    /// Returns the first part of the first option, such as `basicauth`, and a label that has it.
    pub fn kind(&self) -> Option<(String, &'a str)> {
        let (option, label) = self.0.first_key_value()?;
        Some((option.split('.').next()?.to_owned(), label.key))
    }

    /// Removes and returns the options below `prefix`. The option `prefix` itself becomes the empty
    /// option.
    pub fn take_group(&mut self, prefix: &str) -> Self {
        let mut group = BTreeMap::new();
        self.0.retain(|option, label| {
            let rest = match option.strip_prefix(prefix) {
                Some("") => "",
                Some(rest) if rest.starts_with('.') => &rest[1..],
                _ => return true,
            };
            group.insert(rest.to_owned(), *label);
            false
        });
        Self(group)
    }

    /// Returns whether a group such as `tls` is enabled, by its own label or by any option.
    pub fn is_enabled(&mut self) -> Result<bool, LabelError> {
        match self.0.get("").map(|label| label.value) {
            None => Ok(!self.0.is_empty()),
            Some("") => {
                self.0.remove("");
                Ok(true)
            }
            Some(_) => self.flag(""),
        }
    }

    pub fn text(&mut self, option: &str) -> Option<&'a str> {
        self.0.remove(option).map(|label| label.value)
    }

    /// Reads a comma-separated list.
    pub fn list(&mut self, option: &str) -> Vec<String> {
        let items = self.text(option).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    pub fn flag(&mut self, option: &str) -> Result<bool, LabelError> {
        Ok(self.parse(option, "true or false", parse_bool)?.unwrap_or(false))
    }

    pub fn number<T: FromStr>(&mut self, option: &str) -> Result<Option<T>, LabelError> {
        self.parse(option, "an integer within the allowed range", |text| text.parse().ok())
    }

    pub fn parse<T>(
        &mut self,
        option: &str,
        expected: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, LabelError> {
        let Some(label) = self.0.remove(option) else { return Ok(None) };
        match parse(label.value) {
            Some(value) => Ok(Some(value)),
            None => Err(LabelError::InvalidValue { key: label.key.to_owned(), expected }),
        }
    }

    /// Removes `option` if it is true, for options that ask for what the proxy always does.
    pub fn accept_true(&mut self, option: &str) {
        if self.0.get(option).is_some_and(|label| parse_bool(label.value) == Some(true)) {
            self.0.remove(option);
        }
    }

    /// Returns the remaining options.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Label<'a>)> {
        self.0.iter().map(|(option, label)| (option.as_str(), *label))
    }

    /// Returns a warning for each remaining option.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.0.values().map(|label| unsupported(label.key).to_string())
    }

    /// Fails if an option remains. For groups in which ignoring an option could allow more
    /// requests.
    pub fn expect_empty(&self) -> Result<(), LabelError> {
        match self.0.values().next() {
            Some(label) => Err(unsupported(label.key)),
            None => Ok(()),
        }
    }
}

pub fn unsupported(key: &str) -> LabelError {
    LabelError::Unsupported { key: key.to_owned() }
}

/// Parses a Boolean like Go's `strconv.ParseBool`.
fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}
