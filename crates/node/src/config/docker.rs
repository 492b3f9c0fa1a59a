//! `swarmd --import-docker-config`: converts Docker's `daemon.json` to a configuration file.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/config/config.go>.

mod keys;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};

use self::keys::Outcome;
use super::error::ConfigError;
use super::file;
use super::load::CommandLine;

/// Result of a conversion.
#[derive(Debug, Default)]
pub(super) struct Conversion {
    /// Contents of the configuration file.
    pub settings: String,
    /// One line for each key that was not converted or that behaves differently.
    pub warnings: Vec<String>,
}

/// Prints the configuration file that corresponds to `path`. Warnings are printed to standard error
/// and as comments.
pub fn import(path: &Path) -> Result<()> {
    let text = file::read(path).with_context(|| format!("failed to read {}", path.display()))?;
    let conversion = convert(&text).with_context(|| format!("invalid {}", path.display()))?;

    let mut output = format!("# Converted from {path:?}.\n{}", conversion.settings);
    for warning in &conversion.warnings {
        eprintln!("warning: {warning}");
        output.push_str(&format!("# {warning}\n"));
    }

    Ok(std::io::stdout().write_all(output.as_bytes())?)
}

/// Converts the contents of `daemon.json`. Fails if it is not a JSON object or a known key has the
/// wrong type.
pub(super) fn convert(text: &str) -> Result<Conversion> {
    // As in Docker, the file may be empty.
    let text = if text.trim().is_empty() { "{}" } else { text };
    let document: BTreeMap<String, serde_json::Value> = serde_json::from_str(text)?;

    // The default runtime is valid only after the runtimes have been registered.
    let mut document = Vec::from_iter(document);
    document.sort_by_key(|(name, _)| name == "default-runtime");

    let command_line = CommandLine::parse(Vec::new())?;
    let mut conversion = Conversion::default();
    for (name, value) in document {
        let outcomes = keys::convert(&name, value).with_context(|| format!("key {name:?}"))?;
        for outcome in outcomes {
            let warning = match outcome {
                Outcome::Setting(line) => match conversion.add(&command_line, &line) {
                    Ok(()) => continue,
                    Err(error) => format!("{name} was not converted: {}", describe(error)),
                },
                Outcome::Skipped(reason) => format!("{name} was not converted: {reason}"),
                Outcome::Note(note) => format!("{name}: {note}"),
            };

            // A line break would end the comment.
            conversion.warnings.push(warning.replace(char::is_control, " "));
        }
    }

    Ok(conversion)
}

impl Conversion {
    /// Appends `line` if the daemon accepts the resulting file.
    fn add(&mut self, command_line: &CommandLine, line: &str) -> Result<(), ConfigError> {
        let settings = format!("{}{line}\n", self.settings);
        command_line.merge(&settings)?;
        self.settings = settings;
        Ok(())
    }
}

/// Describes why a line was rejected. The location is omitted, because the file does not exist yet.
fn describe(error: ConfigError) -> String {
    match error {
        ConfigError::Entry { reason, .. } | ConfigError::Syntax { reason, .. } => reason,
        ConfigError::UnknownKey { .. } => keys::NO_EQUIVALENT.to_owned(),
        error => error.to_string(),
    }
}
