//! Rules for names, which are Docker's.

mod random;

use std::sync::LazyLock;

use regex::Regex;

use crate::text;

pub use random::random;

/// Why a name is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Not a DNS label.
    #[error("name \"{0}\" must be valid as a DNS name component")]
    NotDns(String),
    /// Too long for a DNS label.
    #[error("name \"{0}\" must be 63 characters or fewer")]
    TooLong(String),
    /// Not valid for a secret or config.
    #[error(
        "invalid name \"{0}\", only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end \
         character must be [a-zA-Z0-9]"
    )]
    NotFile(String),
    /// Not valid for a node.
    #[error("invalid hostname \"{0}\": want at most 253 bytes without control characters")]
    NotHost(String),
    /// Not valid for a volume.
    #[error(
        "invalid name \"{0}\", only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed, 2 to 255 characters"
    )]
    NotLocal(String),
    /// Not valid for a network.
    #[error(
        "invalid name \"{0}\", only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed, 1 to 255 characters"
    )]
    NotNetwork(String),
    /// Not valid as a container's hostname, which is written into files and used in DNS.
    #[error("invalid hostname \"{0}\": want 1 to 253 letters, digits, \"-\", \"_\" and \".\"")]
    NotHostname(String),
}

fn regex(pattern: &str) -> Regex {
    #[expect(clippy::expect_used, reason = "the patterns are constants that the tests compile")]
    Regex::new(pattern).expect("a constant pattern")
}

static DNS: LazyLock<Regex> = LazyLock::new(|| regex("^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$"));
static FILE: LazyLock<Regex> =
    LazyLock::new(|| regex("^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$"));
static LOCAL: LazyLock<Regex> = LazyLock::new(|| regex("^[a-zA-Z0-9][a-zA-Z0-9_.-]+$"));

/// Predefined networks that every node has. Services may use them, but users cannot create or remove them, and no object
/// stands for them.
pub const NODE_NETWORKS: [&str; 3] = ["host", "bridge", "none"];

/// Whether it is the name of a predefined network.
pub fn is_node_network(name: &str) -> bool {
    NODE_NETWORKS.contains(&name)
}

/// A service's name becomes a DNS label: at most 63 characters.
pub fn service(name: &str) -> Result<(), NameError> {
    if !DNS.is_match(name) {
        return Err(NameError::NotDns(quoted(name)));
    }
    if name.len() > 63 {
        return Err(NameError::TooLong(quoted(name)));
    }
    Ok(())
}

/// A secret's or config's name becomes a file name: at most 64 characters.
pub fn file(name: &str) -> Result<(), NameError> {
    if name.len() <= 64 && FILE.is_match(name) {
        Ok(())
    } else {
        Err(NameError::NotFile(quoted(name)))
    }
}

/// Checks a node's hostname. The kernel allows 64 bytes of any kind, DNS up to 253.
pub fn host(name: &str) -> Result<(), NameError> {
    if name.len() <= 253 && text::on_one_line(name) == name {
        return Ok(());
    }
    Err(NameError::NotHost(quoted(name)))
}

/// Checks a container's hostname.
pub fn hostname(name: &str) -> Result<(), NameError> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if (1..=253).contains(&name.len()) && name.chars().all(fits) {
        Ok(())
    } else {
        Err(NameError::NotHostname(quoted(name)))
    }
}

/// Shortens `name` for a message.
fn quoted(name: &str) -> String {
    let mut quoted = text::on_one_line(name).into_owned();
    text::shorten(&mut quoted, 100);
    quoted
}

/// A network's name: as [`local`], but one letter is enough.
pub fn network(name: &str) -> Result<(), NameError> {
    let is_letter = name.len() == 1 && name.chars().all(|c| c.is_ascii_alphanumeric());
    if is_letter || local(name).is_ok() { Ok(()) } else { Err(NameError::NotNetwork(quoted(name))) }
}

/// A volume's name.
pub fn local(name: &str) -> Result<(), NameError> {
    if name.len() <= 255 && LOCAL.is_match(name) {
        Ok(())
    } else {
        Err(NameError::NotLocal(quoted(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_name_is_a_dns_label_of_at_most_63_characters() {
        assert!(service("web").is_ok() && service(&"a".repeat(63)).is_ok());
        assert!(service("a_b").is_ok() && service("a--b").is_ok());
        for name in ["", "web-", "-web", "a.b", "a b"] {
            assert!(matches!(service(name), Err(NameError::NotDns(_))), "{name}");
        }
        assert!(matches!(service(&"a".repeat(64)), Err(NameError::TooLong(_))));
    }

    #[test]
    fn a_secret_name_is_a_file_name_of_at_most_64_characters() {
        for name in ["db.pass..v2", "db_pass__v2", "a"] {
            assert!(file(name).is_ok(), "{name}");
        }
        for name in ["db_", "a:b", "", ".a"] {
            assert!(file(name).is_err(), "{name}");
        }
        assert!(file(&"a".repeat(64)).is_ok() && file(&"a".repeat(65)).is_err());
    }

    #[test]
    fn a_volume_name_has_at_least_two_characters_and_a_network_one() {
        assert!(local("data").is_ok() && local("d").is_err() && local("a/b").is_err());
        assert!(network("net").is_ok() && network("n").is_ok());
        assert!(network("").is_err() && network("-").is_err() && network("a/b").is_err());
    }

    #[test]
    fn errors_truncate_the_rejected_name() {
        for name in ["a".repeat(5000), "/".repeat(5000)] {
            for check in [service, file, host, hostname, network, local] {
                assert!(check(&name).unwrap_err().to_string().len() < 300);
            }
        }
    }

    #[test]
    fn a_hostname_is_one_word() {
        assert!(hostname("web-1.front_end").is_ok());
        for name in ["", "x\n6.6.6.6 example.com", "a b", "a\0", "ä"] {
            assert!(matches!(hostname(name), Err(NameError::NotHostname(_))), "{name:?}");
        }
    }
}
