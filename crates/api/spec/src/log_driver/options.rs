//! Typed access to log options.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use swarm_api::text::{duration, size};

use super::LogDriverError;

type Result<T> = std::result::Result<T, LogDriverError>;

pub(super) fn invalid(key: &str, reason: impl Display) -> LogDriverError {
    LogDriverError::Value { key: key.to_owned(), reason: reason.to_string() }
}

/// The options of a driver. An empty value counts as unset.
#[derive(Clone, Copy)]
pub(super) struct Options<'a>(pub &'a BTreeMap<String, String>);

impl<'a> Options<'a> {
    pub fn get(self, key: &str) -> Option<&'a str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub fn parse<T, E: Display>(
        self,
        key: &str,
        parse: impl FnOnce(&str) -> std::result::Result<T, E>,
    ) -> Result<Option<T>> {
        self.get(key).map(parse).transpose().map_err(|error| invalid(key, error))
    }

    pub fn path(self, key: &str) -> Option<PathBuf> {
        self.get(key).map(PathBuf::from)
    }

    /// Parses a Boolean in any spelling that Go accepts.
    pub fn flag(self, key: &str) -> Result<bool> {
        match self.get(key) {
            Some("1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
            None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
            Some(other) => Err(invalid(key, format!("expected true or false, got {other}"))),
        }
    }

    pub fn size(self, key: &str) -> Result<Option<u64>> {
        let Some(text) = self.get(key) else { return Ok(None) };
        match size::parse_ram(text) {
            Ok(bytes @ 1..) => Ok(Some(bytes.unsigned_abs())),
            _ => Err(invalid(key, format!("expected a size such as 10m, got {text}"))),
        }
    }

    pub fn number<T: FromStr + PartialOrd + Display>(
        self,
        key: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>> {
        let Some(text) = self.get(key) else { return Ok(None) };
        if let Ok(number) = text.parse()
            && range.contains(&number)
        {
            return Ok(Some(number));
        }

        let (min, max) = range.into_inner();
        Err(invalid(key, format!("expected a number from {min} to {max}, got {text}")))
    }

    /// Parses a duration. Zero counts as unset.
    pub fn duration(self, key: &str) -> Result<Option<Duration>> {
        Ok(self.parse(key, duration::parse)?.filter(|duration| !duration.is_zero()))
    }
}
