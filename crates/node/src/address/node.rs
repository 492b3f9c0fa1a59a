//! This node's addresses. They are resolved at every start, because the host's addresses or the
//! daemon's flags may have changed.

use std::net::{IpAddr, SocketAddr};

use crate::address::{self, AddressError, InterfaceAddr};
use crate::state::settings::{RequestedAddresses, Settings};

/// Listen, advertise and data path addresses of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    pub listen: SocketAddr,
    pub advertise: SocketAddr,
    pub data_path: IpAddr,
}

impl NodeAddresses {
    /// Resolves `request` against the host's interfaces.
    pub fn resolve(
        request: &RequestedAddresses,
        interfaces: &[InterfaceAddr],
    ) -> Result<Self, AddressError> {
        let listen = address::parse(&request.listen, interfaces)?;

        let explicit = Some(request.advertise.as_str()).filter(|text| !text.is_empty());
        let advertise = address::advertise_addr(explicit, listen, interfaces)?;

        let data_path = if request.data_path.is_empty() {
            advertise.ip()
        } else {
            let ip = address::parse(&request.data_path, interfaces)?.ip();
            if ip.is_unspecified() {
                return Err(AddressError::InvalidDataPath(request.data_path.clone()));
            }
            ip
        };

        Ok(Self { listen, advertise, data_path })
    }

    /// Resolves the current addresses from the `saved` settings, the flags and the host's
    /// interfaces.
    pub fn current(
        saved: &Settings,
        flags: &RequestedAddresses,
        interfaces: &[InterfaceAddr],
    ) -> Result<Self, AddressError> {
        let request = effective_request(saved, flags);
        Self::resolve(&pin_detected_address(request, saved, interfaces), interfaces)
    }

    /// Returns whether `settings` already contains these addresses.
    pub fn matches(&self, settings: &Settings) -> bool {
        let Settings { listen_addr, advertise_addr, data_path_addr, .. } = settings;
        self.listen.to_string() == *listen_addr
            && self.advertise.to_string() == *advertise_addr
            && self.data_path.to_string() == *data_path_addr
    }

    /// Writes the addresses to `settings` and updates this node's entry in the manager list.
    pub fn write_to(&self, settings: &mut Settings) {
        let previous = std::mem::replace(&mut settings.advertise_addr, self.advertise.to_string());
        settings.listen_addr = self.listen.to_string();
        settings.data_path_addr = self.data_path.to_string();

        for manager in &mut settings.managers {
            if *manager == previous {
                manager.clone_from(&settings.advertise_addr);
            }
        }
    }
}

/// Returns the settings for this daemon start. A flag overrides the saved request only if it has
/// changed since the last start. An autodetected address is retained while the host still has it.
/// If resolution fails, the saved addresses are kept.
pub fn refresh_settings(
    saved: &Settings,
    flags: &RequestedAddresses,
    interfaces: &[InterfaceAddr],
) -> Settings {
    let mut settings = saved.clone();
    settings.requested = effective_request(saved, flags);
    settings.flags.clone_from(flags);

    match NodeAddresses::current(saved, flags, interfaces) {
        Ok(addresses) => addresses.write_to(&mut settings),
        Err(error) => {
            tracing::warn!(
                %error,
                "failed to resolve node addresses; keeping the previous addresses"
            );
        }
    }
    settings
}

/// Combines the saved request with the flags that changed since the last daemon start.
fn effective_request(saved: &Settings, flags: &RequestedAddresses) -> RequestedAddresses {
    let Settings { requested, flags: previous, .. } = saved;
    RequestedAddresses {
        listen: choose(&flags.listen, &previous.listen, &requested.listen),
        advertise: choose(&flags.advertise, &previous.advertise, &requested.advertise),
        data_path: choose(&flags.data_path, &previous.data_path, &requested.data_path),
    }
}

/// Returns `flag` if it has changed since the last daemon start, and otherwise `saved`. Omitting a
/// flag does not reset the saved value.
fn choose(flag: &str, previous_flag: &str, saved: &str) -> String {
    if flag.is_empty() || flag == previous_flag { saved.to_owned() } else { flag.to_owned() }
}

