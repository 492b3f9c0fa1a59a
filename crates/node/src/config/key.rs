//! Keys of the configuration file. Each flag of the daemon defines a key with its long name and its
//! type.

use std::any::TypeId;
use std::error::Error;
use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command, CommandFactory, Id};

use super::error::ValueError;
use crate::args::Args;

/// Flags that have no key, and the reason.
const COMMAND_LINE_ONLY: [(&str, &str); 5] = [
    ("config", "a configuration file cannot include another file"),
    ("default-docker-api-socket", "use the key docker-api-socket"),
    ("force-new-cluster", "it applies to a single start"),
    ("import-docker-config", "it does not start the daemon"),
    ("validate", "it does not start the daemon"),
];
/// Minimum Jaro-Winkler similarity of a key that is suggested for a misspelled one.
const MIN_SIMILARITY: f64 = 0.85;

/// TOML type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    Integer,
    String,
}

/// A key of the configuration file.
#[derive(Debug, Clone)]
pub struct Key {
    pub name: String,
    arg: Arg,
}

/// Returns the flag parser without the dependencies between flags, which another source may
/// satisfy.
pub fn partial_parser() -> Command {
    Args::command().mut_args(|arg| arg.requires(Resettable::<Id>::Reset))
}

/// Returns all keys.
pub fn all() -> Vec<Key> {
    let mut keys = Vec::new();
    for arg in Args::command().get_arguments() {
        let Some(name) = arg.get_long() else { continue };
        if !COMMAND_LINE_ONLY.iter().any(|(flag, _)| *flag == name) {
            keys.push(Key { name: name.to_owned(), arg: arg.clone() });
        }
    }
    keys
}

/// Returns a hint for `name`, which is not one of `keys`.
pub fn hint_for_unknown(name: &str, keys: &[Key]) -> String {
    if let Some((flag, reason)) = COMMAND_LINE_ONLY.iter().find(|(flag, _)| *flag == name) {
        return format!("--{flag} is allowed only on the command line; {reason}");
    }

    let normalized = name.trim_start_matches('-').replace('_', "-").to_lowercase();
    let scores = keys.iter().map(|key| (strsim::jaro_winkler(&normalized, &key.name), &key.name));
    match scores.max_by(|(left, _), (right, _)| left.total_cmp(right)) {
        Some((score, key)) if score >= MIN_SIMILARITY => format!("did you mean \"{key}\"?"),
        _ => "expected the name of a flag that 'swarmd --help' lists".to_owned(),
    }
}

impl Key {
    /// Returns the ID of the flag in the parser.
    pub fn id(&self) -> &str {
        self.arg.get_id().as_str()
    }

    /// Returns whether the flag is repeatable, in which case the key takes an array.
    pub fn is_list(&self) -> bool {
        matches!(self.arg.get_action(), ArgAction::Append)
    }

    /// Returns the type of the value, or of each element of the array.
    pub fn kind(&self) -> Kind {
        let integers = [
            TypeId::of::<u8>(),
            TypeId::of::<u16>(),
            TypeId::of::<u32>(),
            TypeId::of::<u64>(),
            TypeId::of::<usize>(),
            TypeId::of::<i32>(),
            TypeId::of::<i64>(),
        ];

        if self.has_type(TypeId::of::<bool>()) {
            Kind::Boolean
        } else if integers.into_iter().any(|integer| self.has_type(integer)) {
            Kind::Integer
        } else {
            Kind::String
        }
    }

    fn has_type(&self, id: TypeId) -> bool {
        self.arg.get_value_parser().type_id() == id
    }

    /// Returns the command-line argument that sets `value`, or `None` for a switch that is off.
    pub fn to_flag(&self, value: &str) -> Option<String> {
        match self.arg.get_action() {
            ArgAction::SetTrue => (value == "true").then(|| format!("--{}", self.name)),
            _ => Some(format!("--{}={value}", self.name)),
        }
    }

    /// Validates one value with `parser`, which must be a [`partial_parser`].
    pub fn check(&self, parser: &mut Command, value: &str) -> Result<(), ValueError> {
        // The daemon's working directory is unrelated to the file.
        if self.has_type(TypeId::of::<PathBuf>()) && !Path::new(value).is_absolute() {
            return Err(ValueError::RelativePath(value.to_owned()));
        }

        let argv = std::iter::once("swarmd".to_owned()).chain(self.to_flag(value));
        let Err(error) = parser.try_get_matches_from_mut(argv) else { return Ok(()) };

        let choices = self.arg.get_possible_values();
        if error.source().is_some() || choices.is_empty() {
            return Err(ValueError::Rejected(error));
        }
        let choices = choices.iter().map(|choice| choice.get_name().to_owned()).collect();
        Err(ValueError::UnknownChoice { value: value.to_owned(), choices })
    }
}

/// Returns the message of a parser error on one line, without the usage text.
pub fn summarize(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let first_paragraph = text.lines().take_while(|line| !line.is_empty());
    let words: Vec<&str> = first_paragraph
        .flat_map(str::split_whitespace)
        .skip_while(|word| *word == "error:")
        .collect();
    words.join(" ")
}
