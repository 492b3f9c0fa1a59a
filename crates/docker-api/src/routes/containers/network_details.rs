//! Network fields of an inspect response that depend on other containers, the data plane or the API
//! version.

use serde_json::json;
use swarm_api::name::is_predefined_network;
use swarm_docker_types::container::ContainerInspect;
use swarm_docker_types::non_empty;
use swarm_engine::{ContainerState, NetworkMode, Owner, Phase};
use swarm_standalone::host_config::{NetworkMembership, NetworkMode as Mode};

use super::links::host_config_links;
use crate::api::Api;
use crate::version::Version;

/// First API version in which `Aliases` omits the names that the daemon generates.
const SEPARATE_DNS_NAMES: Version = Version::new(1, 45);

/// Adds the fields to `response`.
pub fn add(
    api: &Api,
    container: &ContainerState,
    version: Version,
    response: &mut ContainerInspect,
) {
    if let Some(links) = host_config_links(api, container) {
        response.host_config["Links"] = json!(non_empty(links));
    }

    let settings = &mut response.network_settings;
    let is_shared =
        matches!(NetworkMembership::from_container(container).network, Mode::Container(_));
    if container.phase == Phase::Running && !is_shared {
        settings.sandbox_key = match &container.plan().network {
            NetworkMode::Namespace(path) => path.to_string_lossy().into_owned(),
            NetworkMode::Host | NetworkMode::None => {
                container.pid.map(|pid| format!("/proc/{pid}/ns/net")).unwrap_or_default()
            }
        };
        settings.sandbox_id.clone_from(&container.id);
    }

    if version < SEPARATE_DNS_NAMES && container.owner() == Owner::User {
        let networks =
            settings.networks.iter_mut().filter(|(name, _)| !is_predefined_network(name));
        for (_, endpoint) in networks {
            let aliases = endpoint.aliases.get_or_insert_default();
            for name in [container.id.get(..12).unwrap_or_default(), &container.plan().hostname] {
                if !aliases.iter().any(|alias| alias == name) {
                    aliases.push(name.to_owned());
                }
            }
        }
    }
}
