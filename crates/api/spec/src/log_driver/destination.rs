//! The options of the drivers that forward logs.

use std::path::PathBuf;
use std::time::Duration;

use swarm_api::cluster::log_export::http_url;

use super::options::{Options, invalid};
use super::{Driver, LogDriverError};

type Result<T> = std::result::Result<T, LogDriverError>;

/// Syslog facility names by code. Codes 12 to 15 have no name.
const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp 12 13 \
    14 15 local0 local1 local2 local3 local4 local5 local6 local7";
const DAEMON_FACILITY: u8 = 3;
const SYSLOG_PORT: u16 = 514;
const FLUENTD_PORT: u16 = 24224;
const LOCALHOST: &str = "127.0.0.1";

/// A log receiver and its protocol settings.
#[derive(Debug, Clone, PartialEq)]
pub enum Destination {
    Syslog { address: Address, facility: u8, format: SyslogFormat },
    Journald,
    Fluentd { address: Address, sub_second_precision: bool, request_ack: bool },
    Gelf { address: Address, compression: Compression, level: Option<u32> },
    Loki(Loki),
}

/// A socket address.
#[derive(Debug, Clone, PartialEq)]
pub enum Address {
    Udp(String, u16),
    Tcp(String, u16),
    Tls(String, u16, Box<Tls>),
    Unix(PathBuf),
    Unixgram(PathBuf),
    /// The host's syslog socket, which may be of either type.
    LocalSyslog,
}

/// TLS client settings. The files are on the node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tls {
    pub ca: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// Name to verify instead of the host name.
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

/// Header format of syslog messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyslogFormat {
    /// The format of the local socket, which has no hostname.
    Unix,
    Rfc3164,
    Rfc5424,
    Rfc5424Micro,
}

/// Compression of GELF datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    Gzip,
    Zlib,
    None,
}

/// Settings of the `loki` driver.
#[derive(Debug, Clone, PartialEq)]
pub struct Loki {
    /// Push URL, possibly with credentials.
    pub url: String,
    pub tenant: Option<String>,
    pub proxy: Option<String>,
    pub tls: Box<Tls>,
    /// Additional stream labels. The values are tag templates.
    pub external_labels: Vec<(String, String)>,
}

/// Batching and retry settings. Unset values have the forwarder's defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Delivery {
    pub timeout: Option<Duration>,
    pub min_backoff: Option<Duration>,
    pub max_backoff: Option<Duration>,
    /// Time to collect lines after a batch that was not full.
    pub batch_wait: Option<Duration>,
    pub batch_size: Option<u64>,
}

impl Destination {
    pub(super) fn parse(
        driver: Driver,
        options: Options<'_>,
        delivery: &mut Delivery,
    ) -> Result<Option<Self>> {
        Ok(Some(match driver {
            Driver::JsonFile | Driver::Local | Driver::None => return Ok(None),
            Driver::Journald => Self::Journald,
            Driver::Syslog => syslog(options)?,
            Driver::Fluentd => fluentd(options, delivery)?,
            Driver::Gelf => gelf(options, delivery)?,
            Driver::Loki => Self::Loki(loki(options, delivery)?),
        }))
    }
}

/// An invalid address of a log receiver.
#[derive(Debug, thiserror::Error)]
enum AddressError {
    #[error("unsupported scheme: '{0}'")]
    Scheme(String),
    #[error("invalid port '{0}'")]
    Port(String),
    #[error("expected proto://host:port")]
    MissingPort,
    #[error("path is empty or relative")]
    SocketPath,
    #[error("should not contain a path element")]
    UnexpectedPath,
    #[error("gelf: endpoint needs to be TCP or UDP")]
    GelfScheme,
}

type AddressResult<T> = std::result::Result<T, AddressError>;

/// Splits `HOST[:PORT][/PATH]`. An empty host is the local host.
fn host_and_port(text: &str, default_port: Option<u16>) -> AddressResult<(String, u16)> {
    let authority = text.split_once('/').map_or(text, |(authority, _path)| authority);
    let (host, port) = match authority.rsplit_once(':') {
        // The last colon of `[::1]` is part of the address.
        Some((host, port)) if !authority.ends_with(']') => {
            (host, port.parse().map_err(|_| AddressError::Port(port.to_owned()))?)
        }
        _ => (authority, default_port.ok_or(AddressError::MissingPort)?),
    };

    let host = host.trim_start_matches('[').trim_end_matches(']');
    let host = if host.is_empty() { LOCALHOST } else { host };
    Ok((host.to_owned(), port))
}

