//! Network handlers. User-specified subnets are validated here; the allocator assigns the VNI,
//! subnet and gateway.

mod ipam;
mod local;
mod rpc;

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use swarm_spec::spec_diff;

use crate::context::ControlContext;
use crate::page::Page;
use crate::{filter, in_use};

pub use ipam::{find_overlap, warnings};

/// Docker's driver option key for the MTU.
const DOCKER_MTU_OPTION: &str = "com.docker.network.driver.mtu";
/// Docker's driver option key that selects the VXLAN IDs of an overlay network.
const DOCKER_VXLAN_IDS_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";
/// Maximum IPv4 packet size in bytes, including the container's packet and all encapsulation
/// headers.
const MAX_PACKET_SIZE: u32 = 65_535;
/// Smallest MTUs in bytes that IPv4 (RFC 791) and IPv6 (RFC 8200) require.
const MIN_IPV4_MTU: u32 = 576;
const MIN_IPV6_MTU: u32 = 1280;

/// Creates a network. The response warns about overlapping subnets and options without effect.
pub async fn create(
    context: &ControlContext,
    request: CreateNetworkRequest,
) -> Result<CreateNetworkResponse, ApiError> {
    let spec =
        request.spec.ok_or_else(|| ApiError::Invalid("network spec must be provided".into()))?;
    let spec = validate_spec(spec)?;

    let id = context.nth_new_id(0);
    let network = Network { id: id.clone(), spec: Some(spec), ..Network::default() };
    context.write_idempotent(|tx| create_one(tx, network.clone())).await?;

    let network: Network = context.read_back(Id::new(&id))?;
    let mut warnings = ipam::warnings(&context.store.view(), &network);
    warnings.extend(ignored_option_warnings(&network));
    Ok(CreateNetworkResponse { network: Some(network), warnings })
}

/// Stores a network whose spec has passed [`validate_spec`].
pub fn create_one(tx: &mut Transaction, network: Network) -> Result<(), ApiError> {
    // Not part of `validate_spec`, so that a stored network with this option can still be updated.
    let spec = network.spec.as_ref();
    if spec.is_some_and(|spec| spec.driver_opts.contains_key(DOCKER_VXLAN_IDS_OPTION)) {
        return Err(ApiError::Invalid(format!(
            "network {}: the cluster selects the VXLAN ID: remove the option \
             {DOCKER_VXLAN_IDS_OPTION}",
            network.name()
        )));
    }

    check_conflicts(tx.view(), &network)?;
    Ok(tx.create(network)?)
}

/// Updates labels and expands subnets. Other fields are immutable because running tasks depend on
/// them.
pub async fn update(
    context: &ControlContext,
    request: UpdateNetworkRequest,
) -> Result<UpdateNetworkResponse, ApiError> {
    let Some(spec) = request.spec.clone() else {
        let id = &request.network_id;
        return Err(ApiError::Invalid(format!("network {id}: spec must be provided")));
    };
    let new_spec = validate_spec(spec)?;

    let network: Network = context
        .update_object(&request.network_id, |tx| {
            let stored = tx.view().resolve::<Network>(&request.network_id)?.clone();
            let id = stored.id().to_owned();
            let mut network = apply_spec(tx.view(), stored, new_spec.clone())?;
            context.set_expected_version(tx.view(), &mut network, request.version);
            tx.update(network)?;
            Ok(id)
        })
        .await?;

    let warnings = ipam::warnings(&context.store.view(), &network);
    Ok(UpdateNetworkResponse { network: Some(network), warnings })
}

/// Returns `network` with a new, validated spec. The error names the immutable fields that differ.
pub fn apply_spec(
    view: &View,
    mut network: Network,
    spec: NetworkSpec,
) -> Result<Network, ApiError> {
    let current = immutable_fields(network.spec.clone().unwrap_or_default());
    let requested = immutable_fields(spec.clone());
    if current != requested {
        let fields = spec_diff::diff(&current, &requested).into_iter().map(|field| field.path);
        return Err(ApiError::Invalid(format!(
            "network {}: only label updates and subnet expansion are allowed; cannot change {}",
            network.name(),
            fields.collect::<Vec<_>>().join(" and ")
        )));
    }

    if network.is_configured_per_node() != spec.is_configured_per_node() {
        return Err(ApiError::Invalid(format!(
            "network {}: its subnets come from configuration network {} and cannot be changed",
            network.name(),
            spec.config_from
        )));
    }

    ipam::check_not_shrinking(&network, &spec)?;
    network.spec = Some(spec);
    ipam::check_ingress_overlap(view, &network)?;
    ipam::check_attached_overlap(view, &network)?;
    Ok(network)
}

/// Returns `spec` without the fields that an update may change: the labels and the subnets.
fn immutable_fields(mut spec: NetworkSpec) -> NetworkSpec {
    spec.annotations.get_or_insert_default().labels.clear();
    spec.ipam.clear();
    spec
}

