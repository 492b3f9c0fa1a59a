//! Merges the command line, the environment and the configuration file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches};

use super::error::{ConfigError, Location};
use super::file::{self, Entry};
use super::{key, rules};
use crate::args::{Args, Command};

/// Configuration file that is read if it exists, unless `--config` specifies another.
const DEFAULT_PATH: &str = "/etc/swarmd/config.toml";
/// Key whose default the service unit sets with `--default-docker-api-socket`.
const SOCKET_KEY: &str = "docker-api-socket";

/// Effective values by key, in the syntax of the flags. Keys without a value are omitted.
pub type Values = BTreeMap<String, Vec<String>>;

/// The daemon's command line and environment.
#[derive(Debug)]
pub struct CommandLine {
    /// Arguments after the program name.
    argv: Vec<OsString>,
    matches: ArgMatches,
    /// The flags, without the settings of the file.
    pub flags: Args,
}

/// A valid configuration.
#[derive(Debug)]
pub struct Config {
    pub args: Args,
    pub values: Values,
    /// Path of the file, if one was read.
    pub file: Option<PathBuf>,
    /// Keys of the file that a flag or an environment variable overrides.
    pub overridden: Vec<String>,
    /// Locations of the keys of the file that are in effect.
    locations: BTreeMap<String, Location>,
}

impl CommandLine {
    /// Parses the arguments that follow the program name.
    pub fn parse(argv: Vec<OsString>) -> Result<Self, clap::Error> {
        let matches = key::partial_parser().try_get_matches_from(with_program(argv.clone()))?;
        Ok(Self { flags: Args::from_arg_matches(&matches)?, argv, matches })
    }

    /// Returns the path of the configuration file, which may not exist.
    pub fn path(&self) -> &Path {
        self.flags.config.as_deref().unwrap_or(Path::new(DEFAULT_PATH))
    }

    /// Reads the configuration file and merges it with the command line. Performs blocking I/O.
    pub fn load(&self) -> Result<Config, ConfigError> {
        match file::read(self.path()) {
            Ok(text) => Ok(Config { file: Some(self.path().to_owned()), ..self.merge(&text)? }),
            Err(error) if self.can_ignore(error.kind()) => self.merge(""),
            Err(reason) => Err(ConfigError::Read { path: self.path().to_owned(), reason }),
        }
    }

    /// Returns whether the daemon continues without a file after this error in reading it.
    fn can_ignore(&self, error: ErrorKind) -> bool {
        if self.flags.config.is_some() {
            return false;
        }

        match error {
            ErrorKind::NotFound => true,
            // Any user may inspect a snapshot, including those who cannot read the daemon's files.
            ErrorKind::PermissionDenied => matches!(self.flags.command, Some(Command::Inspect(_))),
            _ => false,
        }
    }

    /// Returns the configuration of the command line alone.
    pub fn without_file(&self) -> Result<Config, ConfigError> {
        self.merge("")
    }

    /// Merges `text`, the contents of the configuration file, with the command line.
    pub(super) fn merge(&self, text: &str) -> Result<Config, ConfigError> {
        let entries = file::parse(self.path(), text)?;
        let (overridden, entries): (Vec<Entry>, Vec<Entry>) =
            entries.into_iter().partition(|entry| self.overrides(entry));

        let (args, matches) =
            self.parse_with(&entries).map_err(|error| locate(&error, &entries))?;
        let config = Config {
            args,
            values: effective_values(&matches),
            file: None,
            overridden: overridden.into_iter().map(|entry| entry.key.name).collect(),
            locations: entries.into_iter().map(|entry| (entry.key.name, entry.location)).collect(),
        };

        rules::check(&config)?;
        Ok(config)
    }

    /// Returns whether a flag or an environment variable sets the key of `entry`.
    fn overrides(&self, entry: &Entry) -> bool {
        let source = self.matches.value_source(entry.key.id());
        source.is_some_and(|source| source != ValueSource::DefaultValue)
    }

    /// Parses the command line, preceded by the flags that correspond to `entries`.
    fn parse_with(&self, entries: &[Entry]) -> Result<(Args, ArgMatches), clap::Error> {
        let mut parser = Args::command();
        // An empty array has no corresponding flag, so it is applied by removing the default.
        for entry in entries.iter().filter(|entry| entry.values.is_empty()) {
            let no_values: [&'static str; 0] = [];
            parser = parser.mut_arg(entry.key.id(), |arg| arg.default_values(no_values));
        }

        let mut argv: Vec<OsString> = entries.iter().flat_map(to_flags).collect();
        let has_sockets = !self.flags.docker_api_socket.is_empty()
            || entries.iter().any(|entry| entry.key.name == SOCKET_KEY);
        if !has_sockets && let Some(socket) = &self.flags.default_docker_api_socket {
            argv.push(format!("--{SOCKET_KEY}={socket}").into());
        }
        argv.extend(self.argv.iter().cloned());

        let matches = parser.try_get_matches_from(with_program(argv))?;
        Ok((Args::from_arg_matches(&matches)?, matches))
    }
}

impl Config {
    /// Converts the `result` of validating `key`. The error names the line of the file or the flag
    /// that set the key.
    pub fn check<T>(&self, key: &str, result: Result<T, impl Display>) -> Result<(), ConfigError> {
        let Err(error) = result else { return Ok(()) };

        let key = key.to_owned();
        let reason = error.to_string();
        Err(match self.locations.get(&key) {
            Some(location) => ConfigError::Entry { location: location.clone(), key, reason },
            None => ConfigError::Flag { key, reason },
        })
    }
}

fn with_program(argv: Vec<OsString>) -> impl Iterator<Item = OsString> {
    std::iter::once(OsString::from("swarmd")).chain(argv)
}

fn to_flags(entry: &Entry) -> Vec<OsString> {
    entry.values.iter().filter_map(|value| entry.key.to_flag(value)).map(OsString::from).collect()
}

/// Attributes an error in a combination of settings to the entry that depends on another setting,
/// if there is one.
fn locate(error: &clap::Error, entries: &[Entry]) -> ConfigError {
    let reason = key::summarize(error);

    // An entry that depends on another setting causes the same error when it is parsed alone.
    for entry in entries {
        let alone = Args::command().try_get_matches_from(with_program(to_flags(entry)));
        if alone.is_err_and(|other| other.kind() == error.kind()) {
            let location = entry.location.clone();
            return ConfigError::Entry { location, key: entry.key.name.clone(), reason };
        }
    }

    ConfigError::Combination(reason)
}

fn effective_values(matches: &ArgMatches) -> Values {
    let mut values = Values::new();
    for key in key::all() {
        let Some(raw) = matches.get_raw(key.id()) else { continue };
        let texts = raw.map(|value| value.to_string_lossy().into_owned()).collect();
        values.insert(key.name, texts);
    }
    values
}
