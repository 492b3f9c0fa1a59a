//! Typed reading of a tree: each value with the path that its problems are reported under.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use num_traits::PrimInt;
use swarm_api::{duration, size, time};

use crate::diagnostic::{Diagnostic, Report};
use crate::node::{Entry, Node, Value};

/// A value, known by its path.
#[derive(Debug, Clone)]
pub struct View<'a> {
    pub node: &'a Node,
    pub path: String,
}

impl<'a> View<'a> {
    pub fn new(node: &'a Node, path: impl Into<String>) -> Self {
        Self { node, path: path.into() }
    }

    /// The value at `key`; a key without a value counts as absent.
    pub fn get(&self, key: &str) -> Option<Self> {
        self.node.get(key).filter(|node| !node.is_null()).map(|node| self.child(key, node))
    }

    pub fn child(&self, key: &str, node: &'a Node) -> Self {
        Self { node, path: join_path(&self.path, key) }
    }

    pub fn error(&self, message: impl Display) -> Diagnostic {
        error_at(self.node, &self.path, message)
    }

    /// The entries of a map; none if the value is empty.
    pub fn entries(&self) -> Result<Vec<(&'a Entry, Self)>, Diagnostic> {
        match &self.node.value {
            Value::Null => Ok(Vec::new()),
            Value::Map(entries) => {
                Ok(entries.iter().map(|e| (e, self.child(&e.key, &e.node))).collect())
            }
            _ => Err(self.type_error("a map")),
        }
    }

    /// The items of a list; none if the value is empty.
    pub fn items(&self) -> Result<Vec<Self>, Diagnostic> {
        match &self.node.value {
            Value::Null => Ok(Vec::new()),
            Value::List(items) => {
                Ok(items.iter().map(|node| Self::new(node, self.path.clone())).collect())
            }
            _ => Err(self.type_error("a list")),
        }
    }

    pub fn str(&self) -> Result<&'a str, Diagnostic> {
        self.node.scalar().ok_or_else(|| self.type_error("a string"))
    }

    pub fn text(&self) -> Result<String, Diagnostic> {
        self.str().map(str::to_owned)
    }

    pub fn strings(&self) -> Result<Vec<String>, Diagnostic> {
        self.items()?.iter().map(Self::text).collect()
    }

    /// A map of strings; a key without a value has an empty one.
    pub fn pairs(&self) -> Result<BTreeMap<String, String>, Diagnostic> {
        self.entries()?
            .into_iter()
            .map(|(entry, view)| {
                if entry.node.is_null() {
                    Ok((entry.key.clone(), String::new()))
                } else {
                    Ok((entry.key.clone(), view.text()?))
                }
            })
            .collect()
    }

    pub fn boolean(&self) -> Result<bool, Diagnostic> {
        match self.str()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Ok(true),
            "false" | "no" | "n" | "off" => Ok(false),
            other => Err(self.error(format!("must be true or false, not \"{other}\""))),
        }
    }

    /// Accepts only one boolean value, the one that holds anyway.
    pub fn require_boolean(&self, expected: bool) -> Result<(), Diagnostic> {
        if self.boolean()? == expected {
            Ok(())
        } else {
            Err(self.error(format!("can only be {expected}: remove the key")))
        }
    }

    /// Any whole number that the type holds.
    pub fn number<T: PrimInt + FromStr + Display>(&self) -> Result<T, Diagnostic> {
        self.number_in(T::min_value()..=T::max_value())
    }

    pub fn number_in<T: PrimInt + FromStr + Display>(
        &self,
        allowed: RangeInclusive<T>,
    ) -> Result<T, Diagnostic> {
        let text = self.str()?;
        let number = text.parse::<T>().ok().filter(|number| allowed.contains(number));
        number.ok_or_else(|| {
            let (min, max) = (allowed.start(), allowed.end());
            self.error(format!("must be a whole number from {min} to {max}, not \"{text}\""))
        })
    }

    /// A value that is read by one of the parsers in `swarm_api`.
    pub fn parse_with<T, E: Display>(
        &self,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, Diagnostic> {
        parse(self.str()?).map_err(|error| self.error(error))
    }

    pub fn duration(&self) -> Result<prost_types::Duration, Diagnostic> {
        self.parse_with(duration::parse).map(time::to_proto)
    }

    /// An amount of bytes, such as `64m`.
    pub fn size(&self) -> Result<i64, Diagnostic> {
        self.parse_with(size::parse_ram)
    }

    /// One of `choices`, each with its meaning.
    pub fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, Diagnostic> {
        let text = self.str()?;
        let names = || choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        let selected = choices.iter().find(|(name, _)| *name == text).map(|(_, value)| *value);
        selected.ok_or_else(|| self.error(format!("must be one of {}, not \"{text}\"", names())))
    }

    pub fn type_error(&self, kind: &str) -> Diagnostic {
        self.error(format!("must be {kind}, not {}", self.node.kind()))
    }
}

impl Report {
    /// Reads the value at `key`, if there is one.
    pub fn field<'a, T>(
        &mut self,
        view: &View<'a>,
        key: &str,
        parse: impl FnOnce(&View<'a>) -> Result<T, Diagnostic>,
    ) -> Option<T> {
        view.get(key).and_then(|view| self.record(parse(&view)))
    }

    /// The items at `key`, if it is a list.
    pub fn list<'a>(&mut self, view: &View<'a>, key: &str) -> Vec<View<'a>> {
        self.field(view, key, View::items).unwrap_or_default()
    }

    /// The entries at `key`, if it is a map.
    pub fn map<'a>(&mut self, view: &View<'a>, key: &str) -> Vec<(&'a Entry, View<'a>)> {
        self.field(view, key, View::entries).unwrap_or_default()
    }
}

/// `services.web` and `image` make `services.web.image`.
pub fn join_path(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

pub fn error_at(node: &Node, path: &str, message: impl Display) -> Diagnostic {
    Diagnostic {
        position: Some(node.position.clone()),
        path: path.to_owned(),
        message: message.to_string(),
    }
}
