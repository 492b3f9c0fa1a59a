//! Validation of the settings of a task's network interface.

use crate::InterfaceConfig;

/// Maximum length of an interface name in Linux.
const MAX_NAME_LEN: usize = 15;

/// Error returned for invalid interface settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InterfaceError {
    /// The MAC address is malformed or cannot be assigned to an interface.
    #[error("invalid MAC address {0:?}: expected a unicast address such as 02:42:ac:11:00:02")]
    MacAddress(String),
    /// The kernel would reject the name.
    #[error(
        "invalid interface name {0:?}: expected at most {MAX_NAME_LEN} letters, digits and \
         characters of \"-_.\", other than lo"
    )]
    Name(String),
}

/// Parses a unicast MAC address whose bytes are separated by colons or hyphens.
pub fn parse_mac(text: &str) -> Result<[u8; 6], InterfaceError> {
    let invalid = || InterfaceError::MacAddress(text.to_owned());
    let bytes: Option<Vec<u8>> = text.split([':', '-']).map(parse_hex_byte).collect();
    let mac: [u8; 6] = bytes.ok_or_else(invalid)?.try_into().map_err(|_| invalid())?;

    let is_multicast = mac[0] & 1 == 1;
    if is_multicast || mac == [0; 6] {
        return Err(invalid());
    }
    Ok(mac)
}

fn parse_hex_byte(text: &str) -> Option<u8> {
    if text.len() != 2 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    u8::from_str_radix(text, 16).ok()
}

impl InterfaceConfig {
    /// Validates the name and the MAC address.
    pub fn check(&self) -> Result<(), InterfaceError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_reserved = matches!(self.name.as_str(), "lo" | "." | "..");
        if self.name.len() > MAX_NAME_LEN || !self.name.bytes().all(is_allowed) || is_reserved {
            return Err(InterfaceError::Name(self.name.clone()));
        }
        if self.mac_address.is_empty() { Ok(()) } else { parse_mac(&self.mac_address).map(drop) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_unicast_mac_addresses() {
        assert_eq!(parse_mac("02-42-AC-11-00-02"), Ok([2, 0x42, 0xac, 0x11, 0, 2]));
        for invalid in ["", "02:42", "01:00:5e:00:00:01", "00:00:00:00:00:00", "+2:42:ac:11:00:02"]
        {
            assert!(parse_mac(invalid).is_err(), "{invalid}");
        }
    }
}