/// Returns address usage for networks and pools.
pub async fn usage(
    context: &ControlContext,
    request: GetAddressUsageRequest,
) -> Result<GetAddressUsageResponse, ApiError> {
    let view = context.view().await?;
    let service = match request.service.as_str() {
        "" => None,
        service => Some(view.resolve::<Service>(service)?),
    };

    let mut network_ids = BTreeSet::new();
    for network in &request.networks {
        network_ids.insert(view.resolve::<Network>(network)?.id.clone());
    }

    let planned_scale = service.map(|service| (service, request.replicas));
    let mut usage = swarm_orchestrator::address_usage(&view, planned_scale);
    if !network_ids.is_empty() {
        usage.networks.retain(|network| network_ids.contains(&network.network_id));
    }
    Ok(GetAddressUsageResponse { networks: usage.networks, pools: usage.pools })
}

pub async fn list(
    context: &ControlContext,
    request: ListNetworksRequest,
) -> Result<ListNetworksResponse, ApiError> {
    let filter = filter::compile(request.filters.as_ref())?;
    let page = Page::start(context, request.cursor.as_deref()).await?;

    let networks = page
        .remaining::<Network>()
        .filter(|network| filter.matches(*network, &[network.name()]))
        .cloned();
    let (networks, info) = page.fill(networks);
    Ok(ListNetworksResponse { networks, page: info })
}

pub async fn get(
    context: &ControlContext,
    request: GetNetworkRequest,
) -> Result<GetNetworkResponse, ApiError> {
    let view = context.view().await?;
    Ok(GetNetworkResponse { network: Some(view.resolve::<Network>(&request.network)?.clone()) })
}

/// Removes a network. The name is released immediately, but deletion is deferred until the last
/// task that uses the network has stopped.
pub async fn remove(
    context: &ControlContext,
    request: RemoveNetworkRequest,
) -> Result<RemoveNetworkResponse, ApiError> {
    let reference = request.network;
    if name::is_predefined_network(&reference) {
        let message = format!("{reference} is a pre-defined network and cannot be removed");
        return Err(ApiError::Conflict(message));
    }
    context.write_idempotent(|tx| remove_one(tx, &reference)).await?;
    Ok(RemoveNetworkResponse {})
}

/// Removes a network within a transaction, unless it is in use.
pub fn remove_one(tx: &mut Transaction, reference: &str) -> Result<(), ApiError> {
    let network = tx.view().resolve::<Network>(reference)?.clone();
    check_not_in_use(tx.view(), &network)?;

    // Only one ingress network may exist, so a deferred deletion would block its replacement.
    if network.is_ingress() {
        Ok(tx.remove::<Network>(network.id())?)
    } else {
        Ok(tx.update(Network { pending_delete: true, ..network })?)
    }
}

fn check_not_in_use(view: &View, network: &Network) -> Result<(), ApiError> {
    if network.is_ingress() {
        let dependent = view.all::<Service>().find(|service| {
            service.is_proxied() || service.reserved_ports().any(PortConfig::is_ingress)
        });
        return match dependent {
            None => Ok(()),
            Some(service) => Err(ApiError::Conflict(format!(
                "ingress network cannot be removed because service {} depends on it",
                service.name()
            ))),
        };
    }

    let uses_network =
        |spec: &ServiceSpec| spec.networks().iter().any(|config| config.target == network.id);
    let service_names =
        in_use::service_names(view.services_using_network(network.id()), view, uses_network);
    if !service_names.is_empty() {
        return Err(ApiError::Conflict(format!(
            "network {} is in use by service {}",
            network.name(),
            service_names.join(", ")
        )));
    }

    if let Some((node, attachment)) = in_use::attached_containers(view, network.id()).next() {
        return Err(ApiError::Conflict(format!(
            "network {} is in use by container {} on node {}",
            network.name(),
            attachment.name,
            node.hostname()
        )));
    }

    if let Some(task) = in_use::connected_tasks(view, network.id()).next() {
        let name = network.name();
        let slot = task.slot_name();
        return Err(ApiError::Conflict(format!(
            "network {name} is in use by task {slot}: disconnect it with 'network disconnect \
             {name} {slot}'"
        )));
    }
    Ok(())
}

