//! Typed accessors for the YAML tree. Each value carries the key path used in its diagnostics.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use num_traits::PrimInt;
use swarm_api::text::{duration, size};
use swarm_api::time;

use crate::diagnostic::{Diagnostic, Report};
use crate::node::{Entry, Node, Value};

/// A node together with its key path.
#[derive(Debug, Clone)]
pub struct View<'a> {
    pub node: &'a Node,
    pub path: String,
}

impl<'a> View<'a> {
    pub fn new(node: &'a Node, path: impl Into<String>) -> Self {
        Self { node, path: path.into() }
    }

    /// Returns the value for an optional `key`. Null and the empty string count as unset, as in
    /// `platform: ${PLATFORM:-}`.
    ///
    /// Extension keys keep an empty string, and reject it where it is invalid. An unset variable
    /// must not remove a route's password or a volume's backups.
    pub fn get(&self, key: &str) -> Option<Self> {
        let value = self.get_even_if_empty(key)?;
        let is_unset = value.node.scalar() == Some("")
            && !value.path.split('.').any(|part| part.starts_with("x-"));
        (!is_unset).then_some(value)
    }

    /// Returns the value for `key`, unless it is null.
    pub fn get_even_if_empty(&self, key: &str) -> Option<Self> {
        self.node.get(key).filter(|node| !node.is_null()).map(|node| self.child(key, node))
    }

    /// Returns the value for `key`, and fails if it is absent or null.
    pub fn required(&self, key: &str) -> Result<Self, Diagnostic> {
        self.get_even_if_empty(key).ok_or_else(|| self.error(format!("{key} is required")))
    }

    /// Parses the value for `key`, if present.
    pub fn parse_optional<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&Self) -> Result<T, Diagnostic>,
    ) -> Result<Option<T>, Diagnostic> {
        self.get(key).map(|value| parse(&value)).transpose()
    }

    /// Parses the value for `key`, or returns the default if it is absent.
    pub fn parse_or_default<T: Default>(
        &self,
        key: &str,
        parse: impl FnOnce(&Self) -> Result<T, Diagnostic>,
    ) -> Result<T, Diagnostic> {
        self.parse_optional(key, parse).map(Option::unwrap_or_default)
    }

    pub fn child(&self, key: &str, node: &'a Node) -> Self {
        Self { node, path: join_path(&self.path, key) }
    }

    pub fn error(&self, message: impl Display) -> Diagnostic {
        error_at(self.node, &self.path, message)
    }

    /// Returns the entries of a map. Null is treated as an empty map.
    pub fn entries(&self) -> Result<Vec<(&'a Entry, Self)>, Diagnostic> {
        match &self.node.value {
            Value::Null => Ok(Vec::new()),
            Value::Map(entries) => {
                Ok(entries.iter().map(|e| (e, self.child(&e.key, &e.node))).collect())
            }
            _ => Err(self.type_error("a map")),
        }
    }

    /// Returns the items of a list. Null is treated as an empty list.
    pub fn items(&self) -> Result<Vec<Self>, Diagnostic> {
        match &self.node.value {
            Value::Null => Ok(Vec::new()),
            Value::List(items) => {
                Ok(items.iter().map(|node| Self::new(node, self.path.clone())).collect())
            }
            _ => Err(self.type_error("a list")),
        }
    }

    /// Returns the scalar text. Fails if the value is not a scalar.
    pub fn str(&self) -> Result<&'a str, Diagnostic> {
        self.node.scalar().ok_or_else(|| self.type_error("a string"))
    }

    /// Owned version of [`Self::str`].
    pub fn string(&self) -> Result<String, Diagnostic> {
        self.str().map(str::to_owned)
    }

    pub fn strings(&self) -> Result<Vec<String>, Diagnostic> {
        self.items()?.iter().map(Self::string).collect()
    }

    /// Parses a map of strings. Null values become empty strings.
    pub fn string_map(&self) -> Result<BTreeMap<String, String>, Diagnostic> {
        let mut map = BTreeMap::new();
        for (entry, view) in self.entries()? {
            let value = if entry.node.is_null() { String::new() } else { view.string()? };
            map.insert(entry.key.clone(), value);
        }
        Ok(map)
    }

    /// Parses a YAML 1.1 boolean, such as `true`, `yes` or `off`, ignoring case.
    pub fn boolean(&self) -> Result<bool, Diagnostic> {
        match self.str()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Ok(true),
            "false" | "no" | "n" | "off" => Ok(false),
            other => Err(self.error(format!("must be true or false, not \"{other}\""))),
        }
    }

    /// Fails unless the value is `expected`, the only supported setting.
    pub fn require_boolean(&self, expected: bool) -> Result<(), Diagnostic> {
        if self.boolean()? == expected {
            Ok(())
        } else {
            Err(self.error(format!("only {expected} is supported: remove the key")))
        }
    }

    /// Parses an integer in the range of `T`.
    pub fn integer<T: PrimInt + FromStr + Display>(&self) -> Result<T, Diagnostic> {
        self.integer_in(T::min_value()..=T::max_value())
    }

    pub fn integer_in<T: PrimInt + FromStr + Display>(
        &self,
        allowed: RangeInclusive<T>,
    ) -> Result<T, Diagnostic> {
        let text = self.str()?;
        let number = text.parse::<T>().ok().filter(|number| allowed.contains(number));
        number.ok_or_else(|| {
            let min = allowed.start();
            let max = allowed.end();
            self.error(format!("must be an integer from {min} to {max}, not \"{text}\""))
        })
    }

    /// Parses the string value with `parse`, typically a parser from `swarm_api`.
    pub fn parse_with<T, E: Display>(
        &self,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, Diagnostic> {
        parse(self.str()?).map_err(|error| self.error(error))
    }

    pub fn duration(&self) -> Result<prost_types::Duration, Diagnostic> {
        self.parse_with(duration::parse).map(time::to_proto)
    }

    /// Parses a size in bytes, such as `64m`.
    pub fn size(&self) -> Result<i64, Diagnostic> {
        self.parse_with(size::parse_ram)
    }

    /// Returns the value in `choices` that matches the string.
    pub fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, Diagnostic> {
        let text = self.str()?;
        if let Some((_, value)) = choices.iter().find(|(name, _)| *name == text) {
            return Ok(*value);
        }

        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        Err(self.error(format!("must be one of {}, not \"{text}\"", names.join(", "))))
    }

    /// Creates an error stating that the value must be `kind`, such as `a list`.
    pub fn type_error(&self, kind: &str) -> Diagnostic {
        self.error(format!("must be {kind}, not {}", self.node.type_description()))
    }
}

