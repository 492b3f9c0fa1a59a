//! Extra entries for a container's hosts file, in the form `IP NAME…`.

use std::net::IpAddr;

/// Placeholder for the address of the task's node.
pub const HOST_GATEWAY: &str = "host-gateway";

/// Returns whether `text` is an IP address or [`HOST_GATEWAY`].
pub fn is_address(text: &str) -> bool {
    text == HOST_GATEWAY || text.parse::<IpAddr>().is_ok()
}

/// Returns the address of an entry and its names, separated by single spaces. Any whitespace
/// separates the fields.
pub fn split_entry(line: &str) -> Option<(&str, String)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (address, names) = fields.split_first()?;
    (is_address(address) && !names.is_empty()).then(|| (*address, names.join(" ")))
}

/// Returns whether `line` is an address followed by one or more names.
pub fn is_valid_entry(line: &str) -> bool {
    split_entry(line).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_requires_address_and_names() {
        for line in ["10.0.0.1 db", "::1 a b", "host-gateway host.docker.internal"] {
            assert!(is_valid_entry(line), "{line}");
        }
        assert_eq!(split_entry("10.0.0.1  a\tb\nc"), Some(("10.0.0.1", "a b c".into())));
        for line in ["", "10.0.0.1", "10.0.0.1 ", "db 10.0.0.1", "gateway a"] {
            assert!(!is_valid_entry(line), "{line}");
        }
    }
}