/// Label by which Docker clients recognize the networks that exist on every node.
const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// Applies defaults to a spec and validates it.
pub fn validate_spec(mut spec: NetworkSpec) -> Result<NetworkSpec, ApiError> {
    let name = spec.annotations.as_ref().map_or("", |a| &a.name).to_owned();
    name::validate_network(&name).map_err(|e| ApiError::Invalid(e.to_string()))?;
    if name::is_predefined_network(&name) {
        let message = format!("operation is not permitted on predefined {name} network");
        return Err(ApiError::Invalid(message));
    }
    if spec.annotations.as_ref().is_some_and(|a| a.labels.contains_key(PREDEFINED_LABEL)) {
        let message = format!("label {PREDEFINED_LABEL} is reserved for predefined networks");
        return Err(ApiError::Denied(message));
    }

    if spec.driver.is_empty() {
        Driver::Overlay.name().clone_into(&mut spec.driver);
    }
    let Some(driver) = Driver::parse(&spec.driver) else {
        let supported = Driver::ALL.map(Driver::name).join(", ");
        let driver = &spec.driver;
        let message = format!(
            "network {name}: driver {driver} is not supported; supported drivers: {supported}"
        );
        return Err(ApiError::Invalid(message));
    };

    if spec.ingress && spec.ipv6 {
        let message = format!("network {name}: IPv6 is not supported on the ingress network");
        return Err(ApiError::Unsupported(message));
    }
    if spec.ingress && spec.attachable {
        return Err(ApiError::Invalid("ingress network cannot be attachable".into()));
    }

    match driver {
        Driver::Overlay => check_overlay_options(&name, &spec)?,
        Driver::Bridge | Driver::Macvlan | Driver::Ipvlan => local::check(&name, &spec, driver)?,
    }
    ipam::check(&name, &spec)?;
    Ok(spec)
}

fn check_overlay_options(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    for (key, value) in &spec.driver_opts {
        match (key.as_str(), value.as_str()) {
            // As in Docker, an option without a value means true.
            ("encrypted", "false" | "true" | "") => {}
            ("encrypted", value) => {
                return Err(ApiError::Invalid(format!(
                    "network {name}: invalid option encrypted={value}: expected true (default) \
                     or false"
                )));
            }
            ("mtu" | DOCKER_MTU_OPTION, value) => check_mtu(name, spec, value)?,
            // As in Docker, other options are stored and have no effect.
            _ => {}
        }
    }
    Ok(())
}

/// Returns a warning for each option that the overlay driver does not interpret.
fn ignored_option_warnings(network: &Network) -> Vec<String> {
    let Some(spec) = &network.spec else { return Vec::new() };
    if network.driver() != Driver::Overlay {
        return Vec::new();
    }

    spec.driver_opts
        .keys()
        .filter(|key| !matches!(key.as_str(), "encrypted" | "mtu" | DOCKER_MTU_OPTION))
        .map(|key| format!("driver option {key} has no effect"))
        .collect()
}

/// Validates the MTU, which must leave space in a packet for the encapsulation headers.
fn check_mtu(name: &str, spec: &NetworkSpec, value: &str) -> Result<(), ApiError> {
    let min = if spec.ipv6 { MIN_IPV6_MTU } else { MIN_IPV4_MTU };
    let (_, overhead) = spec.encapsulation();
    let max = MAX_PACKET_SIZE - overhead;

    match value.parse::<u32>() {
        Ok(mtu) if (min..=max).contains(&mtu) => Ok(()),
        _ => Err(ApiError::Invalid(format!(
            "network {name}: mtu {value} is out of range, expected {min} to {max}"
        ))),
    }
}

/// Returns the MTU in the driver options of a validated spec.
pub fn configured_mtu(spec: &NetworkSpec) -> Option<u32> {
    spec.driver_opts.get("mtu").or_else(|| spec.driver_opts.get(DOCKER_MTU_OPTION))?.parse().ok()
}

/// Rejects an MTU that fits into the host network (the underlay) of no node. The check is skipped
/// if a node reports an MTU of 0, which means that it is unknown.
fn check_underlay_mtu(view: &View, new: &Network) -> Result<(), ApiError> {
    let spec = new.spec.clone().unwrap_or_default();
    let Some(mtu) = configured_mtu(&spec) else { return Ok(()) };

    let mut max_underlay = 0;
    for node in view.all::<Node>() {
        let underlay_mtu =
            node.description.as_ref().map_or(0, |description| description.data_path_mtu);
        if underlay_mtu == 0 {
            return Ok(());
        }
        max_underlay = max_underlay.max(underlay_mtu);
    }

    let (encapsulation, overhead) = spec.encapsulation();
    let max_mtu = max_underlay.saturating_sub(overhead);
    if mtu <= max_mtu {
        Ok(())
    } else {
        Err(ApiError::Invalid(format!(
            "network {}: mtu {mtu} is out of range: the largest underlay MTU is {max_underlay} \
             bytes and {encapsulation} adds {overhead}, so the maximum is {max_mtu}",
            new.name()
        )))
    }
}

/// Checks a new network against the cluster: its name, the single ingress network, the MTUs of the
/// nodes, and the subnets of the ingress network.
fn check_conflicts(view: &View, new: &Network) -> Result<(), ApiError> {
    if view.by_name::<Network>(new.name()).is_some() {
        let message = format!("network with name {} already exists", new.name());
        return Err(ApiError::AlreadyExists(message));
    }

    if new.is_ingress()
        && let Some(other) = view.all::<Network>().find(|n| n.is_ingress())
    {
        let message = format!("ingress network ({}) is already present", other.id);
        return Err(ApiError::Conflict(message));
    }

    if new.driver() == Driver::Overlay {
        check_underlay_mtu(view, new)?;
    }
    ipam::check_ingress_overlap(view, new)
}
