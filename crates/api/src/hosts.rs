//! Lines that users add to a container's hosts file: `IP NAME…`.

use std::net::IpAddr;

/// Stands for the address of the node that the task runs on.
pub const GATEWAY: &str = "host-gateway";

/// Whether a text is an address, or stands for one.
pub fn is_address(text: &str) -> bool {
    text == GATEWAY || text.parse::<IpAddr>().is_ok()
}

/// Whether a text is a line: an address, then names with a blank between them.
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
