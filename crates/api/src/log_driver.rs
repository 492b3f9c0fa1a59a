//! Log driver validation. Logs are always stored in a file on the task's node.

use crate::generated::LogDriver;
use crate::size;

/// Name of the driver that discards logs.
pub const NONE: &str = "none";
/// Supported driver names. All except `none` behave identically.
const DRIVERS: [&str; 4] = ["", "json-file", "local", NONE];
/// Docker log options that are accepted but ignored.
const IGNORED_OPTIONS: [&str; 8] =
    ["tag", "labels", "labels-regex", "env", "env-regex", "compress", "mode", "max-buffer-size"];

/// Error returned for an invalid log driver configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogDriverError {
    /// The driver is not supported.
    #[error(
        "log driver {0} is not supported: remove it or use json-file; log collectors can read \
         logs with 'service logs'"
    )]
    Driver(String),
    /// The option is unknown.
    #[error("unknown log option {0}: expected max-size or max-file")]
    Option(String),
    /// The option value is invalid.
    #[error(
        "invalid log option {key}={value}: expected a size such as 10m for max-size, a number from \
         1 to 1000 for max-file"
    )]
    Value {
        /// The option name.
        key: String,
        /// The invalid value.
        value: String,
    },
}

/// Validates the driver name and its options.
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

/// Returns the configured options that have no effect.
pub fn ignored_options(driver: &LogDriver) -> impl Iterator<Item = &str> {
    let keys = driver.options.keys().map(String::as_str);
    keys.filter(|key| IGNORED_OPTIONS.contains(key))
}
