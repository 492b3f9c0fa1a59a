//! Log drivers and their options. Every driver except `none` stores the log on the node; a remote
//! driver also forwards it.

pub mod credentials;
pub mod destination;
mod options;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use swarm_api::LogDriver;

use self::destination::{Delivery, Destination};
use self::options::Options;

/// Maximum number of files in a local log.
const MAX_FILES: u32 = 1000;
/// Maximum size of an option value in bytes.
const MAX_VALUE_SIZE: usize = 4096;
/// Drivers that are built into Docker but not implemented here.
const UNSUPPORTED_DRIVERS: [&str; 3] = ["awslogs", "gcplogs", "splunk"];
/// Options of all drivers. They affect only the container's own log.
const COMMON_OPTIONS: &str = "tag labels labels-regex env env-regex mode max-buffer-size \
    cache-disabled cache-max-size cache-max-file cache-compress";
/// Options of the drivers that store the log only on the node.
const FILE_OPTIONS: &str = "max-size max-file compress";

/// A log driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Driver {
    JsonFile,
    Local,
    None,
    Syslog,
    Journald,
    Fluentd,
    Gelf,
    Loki,
}

impl Driver {
    /// The drivers that `info` lists.
    pub const LISTED: [Self; 7] = [
        Self::JsonFile,
        Self::Local,
        Self::Syslog,
        Self::Journald,
        Self::Fluentd,
        Self::Gelf,
        Self::Loki,
    ];

    /// Returns Docker's name for the driver.
    pub fn name(self) -> &'static str {
        match self {
            Self::JsonFile => "json-file",
            Self::Local => "local",
            Self::None => "none",
            Self::Syslog => "syslog",
            Self::Journald => "journald",
            Self::Fluentd => "fluentd",
            Self::Gelf => "gelf",
            Self::Loki => "loki",
        }
    }

    /// Parses a driver name. Loki is a plugin in Docker, so its plugin reference is accepted too.
    pub fn parse(name: &str) -> Result<Self, LogDriverError> {
        let repository = name.split_once(':').map_or(name, |(repository, _tag)| repository);
        let mut drivers = Self::LISTED.into_iter().chain([Self::None]);
        match drivers.find(|driver| driver.name() == name) {
            Some(driver) => Ok(driver),
            None if matches!(repository, "loki" | "grafana/loki-docker-driver") => Ok(Self::Loki),
            None if UNSUPPORTED_DRIVERS.contains(&name) => {
                Err(LogDriverError::Unsupported(format!("log driver {name}")))
            }
            None => Err(LogDriverError::Driver(name.to_owned())),
        }
    }

    /// Returns the driver's options in addition to [`COMMON_OPTIONS`].
    fn options(self) -> &'static str {
        match self {
            Self::JsonFile | Self::Local => FILE_OPTIONS,
            Self::None | Self::Journald => "",
            Self::Syslog => {
                "syslog-address syslog-facility syslog-format syslog-tls-ca-cert syslog-tls-cert \
                 syslog-tls-key syslog-tls-skip-verify"
            }
            Self::Fluentd => {
                "fluentd-address fluentd-async fluentd-async-reconnect-interval \
                 fluentd-buffer-limit fluentd-max-retries fluentd-request-ack fluentd-retry-wait \
                 fluentd-sub-second-precision fluentd-write-timeout"
            }
            Self::Gelf => {
                "gelf-address gelf-compression-level gelf-compression-type \
                 gelf-tcp-max-reconnect gelf-tcp-reconnect-delay"
            }
            Self::Loki => {
                "loki-url loki-external-labels loki-tenant-id loki-timeout loki-batch-wait \
                 loki-batch-size loki-min-backoff loki-max-backoff loki-retries loki-proxy-url \
                 loki-tls-ca-file loki-tls-cert-file loki-tls-key-file loki-tls-server-name \
                 loki-tls-insecure-skip-verify loki-pipeline-stages loki-pipeline-stage-file \
                 loki-relabel-config no-file keep-file max-size max-file"
            }
        }
    }
}

