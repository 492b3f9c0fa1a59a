//! Converts Docker's networks, and finds those that connect stacks.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Annotations, Driver, IpamConfig, NetworkSpec, name};
use swarm_docker_types::network::NetworkInspect;

use super::finding::Findings;
use super::service::Candidate;
use super::{Draft, SharedNetwork, Stacks};
use crate::snapshot::Snapshot;

/// Options that Docker adds to a network, and that describe its own allocations.
const INTERNAL_OPTIONS: [&str; 2] =
    ["com.docker.network.driver.overlay.vxlanid_list", "com.docker.network.ipam.serial"];
const MTU_OPTIONS: [&str; 2] = ["mtu", "com.docker.network.driver.mtu"];
const ENCRYPTED_OPTION: &str = "encrypted";

/// The networks that services use, by Docker's ID.
pub struct Networks<'a>(BTreeMap<&'a str, Network<'a>>);

struct Network<'a> {
    source: &'a NetworkInspect,
    /// The subnets that its creator specified. Only an attached task shows them.
    requested_ipam: Option<&'a Vec<IpamConfig>>,
    stacks: BTreeSet<&'a str>,
}

impl<'a> Networks<'a> {
    pub fn new(snapshot: &'a Snapshot, stacks: &Stacks<'a>) -> Self {
        let mut networks = BTreeMap::new();
        for source in snapshot.networks.iter().filter(|network| !network.ingress) {
            let mut tasks = snapshot.tasks.iter();
            let requested_ipam = tasks.find_map(|task| task.requested_ipam.get(&source.id));
            let network = Network { source, requested_ipam, stacks: BTreeSet::new() };
            networks.insert(source.id.as_str(), network);
        }

        for (stack, services) in stacks {
            for id in services.iter().flat_map(|service| service.network_ids()) {
                if let Some(network) = networks.get_mut(id) {
                    network.stacks.insert(stack);
                }
            }
        }
        networks.retain(|_, network| !network.stacks.is_empty());
        Self(networks)
    }

    /// Replaces the IDs of the service's networks with their names, and sets `is_shared`.
    pub fn rewrite_attachments(&self, service: &mut Candidate<'_>, findings: &mut Findings) {
        let object = &service.object;
        for attachment in service.spec.task.iter_mut().flat_map(|task| &mut task.networks) {
            let Some(network) = self.0.get(attachment.target.as_str()) else {
                let message = format!("its network {} does not exist", attachment.target);
                findings.blocker(object, message, "remove the network from the service on Docker");
                continue;
            };

            attachment.target.clone_from(&network.source.name);
            service.is_shared |= network.is_shared();
            if attachment.target == "host" {
                service.is_writer = true;
                let message =
                    "stops before it starts here, because both would use the host's ports";
                findings.difference(object, message, "");
            } else if attachment.target == "bridge" {
                let message = "cannot reach the containers on Docker's network bridge";
                findings.difference(object, message, "");
            }
        }
    }