impl Report {
    /// Parses the value for `key`, if present, and records any error.
    pub fn parse_field<'a, T>(
        &mut self,
        view: &View<'a>,
        key: &str,
        parse: impl FnOnce(&View<'a>) -> Result<T, Diagnostic>,
    ) -> Option<T> {
        view.get(key).and_then(|view| self.ok_or_record(parse(&view)))
    }

    /// Like [`Self::parse_field`], but returns the default if the value is absent or invalid.
    pub fn field_or_default<'a, T: Default>(
        &mut self,
        view: &View<'a>,
        key: &str,
        parse: impl FnOnce(&View<'a>) -> Result<T, Diagnostic>,
    ) -> T {
        let value = self.parse_field(view, key, parse);
        value.unwrap_or_default()
    }

    /// Returns the list items for `key`. Records an error if the value is not a list.
    pub fn list_items<'a>(&mut self, view: &View<'a>, key: &str) -> Vec<View<'a>> {
        self.parse_field(view, key, View::items).unwrap_or_default()
    }

    /// Returns the map entries for `key`. Records an error if the value is not a map.
    pub fn map_entries<'a>(&mut self, view: &View<'a>, key: &str) -> Vec<(&'a Entry, View<'a>)> {
        self.parse_field(view, key, View::entries).unwrap_or_default()
    }
}

/// Joins a path and a key: `services.web` and `image` become `services.web.image`.
pub fn join_path(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

/// Creates a diagnostic at the position of `node`.
pub fn error_at(node: &Node, path: &str, message: impl Display) -> Diagnostic {
    Diagnostic {
        position: Some(node.position.clone()),
        path: path.to_owned(),
        message: message.to_string(),
    }
}
