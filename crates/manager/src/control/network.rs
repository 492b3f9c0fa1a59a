//! Networks. A pass allocates VNI, subnet and gateway; a subnet that the user names is checked here.

mod ipam;
mod local;

use std::collections::BTreeSet;

use swarm_api::level::PENDING_DELETE;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::View;

use super::context::ControlContext;
use super::{filter, users};
use crate::error::ApiError;
use crate::level::is_kept;
use crate::reconcile;

pub use ipam::overlapping;

/// Docker's name of the option for the MTU.
const DOCKERS_MTU: &str = "com.docker.network.driver.mtu";
/// The largest packet of IPv4. It must hold the container's packet and all headers around it.
const LARGEST_PACKET: u32 = 65_535;

pub async fn create(
    context: &ControlContext,
    request: CreateNetworkRequest,
) -> Result<CreateNetworkResponse, ApiError> {
    let spec = request.spec.ok_or_else(|| ApiError::Invalid("a network needs a spec".into()))?;
    let spec = checked(spec)?;
    let id = context.new_id(0);
    let network = Network { id: id.clone(), spec: Some(spec), ..Network::default() };
    context
        .write_once(|tx| {
            refuse_conflicts(tx.view(), &network)?;
            Ok(tx.create(network.clone())?)
        })
        .await?;
    let network: Network = context.written(&id)?;
    let warnings = ipam::warnings(&context.store.view(), &network);
    Ok(CreateNetworkResponse { network: Some(network), warnings })
}

/// Changes labels and enlarges subnets. Nothing else may change, as running tasks were started with it.
pub async fn update(
    context: &ControlContext,
    request: UpdateNetworkRequest,
) -> Result<UpdateNetworkResponse, ApiError> {
    let missing = || {
        let id = &request.network_id;
        ApiError::Invalid(format!("the update of network {id} carries no spec"))
    };
    let wanted = checked(request.spec.clone().ok_or_else(missing)?)?;
    let network: Network = context
        .change(&request.network_id, |tx| {
            let mut network = tx.view().resolve::<Network>(&request.network_id)?.clone();
            let id = network.id.clone();
            let spec = network.spec.clone().unwrap_or_default();
            let without = |spec: &NetworkSpec| {
                let annotations = spec.annotations.clone().unwrap_or_default();
                let annotations = Annotations { labels: Default::default(), ..annotations };
                NetworkSpec { annotations: Some(annotations), ipam: vec![], ..spec.clone() }
            };
            if without(&spec) != without(&wanted) {
                let name = network.name();
                return Err(ApiError::Invalid(format!(
                    "network {name}: only updates to labels, and subnets that grow, are allowed"
                )));
            }
            ipam::refuse_shrinking(&network, &wanted)?;
            network.spec = Some(wanted.clone());
            ipam::refuse_overlaps(tx.view(), &network)?;
            ipam::refuse_shared_overlaps(tx.view(), &network)?;
            context.expect_version(tx.view(), &mut network, request.version);
            tx.update(network)?;
            Ok(id)
        })
        .await?;
    let warnings = ipam::warnings(&context.store.view(), &network);
    Ok(UpdateNetworkResponse { network: Some(network), warnings })
}

/// Who has how many addresses.
pub async fn usage(
    context: &ControlContext,
    request: GetAddressUsageRequest,
) -> Result<GetAddressUsageResponse, ApiError> {
    let view = context.view().await?;
    let service = match request.service.as_str() {
        "" => None,
        service => Some(view.resolve::<Service>(service)?),
    };
    let mut wanted = BTreeSet::new();
    for network in &request.networks {
        wanted.insert(view.resolve::<Network>(network)?.id.clone());
    }
    let mut usage = reconcile::usage(&view, service.map(|s| (s, request.replicas)));
    usage.networks.retain(|n| wanted.is_empty() || wanted.contains(&n.network_id));
    Ok(usage)
}

pub async fn list(
    context: &ControlContext,
    request: ListNetworksRequest,
) -> Result<ListNetworksResponse, ApiError> {
    let wanted = filter::Filter::new(request.filters.as_ref())?;
    let view = context.view().await?;
    let shown = |n: &&Network| wanted.passes(*n, &[n.name()]);
    Ok(ListNetworksResponse { networks: view.all::<Network>().filter(shown).cloned().collect() })
}

pub async fn get(
    context: &ControlContext,
    request: GetNetworkRequest,
) -> Result<GetNetworkResponse, ApiError> {
    let view = context.view().await?;
    Ok(GetNetworkResponse { network: Some(view.resolve::<Network>(&request.network)?.clone()) })
}

/// Removes a network. Its name is free at once, but tasks that have yet to stop still use the network: a pass deletes it
/// after the last one.
pub async fn remove(
    context: &ControlContext,
    request: RemoveNetworkRequest,
) -> Result<RemoveNetworkResponse, ApiError> {
    let reference = request.network;
    if name::is_node_network(&reference) {
        let text = format!("{reference} is a pre-defined network and cannot be removed");
        return Err(ApiError::Conflict(text));
    }
    context
        .write_once(|tx| {
            let network = tx.view().resolve::<Network>(&reference)?.clone();
            refuse_use(tx.view(), &network)?;
            // There can be only one ingress network, so it is deleted at once to make room for the next. Managers of an
            // older release do not know removed networks, and would refuse a new one of the same name.
            if network.is_ingress() || !is_kept(tx.view(), &PENDING_DELETE) {
                Ok(tx.remove::<Network>(&network.id)?)
            } else {
                Ok(tx.update(Network { pending_delete: true, ..network })?)
            }
        })
        .await?;
    Ok(RemoveNetworkResponse {})
}

