//! Applies the interface settings of a task spec to data plane attachments.

use std::collections::BTreeMap;

use swarm_api::id::IdBuf;
use swarm_api::network::interface::parse_mac;
use swarm_api::{InterfaceConfig, Network, TaskSpec};
use swarm_overlay_net::{Attachment, InterfaceName};

/// Returns the interface settings of a task by network ID.
pub fn interfaces(spec: &TaskSpec) -> BTreeMap<IdBuf<Network>, InterfaceConfig> {
    spec.networks
        .iter()
        .filter_map(|network| Some((IdBuf::new(&network.target), network.interface.clone()?)))
        .collect()
}

/// Applies validated settings to `attachment`.
pub(super) fn configure(
    mut attachment: Attachment,
    config: Option<&InterfaceConfig>,
) -> Attachment {
    let Some(config) = config else { return attachment };
    attachment.mac = parse_mac(&config.mac_address).ok();
    attachment.interface.gateway_priority = config.gateway_priority;
    if !config.name.is_empty() {
        attachment.interface.name = InterfaceName::Exact(config.name.clone());
    }
    attachment
}