    fn used_by(&self, services: &[Candidate<'_>]) -> Vec<&Network<'a>> {
        let ids: BTreeSet<&str> =
            services.iter().flat_map(|service| service.source.network_ids()).collect();
        let mut networks: Vec<_> = ids.into_iter().filter_map(|id| self.0.get(id)).collect();
        networks.sort_by_key(|network| &network.source.name);
        networks
    }

    /// Returns the specs of the networks that a stack needs, sorted by name.
    pub fn specs(&self, draft: &mut Draft<'_>) -> Vec<NetworkSpec> {
        let mut networks = self.used_by(&draft.services);
        networks.retain(|network| !name::is_predefined_network(&network.source.name));
        networks.iter().filter_map(|network| network.convert(&mut draft.findings)).collect()
    }

    /// Returns the other stacks on the shared networks of a stack.
    pub fn linked_stacks(&self, draft: &Draft<'_>) -> Vec<String> {
        let networks = self.used_by(&draft.services);
        let shared = networks.iter().filter(|network| network.is_shared());
        let mut stacks: BTreeSet<&str> =
            shared.flat_map(|network| &network.stacks).copied().collect();
        stacks.remove(draft.name);
        stacks.into_iter().map(str::to_owned).collect()
    }

    /// Returns the shared networks that can move. The stacks have the findings.
    pub fn into_shared(self) -> Vec<SharedNetwork> {
        let mut shared = Vec::new();
        for network in self.0.into_values().filter(Network::is_shared) {
            let Some(spec) = network.convert(&mut Findings::default()) else { continue };
            let stacks = network.stacks.into_iter().map(str::to_owned).collect();
            shared.push(SharedNetwork { docker_id: network.source.id.clone(), spec, stacks });
        }
        shared
    }
}

impl Network<'_> {
    fn driver(&self) -> Option<Driver> {
        Driver::parse(&self.source.driver)
    }

    fn has_other_users(&self) -> bool {
        self.stacks.len() > 1 || self.source.attachable
    }

    fn is_shared(&self) -> bool {
        self.driver() == Some(Driver::Overlay) && self.has_other_users()
    }

    /// Returns the spec, or `None` with a blocker.
    fn convert(&self, findings: &mut Findings) -> Option<NetworkSpec> {
        let source = self.source;
        let object = format!("network {}", source.name);
        if let Some(reason) = self.unsupported_reason() {
            let remedy = "attach the services to an overlay network, or redeploy the stack here";
            findings.blocker(&object, reason, remedy);
            return None;
        }

        let mut driver_opts = without_internal_options(&source.options);
        // Docker encrypts if the option is present, even if its value is "false".
        if let Some(value) = driver_opts.get_mut(ENCRYPTED_OPTION).filter(|text| !text.is_empty()) {
            "true".clone_into(value);
        }

        let mut ipam = self.requested_ipam.cloned().unwrap_or_default();
        if self.driver() == Some(Driver::Bridge) {
            // The hosts have a route to Docker's bridge for the subnet.
            ipam.clear();
            let message =
                "gets another subnet, and does not reach the containers on Docker's bridge";
            findings.difference(&object, message, "");
        } else if self.requested_ipam.is_none() {
            let message = "gets another subnet, because no task shows whether one was specified";
            findings.difference(&object, message, "");
        }

        let annotations = Annotations { name: source.name.clone(), labels: source.labels.clone() };
        Some(NetworkSpec {
            annotations: Some(annotations),
            driver: source.driver.clone(),
            driver_opts,
            internal: source.internal,
            attachable: source.attachable,
            ingress: false,
            ipv6: source.enable_ipv6,
            ipam,
            ipam_options: without_internal_options(&source.ipam.options),
            config_from: String::new(),
        })
    }

    fn unsupported_reason(&self) -> Option<String> {
        let source = self.source;
        let Some(driver) = self.driver() else {
            return Some(format!("driver {} is not supported", source.driver));
        };

        if driver.is_lan() {
            return Some("both clusters would allocate the same addresses on the LAN".to_owned());
        }
        if !source.config_from.network.is_empty() {
            let config = &source.config_from.network;
            return Some(format!("its configuration {config} is local to each Docker node"));
        }
        if !matches!(source.ipam.driver.as_str(), "" | "default") {
            return Some(format!("IPAM driver {} is not supported", source.ipam.driver));
        }

        // An overlay network ignores unknown options, as in Docker.
        let mut keys = source.options.iter().flat_map(BTreeMap::keys);
        if driver == Driver::Bridge
            && let Some(key) = keys.find(|key| !MTU_OPTIONS.contains(&key.as_str()))
        {
            return Some(format!("option {key} is not supported"));
        }
        name::validate_network(&source.name).err().map(|error| error.to_string())
    }
}

fn without_internal_options(
    options: &Option<BTreeMap<String, String>>,
) -> BTreeMap<String, String> {
    let mut options = options.clone().unwrap_or_default();
    options.retain(|key, _| !INTERNAL_OPTIONS.contains(&key.as_str()));
    options
}
