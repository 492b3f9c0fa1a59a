//! Log drivers of services. Each log is a file on the task's node, where it can be read.

use crate::generated::LogDriver;
use crate::size;

/// The driver that keeps no logs.
pub const NONE: &str = "none";
/// Accepted names of drivers. All but the last keep logs in the same way.
const DRIVERS: [&str; 4] = ["", "json-file", "local", NONE];
/// Options of Docker's drivers that have no effect here.
const IGNORED_OPTIONS: [&str; 8] =
    ["tag", "labels", "labels-regex", "env", "env-regex", "compress", "mode", "max-buffer-size"];

/// Why a log driver is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogDriverError {
    /// A driver that sends logs to another system.
    #[error(
        "log driver {0} is not built yet: remove it, or write json-file; programs that collect \
         logs can read them with 'service logs'"
    )]
    Driver(String),
    /// An option that these drivers do not have.
    #[error("unknown log option {0}: want max-size or max-file")]
    Option(String),
    /// A value that its option does not allow.
    #[error(
        "invalid log option {key}={value}: want a size such as 10m for max-size, a number from 1 \
         to 1000 for max-file"
    )]
    Value {
        /// The option.
        key: String,
        /// The value.
        value: String,
    },
}

/// Refuses drivers and options that nodes do not have.
pub fn check(driver: &LogDriver) -> Result<(), LogDriverError> {
    if !DRIVERS.contains(&driver.name.as_str()) {
        return Err(LogDriverError::Driver(driver.name.clone()));
    }
    for (key, value) in &driver.options {
        let is_valid = match key.as_str() {
            "max-size" => size::parse_ram(value).is_ok_and(|bytes| bytes > 0),
            "max-file" => value.parse::<u32>().is_ok_and(|files| (1..=1000).contains(&files)),
            other if IGNORED_OPTIONS.contains(&other) => true,
            _ => return Err(LogDriverError::Option(key.clone())),
        };
        if !is_valid {
            return Err(LogDriverError::Value { key: key.clone(), value: value.clone() });
        }
    }
    Ok(())
}

/// The options that are accepted and change nothing.
pub fn ignored_options(driver: &LogDriver) -> impl Iterator<Item = &str> {
    let keys = driver.options.keys().map(String::as_str);
    keys.filter(|key| IGNORED_OPTIONS.contains(key))
}
