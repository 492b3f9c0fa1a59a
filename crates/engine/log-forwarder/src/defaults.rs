//! Default log drivers and the limits of local logs.

use std::collections::BTreeMap;

use swarm_engine::{LogConfig, LogLimits};
use swarm_spec::log_driver::{Config, Driver, LogDriverError};

/// Default limits, which are those of Docker's `local` driver. The local log is also the delivery
/// buffer.
const DEFAULT_LIMITS: LogLimits = LogLimits { max_size: 20 << 20, max_files: 5 };
/// Prefix of the default options that apply to every driver.
const CACHE_PREFIX: &str = "cache-";

/// The daemon's default log driver and options.
#[derive(Debug, Clone)]
pub struct DefaultDriver {
    driver: Driver,
    options: BTreeMap<String, String>,
}

impl DefaultDriver {
    /// Validates the driver and its options.
    pub fn new(name: &str, options: BTreeMap<String, String>) -> Result<Self, LogDriverError> {
        let driver = Driver::parse(name)?;
        Config::parse(driver, &options)?;
        Ok(Self { driver, options })
    }

    /// Completes and validates a container's configuration. Returns the limits of its local log.
    pub(crate) fn apply(&self, config: &mut LogConfig) -> Result<LogLimits, LogDriverError> {
        if config.driver.is_empty() {
            self.driver.name().clone_into(&mut config.driver);
        }

        let driver = Driver::parse(&config.driver)?;
        for (key, value) in &self.options {
            if driver == self.driver || key.starts_with(CACHE_PREFIX) {
                config.options.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }

        let Config { max_size, max_files, .. } = Config::parse(driver, &config.options)?;
        let defaults = match driver {
            Driver::None => LogLimits { max_size: 0, max_files: 1 },
            Driver::JsonFile if max_size.is_some() => LogLimits { max_files: 1, ..DEFAULT_LIMITS },
            _ => DEFAULT_LIMITS,
        };
        Ok(LogLimits {
            max_size: max_size.unwrap_or(defaults.max_size),
            max_files: max_files.unwrap_or(defaults.max_files),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_options_apply_only_to_the_default_driver() {
        let options = [("tag".into(), "x".into()), ("cache-max-file".into(), "2".into())];
        let defaults = DefaultDriver::new("syslog", options.into()).unwrap();
        let apply = |driver: &str| {
            let mut config = LogConfig { driver: driver.into(), ..LogConfig::default() };
            let limits = defaults.apply(&mut config).unwrap();
            (config.driver, config.options.contains_key("tag"), limits.max_files)
        };
        assert_eq!(apply(""), ("syslog".into(), true, 2));
        assert_eq!(apply("journald"), ("journald".into(), false, 2));
        assert_eq!(apply("json-file"), ("json-file".into(), false, 5));
    }
}
