//! The files of `--env-file`. Docker and Compose have different syntaxes for such a file, so one that
//! means two things needs `--env-file-format`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use swarm_compose::dotenv::{self, Entry, Remark};
use swarm_compose::env_file;

use crate::output;

// Options of the commands that read variables from files.
#[derive(Args, Debug, Default)]
pub struct EnvFileFlags {
    /// Load environment variables from a file (repeatable)
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Syntax of the env files, if Docker and Compose read them differently
    #[arg(long, value_enum, value_name = "FORMAT", requires = "env_file")]
    env_file_format: Option<Format>,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Format {
    /// The text after the first =, as in Docker
    Raw,
    /// Quotes, comments and variables, as in .env
    Compose,
}

impl EnvFileFlags {
    /// Returns the `NAME=VALUE` entries of all files, in order.
    pub fn read(&self) -> Result<Vec<String>> {
        let shell: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();

        let mut variables = Vec::new();
        for path in &self.env_file {
            let data = super::read_file(path)?;
            let entries = parse(&swarm_text::decode_lossy(&data), self.env_file_format, &shell);

            for Entry { line, name, value, remarks, .. } in entries.with_context(|| path.clone())? {
                for remark in remarks {
                    output::warning(format_args!("{path}: line {line}: {remark}"));
                }
                match value.as_ref().or_else(|| shell.get(&name)) {
                    Some(value) => variables.push(format!("{name}={value}")),
                    None => {
                        let warning = env_file::UNSET_WARNING;
                        output::warning(format_args!("{path}: line {line}: {warning}"));
                    }
                }
            }
        }
        Ok(variables)
    }
}

fn parse(
    text: &str,
    format: Option<Format>,
    shell: &BTreeMap<String, String>,
) -> Result<Vec<Entry>> {
    let compose = dotenv::parse(text, shell, &BTreeMap::new());
    let entries = match (format, env_file::parse(text)) {
        (Some(Format::Raw), verbatim) => verbatim?,
        // Docker rejects `export A=b` and `A = b`, so such a file was written for Compose.
        (Some(Format::Compose), _) | (None, Err(_)) => compose?,
        (None, Ok(verbatim)) => {
            if let Some(difference) = env_file::first_difference(&verbatim, &compose) {
                bail!(
                    "{difference}: add \"--env-file-format compose\" to read the file like .env, or \
                     \"--env-file-format raw\" to keep the values as they are written"
                );
            }
            verbatim
        }
    };

    if let Some(entry) = entries.iter().find(|e| e.remarks.contains(&Remark::AmbiguousComment)) {
        bail!("line {}: {}", entry.line, Remark::AmbiguousComment);
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_with_two_readings_needs_a_format() {
        let value = |text: &str, format: Option<Format>| {
            parse(text, format, &BTreeMap::new())
                .map(|mut entries| entries.remove(0).value.unwrap())
        };
        assert_eq!(value("A=x7k", None).unwrap(), "x7k");
        assert_eq!(value("export A='x7k'", None).unwrap(), "x7k");
        assert_eq!(value("A='x7k'", Some(Format::Raw)).unwrap(), "'x7k'");
        assert_eq!(value("A='x7k'", Some(Format::Compose)).unwrap(), "x7k");

        for (text, format) in [("A='x7k'", None), ("A= #x7k", Some(Format::Compose))] {
            let error = value(text, format).unwrap_err().to_string();
            assert!(error.starts_with("line 1: ") && !error.contains("x7k"), "{error}");
        }
    }
}
