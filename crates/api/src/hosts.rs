//! Extra entries for a container's hosts file, in the form `IP NAME…`.

use std::net::IpAddr;

/// Placeholder for the address of the task's node.
pub const HOST_GATEWAY: &str = "host-gateway";

/// Returns whether `text` is an IP address or [`HOST_GATEWAY`].
pub fn is_address(text: &str) -> bool {
    text == HOST_GATEWAY || text.parse::<IpAddr>().is_ok()
}

/// Returns whether `line` is an address followed by one or more space-separated names.
pub fn is_valid_entry(line: &str) -> bool {
    let (address, names) = line.split_once(' ').unwrap_or_default();
    let is_name = |name: &str| !name.is_empty() && !name.contains(char::is_whitespace);
    is_address(address) && names.split(' ').all(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_requires_address_and_names() {
        for line in ["10.0.0.1 db", "::1 a b", "host-gateway host.docker.internal"] {
            assert!(is_valid_entry(line), "{line}");
        }
        for line in ["", "10.0.0.1", "10.0.0.1 ", "db 10.0.0.1", "10.0.0.1 a\tb", "gateway a"] {
            assert!(!is_valid_entry(line), "{line}");
        }
    }
}