fn socket_path(path: &str) -> AddressResult<PathBuf> {
    if !path.starts_with('/') || path.trim_start_matches('/').is_empty() {
        return Err(AddressError::SocketPath);
    }
    Ok(path.into())
}

fn syslog_address(text: &str, tls: Box<Tls>) -> AddressResult<Address> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let host = host_and_port(rest, Some(SYSLOG_PORT));
    match scheme {
        "udp" => host.map(|(host, port)| Address::Udp(host, port)),
        "tcp" => host.map(|(host, port)| Address::Tcp(host, port)),
        "tcp+tls" => host.map(|(host, port)| Address::Tls(host, port, tls)),
        "unix" => socket_path(rest).map(Address::Unix),
        "unixgram" => socket_path(rest).map(Address::Unixgram),
        other => Err(AddressError::Scheme(other.to_owned())),
    }
}

fn fluentd_address(text: &str) -> AddressResult<Address> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("tcp", text));
    let host = host_and_port(rest, Some(FLUENTD_PORT));
    match scheme {
        "unix" => socket_path(rest).map(Address::Unix),
        "tcp" | "tls" if rest.contains('/') => Err(AddressError::UnexpectedPath),
        "tcp" => host.map(|(host, port)| Address::Tcp(host, port)),
        "tls" => host.map(|(host, port)| Address::Tls(host, port, Box::default())),
        other => Err(AddressError::Scheme(other.to_owned())),
    }
}

fn gelf_address(text: &str) -> AddressResult<Address> {
    match text.split_once("://") {
        Some(("udp", rest)) => {
            host_and_port(rest, None).map(|(host, port)| Address::Udp(host, port))
        }
        Some(("tcp", rest)) => {
            host_and_port(rest, None).map(|(host, port)| Address::Tcp(host, port))
        }
        _ => Err(AddressError::GelfScheme),
    }
}

/// Parses the name or code of a syslog facility.
fn syslog_facility(text: &str) -> Option<u8> {
    let mut facilities = (0_u8..).zip(FACILITIES.split_whitespace());
    let (code, _) = facilities.find(|(code, name)| *name == text || text.parse() == Ok(*code))?;
    Some(code)
}

fn syslog(options: Options<'_>) -> Result<Destination> {
    let tls = Box::new(Tls {
        ca: options.path("syslog-tls-ca-cert"),
        cert: options.path("syslog-tls-cert"),
        key: options.path("syslog-tls-key"),
        server_name: None,
        // As in Docker, the option's presence disables verification, whatever its value.
        skip_verify: options.0.contains_key("syslog-tls-skip-verify"),
    });
    let address = options.parse("syslog-address", |text| syslog_address(text, tls))?;

    let facility = match options.get("syslog-facility") {
        Some(text) => syslog_facility(text)
            .ok_or_else(|| invalid("syslog-facility", "invalid syslog facility"))?,
        None => DAEMON_FACILITY,
    };

    let format = match options.get("syslog-format") {
        None => SyslogFormat::Unix,
        Some("rfc3164") => SyslogFormat::Rfc3164,
        Some("rfc5424") => SyslogFormat::Rfc5424,
        Some("rfc5424micro") => SyslogFormat::Rfc5424Micro,
        Some(_) => return Err(invalid("syslog-format", "Invalid syslog format")),
    };

    Ok(Destination::Syslog { address: address.unwrap_or(Address::LocalSyslog), facility, format })
}

