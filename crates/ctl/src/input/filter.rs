//! The `--filter key=value` flag.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command};
use swarm_spec::filter::{Filter, FilterKey};

/// Filter keys of the `prune` commands.
pub const PRUNE_KEYS: FilterKeys = FilterKeys(&[("label", &[]), ("label!", &[]), ("until", &[])]);

/// Value parser for a command's filters. Rejects unknown keys and values, listing the allowed
/// alternatives.
#[derive(Clone, Copy, Debug)]
pub struct FilterKeys(pub &'static [FilterKey<'static>]);

impl TypedValueParser for FilterKeys {
    type Value = Filter;

    fn parse_ref(
        &self,
        command: &Command,
        _: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Filter, clap::Error> {
        Filter::parse(&value.to_string_lossy(), self.0).map_err(|error| {
            clap::Error::raw(ErrorKind::ValueValidation, format!("{error}\n")).with_cmd(command)
        })
    }

    /// Lists the keys for help output and completion.
    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().map(|(key, values)| match values {
            [] => PossibleValue::new(*key),
            values => PossibleValue::new(*key).help(values.join(", ")),
        })))
    }
}