fn refuse_use(view: &View, network: &Network) -> Result<(), ApiError> {
    if network.is_ingress() {
        let user = view.all::<Service>().find(|s| s.held_ports().any(PortConfig::is_ingress));
        return match user {
            None => Ok(()),
            Some(service) => Err(ApiError::Conflict(format!(
                "ingress network cannot be removed because service {} depends on it",
                service.name()
            ))),
        };
    }
    let held = |spec: &ServiceSpec| spec.networks().iter().any(|n| n.target == network.id);
    let users = users::services(view.services_using_network(&network.id), view, held);
    if !users.is_empty() {
        return Err(ApiError::Conflict(format!(
            "network {} is in use by the following service(s): {}",
            network.name(),
            users.join(", ")
        )));
    }
    if let Some((node, guest)) = users::guests(view, &network.id).next() {
        return Err(ApiError::Conflict(format!(
            "network {} is in use by container {} on node {}",
            network.name(),
            guest.name,
            node.hostname()
        )));
    }
    let Some(task) = users::connected_tasks(view, &network.id).next() else { return Ok(()) };
    let (name, slot) = (network.name(), task.slot_name());
    Err(ApiError::Conflict(format!(
        "network {name} is in use by task {slot}: take it out with 'swarmctl network disconnect \
         {name} {slot}'"
    )))
}

/// Fills in the defaults of a spec and validates it.
fn checked(mut spec: NetworkSpec) -> Result<NetworkSpec, ApiError> {
    let name = spec.annotations.as_ref().map_or("", |a| &a.name).to_owned();
    name::network(&name).map_err(|e| ApiError::Invalid(e.to_string()))?;
    if name::is_node_network(&name) {
        let text = format!("operation is not permitted on predefined {name} network");
        return Err(ApiError::Invalid(text));
    }
    if spec.driver.is_empty() {
        Driver::Overlay.name().clone_into(&mut spec.driver);
    }
    let Some(driver) = Driver::parse(&spec.driver) else {
        let known = Driver::ALL.map(Driver::name).join(", ");
        let driver = &spec.driver;
        let text =
            format!("network {name}: driver {driver} is not supported (known here: {known})");
        return Err(ApiError::Invalid(text));
    };
    if spec.ingress && spec.ipv6 {
        let text = format!("network {name}: IPv6 of the ingress network is not built yet");
        return Err(ApiError::NotBuilt(text));
    }
    if spec.ingress && spec.attachable {
        return Err(ApiError::Invalid("ingress network cannot be attachable".into()));
    }
    match driver {
        Driver::Overlay => check_options(&name, &spec)?,
        Driver::Bridge | Driver::Macvlan => local::check(&name, &spec, driver)?,
    }
    ipam::check(&name, &spec)?;
    Ok(spec)
}

fn check_options(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    for (key, value) in &spec.driver_opts {
        match (key.as_str(), value.as_str()) {
            // An option without a value means yes, as with Docker.
            ("encrypted", "false" | "true" | "") => {}
            ("encrypted", value) => {
                return Err(ApiError::Invalid(format!(
                    "network {name}: encrypted={value} is neither true, which is the default, nor \
                     false"
                )));
            }
            ("mtu" | DOCKERS_MTU, value) => check_mtu(name, spec, value)?,
            _ => {
                return Err(ApiError::Invalid(format!(
                    "network {name}: driver option {key}={value} is not supported"
                )));
            }
        }
    }
    Ok(())
}

/// Every IP host must accept packets of 576 bytes, and of 1,280 bytes with IPv6.
fn check_mtu(name: &str, spec: &NetworkSpec, value: &str) -> Result<(), ApiError> {
    let least = if spec.ipv6 { 1280 } else { 576 };
    let largest = LARGEST_PACKET - spec.wrapping().1;
    match value.parse::<u32>() {
        Ok(mtu) if (least..=largest).contains(&mtu) => Ok(()),
        _ => Err(ApiError::Invalid(format!(
            "network {name}: mtu {value} is out of range, want {least} to {largest}"
        ))),
    }
}

/// Refuses an MTU that is too large for the underlay of every node.
fn refuse_unfit(view: &View, new: &Network) -> Result<(), ApiError> {
    let spec = new.spec.clone().unwrap_or_default();
    let asked = spec.driver_opts.get("mtu").or_else(|| spec.driver_opts.get(DOCKERS_MTU));
    let Some(asked) = asked.and_then(|text| text.parse::<u32>().ok()) else { return Ok(()) };
    let (wrapping, overhead) = spec.wrapping();
    let told = view.all::<Node>().map(|n| n.description.as_ref().map_or(0, |d| d.data_path_mtu));
    let told: Vec<u32> = told.collect();
    let widest = told.iter().max().copied().unwrap_or_default();
    let most = widest.saturating_sub(overhead);
    if told.contains(&0) || asked <= most {
        Ok(())
    } else {
        Err(ApiError::Invalid(format!(
            "network {}: mtu {asked} is out of range: no node's underlay carries more than \
             {widest} bytes, of which {wrapping} takes {overhead}, so {most} is the most",
            new.name()
        )))
    }
}

fn refuse_conflicts(view: &View, new: &Network) -> Result<(), ApiError> {
    if view.by_name::<Network>(new.name()).is_some() {
        let text = format!("network with name {} already exists", new.name());
        return Err(ApiError::Taken(text));
    }
    if new.is_ingress()
        && let Some(other) = view.all::<Network>().find(|n| n.is_ingress())
    {
        let text = format!("ingress network ({}) is already present", other.id);
        return Err(ApiError::Conflict(text));
    }
    if new.driver() == Driver::Overlay {
        refuse_unfit(view, new)?;
    }
    ipam::refuse_overlaps(view, new)
}
