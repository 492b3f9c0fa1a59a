//! Task spec JSON: resources, restart policy, placement, networks and logging.

use serde::{Deserialize, Serialize};
use swarm_api::{self as api, RestartCondition};

use super::container::ContainerSpec;
use crate::wire::decode::Result;
use crate::wire::name::Name;
use crate::wire::value::{Extension, Nanos, Unsupported, ZeroIsUnset};
use crate::wire::{Mirror, StringMap, objects};

objects! {
    /// The template for the tasks of a service.
    pub struct TaskSpec mirrors api::TaskSpec {
        container: Option<ContainerSpec> as "ContainerSpec" [omitempty],
        resources: Option<ResourceRequirements> [omitempty],
        restart: Option<RestartPolicy> as "RestartPolicy" [omitempty],
        placement: Option<Placement> [omitempty],
        networks: Vec<NetworkAttachmentConfig> [omitempty],
        log_driver: Option<LogDriver> [omitempty],
        force_update: u64,
        singleton: Extension<bool> [omitempty],
    } + {
        runtime: String [omitempty],
        plugin_spec: Unsupported [omitempty],
        network_attachment_spec: Unsupported [omitempty],
    }

    /// The resource limits and reservations of a task.
    pub struct ResourceRequirements mirrors api::ResourceRequirements {
        limits: Option<Resources> [omitempty],
        reservations: Option<Resources> [omitempty],
    } + {
        // Since API 1.52. The cluster stores them with the container's other cgroup settings.
        swap_bytes: Option<i64> [omitempty],
        memory_swappiness: Option<i64> [omitempty],
    }

    /// Amounts of resources.
    pub struct Resources mirrors api::Resources {
        nano_cpus: i64 as "NanoCPUs" [omitempty],
        memory_bytes: i64 [omitempty],
        pids: i64 [omitempty],
        generic: GenericResources as "GenericResources" [omitempty],
    }

    /// A user-defined resource. Exactly one field is set.
    pub struct GenericResource {
        named: Option<NamedResource> as "NamedResourceSpec" [omitempty],
        discrete: Option<DiscreteResource> as "DiscreteResourceSpec" [omitempty],
    }

    /// One instance of a user-defined resource.
    pub struct NamedResource {
        kind: String,
        value: String,
    }

    /// An amount of a user-defined resource.
    pub struct DiscreteResource {
        kind: String,
        value: i64,
    }

    /// The conditions for replacing a task that has exited.
    pub struct RestartPolicy mirrors api::RestartPolicy {
        condition: Name<RestartCondition>,
        delay: Option<Nanos> [omitempty],
        max_attempts: u64,
        window: Option<Nanos> [omitempty],
    }

    /// The scheduling constraints and preferences of a task.
    pub struct Placement mirrors api::Placement {
        constraints: Vec<String> [omitempty],
        preferences: Vec<PlacementPreference> [omitempty],
        max_replicas: u64 [omitempty],
        platforms: Vec<Platform> [omitempty],
    }

    /// A scheduling preference.
    pub struct PlacementPreference mirrors api::PlacementPreference {
        spread: Spread,
    }

    /// The label over which tasks are spread.
    pub struct Spread {
        spread_descriptor: String,
    }

    /// A platform that an image supports.
    pub struct Platform mirrors api::Platform {
        architecture: String [omitempty],
        os: String as "OS" [omitempty],
    }

    /// A network that the tasks attach to.
    pub struct NetworkAttachmentConfig mirrors api::NetworkAttachmentConfig {
        target: String,
        aliases: Vec<String> [omitempty],
        driver_opts: StringMap [omitempty],
        ipv4_address: Extension<String> as "IPv4Address" [omitempty],
        ipv6_address: Extension<String> as "IPv6Address" [omitempty],
        interface: Extension<ZeroIsUnset<InterfaceConfig>> [omitempty],
    }

    /// The settings of a task's network interface.
    pub struct InterfaceConfig mirrors api::InterfaceConfig {
        name: String [omitempty],
        mac_address: String [omitempty],
        gateway_priority: i32 as "GwPriority" [omitempty],
    }

    /// The log driver of a task.
    pub struct LogDriver mirrors api::LogDriver {
        name: String [omitempty],
        options: StringMap [omitempty],
    }
}

impl Mirror for Spread {
    type Api = String;

    fn from_api(api: &String) -> Self {
        Self { spread_descriptor: api.clone() }
    }

    fn into_api(self) -> Result<String> {
        Ok(self.spread_descriptor)
    }
}

/// User-defined resources. Unlike in the cluster API, each named instance has a separate entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GenericResources(pub Vec<GenericResource>);

impl Mirror for GenericResources {
    type Api = Vec<api::GenericResource>;

    fn from_api(api: &Self::Api) -> Self {
        let mut entries = Vec::new();
        for api::GenericResource { kind, count, names } in api {
            if names.is_empty() {
                let discrete = Some(DiscreteResource { kind: kind.clone(), value: *count });
                entries.push(GenericResource { discrete, named: None });
            }
            for name in names {
                let named = Some(NamedResource { kind: kind.clone(), value: name.clone() });
                entries.push(GenericResource { named, discrete: None });
            }
        }
        Self(entries)
    }

    fn into_api(self) -> Result<Self::Api> {
        let mut resources = Vec::new();
        for entry in self.0 {
            if let Some(NamedResource { kind, value }) = entry.named {
                resources.push(api::GenericResource { kind, names: vec![value], count: 0 });
            } else {
                let DiscreteResource { kind, value } = entry.discrete.unwrap_or_default();
                resources.push(api::GenericResource { kind, names: Vec::new(), count: value });
            }
        }
        Ok(resources)
    }
}
