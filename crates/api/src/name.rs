//! Name validation. The rules match Docker's.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/manager/controlapi/common.go>.

mod random;

use std::sync::LazyLock;

use regex::Regex;

use crate::text::sanitize;

pub use random::{generate, random};

/// Error returned for an invalid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is not a valid DNS label.
    #[error("name must be valid as a DNS name component: \"{0}\"")]
    InvalidDnsLabel(String),
    /// The name is too long for a DNS label.
    #[error("name must be 63 characters or fewer: \"{0}\"")]
    TooLong(String),
    /// Invalid secret or config name.
    #[error(
        "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end \
         character must be [a-zA-Z0-9]: \"{0}\""
    )]
    InvalidFileName(String),
    /// Invalid node hostname.
    #[error("invalid hostname \"{0}\": expected at most 253 bytes without control characters")]
    InvalidNodeHostname(String),
    /// Invalid volume name.
    #[error(
        "invalid name \"{0}\", only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed, 2 to 255 characters"
    )]
    InvalidVolumeName(String),
    /// Invalid network name.
    #[error(
        "invalid name \"{0}\", only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed, 1 to 255 characters"
    )]
    InvalidNetworkName(String),
    /// Invalid container hostname. The hostname is written to files and used in DNS.
    #[error("invalid hostname \"{0}\": expected 1 to 253 letters, digits, \"-\", \"_\" and \".\"")]
    InvalidHostname(String),
}

fn regex(pattern: &str) -> Regex {
    #[expect(clippy::expect_used, reason = "the patterns are constants covered by tests")]
    Regex::new(pattern).expect("regex should be valid")
}

static DNS_LABEL_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| regex("^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$"));
static FILE_NAME_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| regex("^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$"));
static VOLUME_NAME_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| regex("^[a-zA-Z0-9][a-zA-Z0-9_.-]+$"));

/// Predefined networks that exist on every node. Services can use them, but they cannot be created
/// or removed and have no object in the store.
pub const PREDEFINED_NETWORKS: [&str; 3] = ["host", "bridge", "none"];

/// Returns whether `name` is a predefined network.
pub fn is_predefined_network(name: &str) -> bool {
    PREDEFINED_NETWORKS.contains(&name)
}

/// Validates a service name, which must be a DNS label of at most 63 characters.
pub fn validate_service(name: &str) -> Result<(), NameError> {
    if !DNS_LABEL_PATTERN.is_match(name) {
        return Err(NameError::InvalidDnsLabel(display_name(name)));
    }
    if name.len() > 63 {
        return Err(NameError::TooLong(display_name(name)));
    }
    Ok(())
}

/// Validates a secret or config name, which must be a file name of at most 64 characters.
pub fn validate_secret_or_config(name: &str) -> Result<(), NameError> {
    if name.len() <= 64 && FILE_NAME_PATTERN.is_match(name) {
        Ok(())
    } else {
        Err(NameError::InvalidFileName(display_name(name)))
    }
}

/// Validates a node hostname. The kernel allows any 64 bytes, and DNS allows up to 253.
pub fn validate_node_hostname(name: &str) -> Result<(), NameError> {
    if name.len() <= 253 && sanitize::escape_single_line(name) == name {
        return Ok(());
    }
    Err(NameError::InvalidNodeHostname(display_name(name)))
}

/// Validates a container hostname.
pub fn validate_container_hostname(name: &str) -> Result<(), NameError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if (1..=253).contains(&name.len()) && name.chars().all(is_allowed) {
        Ok(())
    } else {
        Err(NameError::InvalidHostname(display_name(name)))
    }
}

/// Sanitizes and truncates `name` for use in an error message.
fn display_name(name: &str) -> String {
    let mut sanitized = sanitize::escape_single_line(name).into_owned();
    sanitize::truncate_middle(&mut sanitized, 100);
    sanitized
}

/// Validates a network name like [`validate_volume`], except that a single character is allowed.
pub fn validate_network(name: &str) -> Result<(), NameError> {
    let is_single_char = name.len() == 1 && name.chars().all(|c| c.is_ascii_alphanumeric());
    if is_single_char || validate_volume(name).is_ok() {
        Ok(())
    } else {
        Err(NameError::InvalidNetworkName(display_name(name)))
    }
}

/// Validates a volume name.
pub fn validate_volume(name: &str) -> Result<(), NameError> {
    if name.len() <= 255 && VOLUME_NAME_PATTERN.is_match(name) {
        Ok(())
    } else {
        Err(NameError::InvalidVolumeName(display_name(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_name_must_be_dns_label() {
        assert!(validate_service("web").is_ok() && validate_service(&"a".repeat(63)).is_ok());
        assert!(validate_service("a_b").is_ok() && validate_service("a--b").is_ok());
        for name in ["", "web-", "-web", "a.b", "a b"] {
            assert!(matches!(validate_service(name), Err(NameError::InvalidDnsLabel(_))), "{name}");
        }
        assert!(matches!(validate_service(&"a".repeat(64)), Err(NameError::TooLong(_))));
    }

    #[test]
    fn secret_name_must_be_short_file_name() {
        for name in ["db.pass..v2", "db_pass__v2", "a"] {
            assert!(validate_secret_or_config(name).is_ok(), "{name}");
        }
        for name in ["db_", "a:b", "", ".a"] {
            assert!(validate_secret_or_config(name).is_err(), "{name}");
        }
        assert!(
            validate_secret_or_config(&"a".repeat(64)).is_ok()
                && validate_secret_or_config(&"a".repeat(65)).is_err()
        );
    }

    #[test]
    fn enforces_minimum_volume_and_network_name_length() {
        assert!(
            validate_volume("data").is_ok()
                && validate_volume("d").is_err()
                && validate_volume("a/b").is_err()
        );
        assert!(validate_network("net").is_ok() && validate_network("n").is_ok());
        assert!(
            validate_network("").is_err()
                && validate_network("-").is_err()
                && validate_network("a/b").is_err()
        );
    }

    #[test]
    fn errors_truncate_rejected_name() {
        for name in ["a".repeat(5000), "/".repeat(5000)] {
            for check in [
                validate_service,
                validate_secret_or_config,
                validate_node_hostname,
                validate_container_hostname,
                validate_network,
                validate_volume,
            ] {
                assert!(check(&name).unwrap_err().to_string().len() < 300);
            }
        }
    }

    #[test]
    fn hostname_rejects_whitespace_and_non_ascii() {
        assert!(validate_container_hostname("web-1.front_end").is_ok());
        for name in ["", "x\n6.6.6.6 example.com", "a b", "a\0", "ä"] {
            assert!(
                matches!(validate_container_hostname(name), Err(NameError::InvalidHostname(_))),
                "{name:?}"
            );
        }
    }
}