fn fluentd(options: Options<'_>, delivery: &mut Delivery) -> Result<Destination> {
    // The local log is the buffer, and delivery is always asynchronous and retried, so these are
    // only validated.
    options.flag("fluentd-async")?;
    options.duration("fluentd-async-reconnect-interval")?;
    options.parse("fluentd-buffer-limit", swarm_api::text::size::parse_ram)?;
    options.number("fluentd-max-retries", 0..=i32::MAX)?;

    delivery.min_backoff = options.duration("fluentd-retry-wait")?;
    delivery.timeout = options.duration("fluentd-write-timeout")?;

    let address = match options.get("fluentd-address") {
        Some(text) => fluentd_address(text).map_err(|error| {
            invalid("fluentd-address", format!("invalid fluentd-address ({text}): {error}"))
        })?,
        None => Address::Tcp(LOCALHOST.into(), FLUENTD_PORT),
    };

    Ok(Destination::Fluentd {
        address,
        sub_second_precision: options.flag("fluentd-sub-second-precision")?,
        request_ack: options.flag("fluentd-request-ack")?,
    })
}

fn gelf(options: Options<'_>, delivery: &mut Delivery) -> Result<Destination> {
    let address = options.parse("gelf-address", gelf_address)?;
    let address = address.ok_or(LogDriverError::Missing("gelf-address"))?;

    // Each transport rejects the options of the other one.
    let (foreign_prefix, reason, default_compression) = match address {
        Address::Udp(..) => ("gelf-tcp-", "the option is only valid for TCP", Compression::Gzip),
        _ => ("gelf-compression-", "compression is only supported on UDP", Compression::None),
    };
    if let Some(key) = options.0.keys().find(|key| key.starts_with(foreign_prefix)) {
        return Err(invalid(key, reason));
    }

    options.number("gelf-tcp-max-reconnect", 0..=u32::MAX)?;
    let delay = options.number("gelf-tcp-reconnect-delay", 0..=u32::MAX)?;
    delivery.min_backoff = delay.map(|seconds| Duration::from_secs(seconds.into()));

    let compression = match options.get("gelf-compression-type") {
        None => default_compression,
        Some("gzip") => Compression::Gzip,
        Some("zlib") => Compression::Zlib,
        Some("none") => Compression::None,
        Some(other) => {
            return Err(invalid("gelf-compression-type", format!("unknown value {other:?}")));
        }
    };

    // A level of -1 selects the default.
    let level = options.number("gelf-compression-level", -1..=9_i32)?;
    let level = level.and_then(|level| u32::try_from(level).ok());
    Ok(Destination::Gelf { address, compression, level })
}

fn loki(options: Options<'_>, delivery: &mut Delivery) -> Result<Loki> {
    let mut pipeline =
        ["loki-pipeline-stages", "loki-pipeline-stage-file", "loki-relabel-config"].into_iter();
    if let Some(key) = pipeline.find(|key| options.get(key).is_some()) {
        return Err(LogDriverError::Unsupported(format!("log opt {key}")));
    }

    options.number("loki-retries", 0..=u32::MAX)?;
    options.flag("no-file")?;
    options.flag("keep-file")?;

    *delivery = Delivery {
        timeout: options.duration("loki-timeout")?,
        min_backoff: options.duration("loki-min-backoff")?,
        max_backoff: options.duration("loki-max-backoff")?,
        batch_wait: options.duration("loki-batch-wait")?.or(Some(Duration::from_secs(1))),
        batch_size: options.size("loki-batch-size")?,
    };

    let labels = options.get("loki-external-labels").unwrap_or("container_name={{.Name}}");
    let mut external_labels = Vec::new();
    for label in labels.split(',') {
        let Some((name, value)) = label.split_once('=') else {
            let reason = format!("expected NAME=VALUE, got {label}");
            return Err(invalid("loki-external-labels", reason));
        };
        external_labels.push((name.trim().to_owned(), value.to_owned()));
    }

    Ok(Loki {
        external_labels,
        tenant: options.get("loki-tenant-id").map(str::to_owned),
        proxy: options.parse("loki-proxy-url", http_url)?,
        tls: Box::new(Tls {
            ca: options.path("loki-tls-ca-file"),
            cert: options.path("loki-tls-cert-file"),
            key: options.path("loki-tls-key-file"),
            server_name: options.get("loki-tls-server-name").map(str::to_owned),
            skip_verify: options.flag("loki-tls-insecure-skip-verify")?,
        }),
        url: options.parse("loki-url", http_url)?.ok_or(LogDriverError::Missing("loki-url"))?,
    })
}
