//! The addresses of this node, looked up anew at every start: a host may have got another address, or its daemon another
//! flag.

use std::net::{IpAddr, SocketAddr};

use crate::address::{self, AddressError, Interface};
use crate::state::settings::{RequestedAddresses, Settings};

/// Where this node listens, and where other nodes find it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    pub listen: SocketAddr,
    pub advertise: SocketAddr,
    pub data_path: IpAddr,
}

impl NodeAddresses {
    /// Resolves `request` on a host with these interfaces.
    pub fn resolve(
        request: &RequestedAddresses,
        interfaces: &[Interface],
    ) -> Result<Self, AddressError> {
        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let listen = address::parse(&request.listen, interfaces)?;
        let advertise =
            address::advertised(non_empty(&request.advertise).as_deref(), listen, interfaces)?;
        let data_path = match non_empty(&request.data_path) {
            Some(text) => address::parse(&text, interfaces)?.ip(),
            None => advertise.ip(),
        };
        Ok(Self { listen, advertise, data_path })
    }

    /// The addresses that a node with the settings `saved` should have now, on a host with these interfaces.
    pub fn current(
        saved: &Settings,
        flags: &RequestedAddresses,
        interfaces: &[Interface],
    ) -> Result<Self, AddressError> {
        let request = effective_request(saved, flags);
        Self::resolve(&pin_detected_address(request, saved, interfaces), interfaces)
    }

    pub fn matches(&self, settings: &Settings) -> bool {
        let Settings { listen_addr, advertise_addr, data_path_addr, .. } = settings;
        self.listen.to_string() == *listen_addr
            && self.advertise.to_string() == *advertise_addr
            && self.data_path.to_string() == *data_path_addr
    }

    /// Writes them into `settings`, also where this node is in its own list of managers.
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

/// The settings for this start. A flag counts if it has changed since the last start, else what was asked for then. An
/// address that was found without being asked for stays as long as the host has it. If no address is found, all stay.
pub fn refresh(saved: &Settings, flags: &RequestedAddresses, interfaces: &[Interface]) -> Settings {
    let mut settings = saved.clone();
    settings.requested = effective_request(saved, flags);
    settings.flags.clone_from(flags);
    match NodeAddresses::current(saved, flags, interfaces) {
        Ok(addresses) => addresses.write_to(&mut settings),
        Err(error) => {
            tracing::warn!(
                %error,
                "could not look up the addresses of this node: they stay as they were"
            );
        }
    }
    settings
}

fn effective_request(saved: &Settings, flags: &RequestedAddresses) -> RequestedAddresses {
    let choose = |flag: &str, previous_flag: &str, requested: &str| {
        // A flag that is not given any more takes nothing back.
        if flag.is_empty() || flag == previous_flag {
            requested.to_owned()
        } else {
            flag.to_owned()
        }
    };
    let Settings { requested, flags: previous, .. } = saved;
    RequestedAddresses {
        listen: choose(&flags.listen, &previous.listen, &requested.listen),
        advertise: choose(&flags.advertise, &previous.advertise, &requested.advertise),
        data_path: choose(&flags.data_path, &previous.data_path, &requested.data_path),
    }
}

/// Asks for the address that was found last, if nobody asks for another and the host still has it: an address that was just
/// added to the host must not make the node move.
fn pin_detected_address(
    mut request: RequestedAddresses,
    saved: &Settings,
    interfaces: &[Interface],
) -> RequestedAddresses {
    let last = saved.advertise_addr.parse::<SocketAddr>().ok();
    let present = last.filter(|last| interfaces.iter().any(|(_, ip)| *ip == last.ip()));
    let is_wildcard = address::parse(&request.listen, interfaces)
        .is_ok_and(|listen| listen.ip().is_unspecified());
    if let Some(last) = present
        && request.advertise.is_empty()
        && is_wildcard
    {
        request.advertise = last.ip().to_string();
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addresses: &[&str]) -> Vec<Interface> {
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
        let updated = refresh(&saved, &request(ANY, ""), &host(&["192.0.2.7"]));
        assert_eq!(updated.advertise_addr, "192.0.2.7:2377");
        assert_eq!(updated.data_path_addr, "192.0.2.7");
        assert_eq!(updated.managers, ["192.0.2.7:2377", "192.0.2.9:2377"]);
    }

    #[test]
    fn keeps_address_if_still_present_or_unresolvable() {
        let saved = saved(request(ANY, ""), request(ANY, ""));
        for addresses in [&["198.51.100.1", "192.0.2.1"][..], &[], &["192.0.2.7", "192.0.2.8"]] {
            let updated = refresh(&saved, &request(ANY, ""), &host(addresses));
            assert_eq!(updated, saved, "{addresses:?}");
        }
    }

    #[test]
    fn interface_resolves_to_current_address() {
        let saved = saved(request(ANY, "eth0"), request(ANY, ""));
        let updated = refresh(&saved, &request(ANY, ""), &host(&["192.0.2.7"]));
        assert_eq!(updated.advertise_addr, "192.0.2.7:2377");
    }

    #[test]
    fn only_changed_flags_override_saved_request() {
        let saved = saved(request(ANY, "192.0.2.1"), request(ANY, "203.0.113.1"));
        let interfaces = host(&["192.0.2.7"]);
        let same = refresh(&saved, &request(ANY, "203.0.113.1"), &interfaces);
        assert_eq!(same.advertise_addr, "192.0.2.1:2377");
        let flags = request("192.0.2.7:99", "192.0.2.7");
        let moved = refresh(&saved, &flags, &interfaces);
        assert_eq!(
            (moved.listen_addr.as_str(), moved.advertise_addr.as_str()),
            ("192.0.2.7:99", "192.0.2.7:99")
        );
        assert_eq!(refresh(&moved, &flags, &interfaces), moved, "and so it stays");
    }
}