/// Error returned for an invalid log driver configuration. The messages contain Docker's phrases.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogDriverError {
    /// No driver has this name.
    #[error("logger: no log driver named '{0}' is registered")]
    Driver(String),
    /// Docker has the driver or option, but it is not implemented here.
    #[error("failed to initialize logging driver: {0} is not supported")]
    Unsupported(String),
    /// The driver does not have the option.
    #[error("unknown log opt '{key}' for {} log driver", driver.name())]
    Option { key: String, driver: Driver },
    /// A required option is not set.
    #[error("{0} is a required parameter")]
    Missing(&'static str),
    /// The value of an option is invalid.
    #[error("invalid value for log opt {key}: {reason}")]
    Value { key: String, reason: String },
}

/// The parsed options of a driver.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Config {
    /// Size at which the local log is rotated, in bytes.
    pub max_size: Option<u64>,
    /// Number of files in the local log.
    pub max_files: Option<u32>,
    /// Where the log is forwarded to, if anywhere.
    pub destination: Option<Destination>,
    pub delivery: Delivery,
}

impl Config {
    /// Parses and validates the options of `driver`.
    pub fn parse(
        driver: Driver,
        options: &BTreeMap<String, String>,
    ) -> Result<Self, LogDriverError> {
        if driver == Driver::None {
            return Ok(Self::default());
        }

        for (key, value) in options {
            if !is_listed(COMMON_OPTIONS, key) && !is_listed(driver.options(), key) {
                return Err(LogDriverError::Option { key: key.clone(), driver });
            }
            if value.len() > MAX_VALUE_SIZE {
                return Err(options::invalid(key, format!("longer than {MAX_VALUE_SIZE} bytes")));
            }
        }

        let options = Options(options);
        check_mode(options)?;
        options.flag("cache-disabled")?;
        let mut delivery = Delivery::default();
        let destination = Destination::parse(driver, options, &mut delivery)?;

        // With a remote driver, the local log is what Docker calls the cache. `max-size` and
        // `max-file` take precedence for a driver that has both.
        let mut config = Self { destination, delivery, ..Self::default() };
        if config.destination.is_some() {
            config.max_size = options.size("cache-max-size")?;
            config.max_files = options.number("cache-max-file", 1..=MAX_FILES)?;
        }
        config.max_size = options.size("max-size")?.or(config.max_size);
        config.max_files = options.number("max-file", 1..=MAX_FILES)?.or(config.max_files);
        Ok(config)
    }
}

fn is_listed(list: &str, key: &str) -> bool {
    list.split_whitespace().any(|listed| listed == key)
}

/// Validates the delivery mode. Both modes behave the same, because a container never waits for a
/// receiver.
fn check_mode(options: Options<'_>) -> Result<(), LogDriverError> {
    let mode = options.get("mode");
    if let Some(mode) = mode.filter(|mode| !matches!(*mode, "blocking" | "non-blocking")) {
        return Err(options::invalid("mode", format!("logging mode not supported: {mode}")));
    }

    if options.get("max-buffer-size").is_some() && mode != Some("non-blocking") {
        let reason = "max-buffer-size option is only supported with 'mode=non-blocking'";
        return Err(options::invalid("max-buffer-size", reason));
    }
    options.parse("max-buffer-size", swarm_api::text::size::parse_ram).map(drop)
}

/// Validates the log driver of a service. The defaults of a node may still add the driver's name
/// and required options, and [`credentials::restore`] validates redacted options.
pub fn check(driver: &LogDriver) -> Result<(), LogDriverError> {
    let mut options = driver.options.clone();
    options.retain(|key, value| !credentials::is_redacted(key, value));

    if !driver.name.is_empty() {
        return check_present_options(Driver::parse(&driver.name)?, &options);
    }
    if Driver::LISTED.into_iter().any(|kind| check_present_options(kind, &options).is_ok()) {
        return Ok(());
    }
    // No driver accepts the options, so report why the default one does not.
    check_present_options(Driver::JsonFile, &options)
}

/// Like [`Config::parse`], but allows required options to be missing.
fn check_present_options(
    driver: Driver,
    options: &BTreeMap<String, String>,
) -> Result<(), LogDriverError> {
    match Config::parse(driver, options) {
        Ok(_) | Err(LogDriverError::Missing(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns whether the configuration affects only the container's own log. Any other makes the
/// daemon open sockets or files on the host.
pub fn is_local(driver: &LogDriver) -> bool {
    let LogDriver { name, options } = driver;
    match name.as_str() {
        "none" => true,
        "" | "json-file" | "local" => {
            options.keys().all(|key| is_listed(COMMON_OPTIONS, key) || is_listed(FILE_OPTIONS, key))
        }
        _ => false,
    }
}
