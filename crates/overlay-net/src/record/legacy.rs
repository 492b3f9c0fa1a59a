//! The format in which earlier versions recorded macvlan attachments.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::lan::{LanKind, LanOptions, MacvlanMode};
use crate::table::{Attachment, LanNetwork};

/// A macvlan attachment that was recorded separately from the other links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MacvlanAttachment {
    network: MacvlanNetwork,
    /// Position among the container's interfaces.
    position: usize,
    address: Ipv4Addr,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MacvlanNetwork {
    parent: String,
    mode: MacvlanMode,
    subnet: Ipv4Net,
    gateway: Option<Ipv4Addr>,
}

impl MacvlanAttachment {
    /// Inserts the attachment into `links`. The ID of its network was not recorded, so it gets a placeholder.
    pub(super) fn migrate(self, links: &mut Vec<Option<Attachment>>) {
        let MacvlanNetwork { parent, mode, subnet, gateway } = self.network;
        let lan = LanNetwork {
            options: LanOptions { kind: LanKind::Macvlan(mode), parent: Some(parent) },
            subnet,
            gateway: gateway.unwrap_or(Ipv4Addr::UNSPECIFIED),
            ipv6: None,
            internal: gateway.is_none(),
        };
        let attachment = Attachment::new(format!("macvlan-{}", self.position), self.address);
        links.resize(links.len().max(self.position + 1), None);
        links[self.position] = Some(Attachment { lan: Some(lan), ..attachment });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attachment_keeps_its_position() {
        let text = r#"{"position":1,"address":"192.0.2.9","network":{"parent":"eth0",
            "mode":"Vepa","subnet":"192.0.2.0/24","gateway":"192.0.2.1"}}"#;
        let mut links = Vec::new();
        serde_json::from_str::<MacvlanAttachment>(text).unwrap().migrate(&mut links);
        let [None, Some(Attachment { lan: Some(lan), .. })] = &links[..] else {
            panic!("{links:?}")
        };
        assert!(lan.is_external() && lan.options.kind == LanKind::Macvlan(MacvlanMode::Vepa));
    }
}