/// Pins the previously detected address if no address is requested and the host still has it, so
/// that adding an address to the host does not change the node's address.
fn pin_detected_address(
    mut request: RequestedAddresses,
    saved: &Settings,
    interfaces: &[InterfaceAddr],
) -> RequestedAddresses {
    let listens_on_wildcard = address::parse(&request.listen, interfaces)
        .is_ok_and(|listen| listen.ip().is_unspecified());
    let is_autodetected = request.advertise.is_empty() && listens_on_wildcard;

    if is_autodetected
        && let Ok(last) = saved.advertise_addr.parse::<SocketAddr>()
        && interfaces.iter().any(|(_, ip)| *ip == last.ip())
    {
        request.advertise = last.ip().to_string();
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addresses: &[&str]) -> Vec<InterfaceAddr> {
        let interface = |(n, ip): (usize, &&str)| (format!("eth{n}"), ip.parse().unwrap());
        addresses.iter().enumerate().map(interface).collect()
    }

    fn request(listen: &str, advertise: &str) -> RequestedAddresses {
        let (listen, advertise) = (listen.into(), advertise.into());
        RequestedAddresses { listen, advertise, data_path: String::new() }
    }

    fn saved(requested: RequestedAddresses, flags: RequestedAddresses) -> Settings {
        Settings {
            listen_addr: "0.0.0.0:2377".into(),
            advertise_addr: "192.0.2.1:2377".into(),
            data_path_addr: "192.0.2.1".into(),
            data_path_port: 4789,
            managers: vec!["192.0.2.1:2377".into(), "192.0.2.9:2377".into()],
            requested,
            flags,
        }
    }

    const ANY: &str = "0.0.0.0:2377";

    #[test]
    fn address_change_updates_settings_and_manager_list() {
        let saved = saved(request(ANY, ""), request(ANY, ""));
        let updated = refresh_settings(&saved, &request(ANY, ""), &host(&["192.0.2.7"]));
        assert_eq!(updated.advertise_addr, "192.0.2.7:2377");
        assert_eq!(updated.data_path_addr, "192.0.2.7");
        assert_eq!(updated.managers, ["192.0.2.7:2377", "192.0.2.9:2377"]);
    }

    #[test]
    fn keeps_address_if_still_present_or_unresolvable() {
        let saved = saved(request(ANY, ""), request(ANY, ""));
        for addresses in [&["198.51.100.1", "192.0.2.1"][..], &[], &["192.0.2.7", "192.0.2.8"]] {
            let updated = refresh_settings(&saved, &request(ANY, ""), &host(addresses));
            assert_eq!(updated, saved, "{addresses:?}");
        }
    }

    #[test]
    fn interface_resolves_to_current_address() {
        let saved = saved(request(ANY, "eth0"), request(ANY, ""));
        let updated = refresh_settings(&saved, &request(ANY, ""), &host(&["192.0.2.7"]));
        assert_eq!(updated.advertise_addr, "192.0.2.7:2377");
    }

    #[test]
    fn only_changed_flags_override_saved_request() {
        let saved = saved(request(ANY, "192.0.2.1"), request(ANY, "203.0.113.1"));
        let interfaces = host(&["192.0.2.7"]);
        let same = refresh_settings(&saved, &request(ANY, "203.0.113.1"), &interfaces);
        assert_eq!(same.advertise_addr, "192.0.2.1:2377");
        let flags = request("192.0.2.7:99", "192.0.2.7");
        let moved = refresh_settings(&saved, &flags, &interfaces);
        assert_eq!(
            (moved.listen_addr.as_str(), moved.advertise_addr.as_str()),
            ("192.0.2.7:99", "192.0.2.7:99")
        );
        assert_eq!(
            refresh_settings(&moved, &flags, &interfaces),
            moved,
            "refresh should be idempotent"
        );
    }
}
