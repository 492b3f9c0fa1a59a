//! Networks: the cluster's networks with their services and addresses, and the local networks of
//! the nodes.

use axum::extract::{Form, Path, Query};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::name::is_predefined_network;
use swarm_api::network::driver::Driver;
use swarm_api::object::Stored;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::{IpamConfig, Network, NetworkSpec, Node, Service, Task};
use swarm_client::call;
use swarm_client::engine::Engine;
use swarm_docker_types::network::NetworkInspect;
use swarm_rpc::{
    CreateNetworkRequest, GetAddressUsageRequest, GetNetworkRequest, ListNetworksRequest,
    RemoveNetworkRequest,
};
use swarm_spec::permission;

use super::context::{ACTION_TIMEOUT, Context, Panel, READ_TIMEOUT, Target};
use super::control::{
    ConfirmButton, FormButton, action_url, annotations, checkbox, name_fields, optional_field,
};
use super::table::{
    ACTIONS, created, empty, found, labels, link, link_list, missing, node_link, properties,
    section, stack_link, table, text, used_by,
};
use crate::cluster::ClusterState;
use crate::permissions::Permissions;
use crate::server::error::HttpError;
use crate::server::fragment_response;

/// Returns the cluster's networks, sorted by name.
pub async fn fetch(context: &Context) -> Result<Vec<Network>, HttpError> {
    let mut networks =
        call!(context.client, list_networks, ListNetworksRequest::default())?.networks;
    networks.retain(|network| network.scope() == "swarm");
    networks.sort_by(|a, b| natural_cmp(a.name(), b.name()));
    Ok(networks)
}

/// Renders the cluster's networks.
pub async fn list(context: Context) -> Panel {
    let networks = fetch(&context).await?;
    let cluster = context.cluster();
    let permissions = &context.permissions;

    let rows = networks.iter().map(|network| row(&cluster, network, permissions));
    let headers = ["Network", "Stack", "Driver", "Subnets", "Used by", ACTIONS];
    Ok(fragment_response(html! {
        div.actions { @if permissions.may_operate() { (create_button(permissions)) } }
        @if !networks.is_empty() { (table(headers, rows)) }
        @if networks.iter().all(Network::is_ingress) {
            (empty("No networks yet. To create one:", "swarmctl network create backend"))
        }
    }))
}

fn row(cluster: &ClusterState, network: &Network, permissions: &Permissions) -> [Html; 6] {
    let services = services(cluster, network);
    let links: Vec<Html> = services.iter().map(|service| link("service", service.name())).collect();

    [
        link("network", network.name()),
        stack_link(network),
        html! { (network.driver().name()) " " span.muted { (features(network)) } },
        text(&subnets(network)),
        used_by(&links),
        remove_button(network, permissions, &services, None),
    ]
}

fn is_attached(service: &Service, network: &Network) -> bool {
    service.networks().iter().any(|attachment| attachment.target == network.id)
        || (network.is_ingress() && service.needs_ingress_network())
}

fn services<'a>(cluster: &'a ClusterState, network: &Network) -> Vec<&'a Service> {
    let mut services: Vec<&Service> =
        cluster.services.values().filter(|service| is_attached(service, network)).collect();
    services.sort_by(|a, b| natural_cmp(a.name(), b.name()));
    services
}

fn features(network: &Network) -> String {
    let Some(spec) = &network.spec else { return String::new() };
    let features = [
        (spec.ingress, "ingress"),
        (spec.is_encrypted(), "encrypted"),
        (spec.internal, "internal"),
        (spec.attachable, "attachable"),
    ];
    let enabled = features.into_iter().filter_map(|(is_set, name)| is_set.then_some(name));
    enabled.collect::<Vec<_>>().join(", ")
}

fn subnets(network: &Network) -> String {
    let all = [&network.subnet].into_iter().chain(&network.extra_subnets).chain([&network.subnet6]);
    all.filter(|subnet| !subnet.is_empty()).cloned().collect::<Vec<_>>().join(", ")
}

/// Renders the button if the user may remove the network and no service uses it. Published ports
/// depend on the ingress network.
fn remove_button(
    network: &Network,
    permissions: &Permissions,
    services: &[&Service],
    next: Option<&str>,
) -> Html {
    let Some(spec) = &network.spec else { return html! {} };
    let is_allowed = permissions.may_change_object(spec.annotations.as_ref())
        && (permissions.is_admin() || permission::restricted_network_setting(spec).is_none());
    if !is_allowed || spec.ingress || !services.is_empty() {
        return html! {};
    }

    let object = format!("network {}", network.name());
    let url = action_url(["networks", "remove"], &network.id, "");
    let button = ConfirmButton::remove(&object, url, "The network will be deleted on all nodes.");
    ConfirmButton { next, ..button }.render()
}

fn create_button(permissions: &Permissions) -> Html {
    let title = "Create an overlay network";
    let url = "/networks/create".to_owned();
    FormButton { verb: "Create network", title, url, class: "primary" }.render(&html! {
        (name_fields(permissions))
        (optional_field("Subnet", "subnet", "Optional, such as 10.20.0.0/24."))
        (checkbox("Allow standalone containers to attach", "attachable"))
        (checkbox("Block access to external networks", "internal"))
        (checkbox("Enable IPv6", "ipv6"))
    })
}

/// Renders a network with its services and the addresses of their tasks.
pub async fn details(context: Context, Path(name): Path<String>) -> Panel {
    let request = GetNetworkRequest { network: name.clone() };
    let response = found(call!(context.client, get_network, request))?;
    let Some(network) = response.and_then(|response| response.network) else {
        return Ok(fragment_response(missing("network", &name)));
    };

    let request =
        GetAddressUsageRequest { networks: vec![network.id.clone()], ..Default::default() };
    let usage = call!(context.client, get_address_usage, request).ok();
    let usage = usage.and_then(|mut usage| usage.networks.pop()).filter(|usage| usage.size > 0);
    let addresses = usage.map(|usage| format!("{} of {}", usage.free, usage.size));

    let cluster = context.cluster();
    let services = services(&cluster, &network);
    let command = format!("swarmctl service update --network-add {} SERVICE", network.name());
    Ok(fragment_response(html! {
        (properties([
            ("Driver", text(network.driver().name())),
            ("Options", text(&features(&network))),
            ("Subnets", text(&subnets(&network))),
            ("Gateway", text(&network.gateway)),
            ("Free addresses", text(&addresses.unwrap_or_default())),
            ("Stack", stack_link(&network)),
            ("Created", created(&network)),
            ("ID", text(&network.id)),
        ]))
        div.actions {
            (remove_button(&network, &context.permissions, &services, Some("/networks")))
        }
        @if !services.is_empty() {
            (section("Services", &service_table(&cluster, &network, &services)))
        } @else if !network.is_ingress() {
            (empty("No service uses this network. To attach one:", &command))
        }
        (labels(network.labels()))
    }))
}

fn service_table(cluster: &ClusterState, network: &Network, services: &[&Service]) -> Html {
    let tasks = cluster.tasks_by_service();
    let rows = services.iter().map(|service| {
        let tasks = tasks.get(service.id.as_str()).map_or(&[][..], Vec::as_slice);
        service_row(network, service, tasks)
    });
    table(["Service", "Aliases", "Virtual IP", "Task addresses"], rows)
}

fn service_row(network: &Network, service: &Service, tasks: &[&Task]) -> [Html; 4] {
    let attachments =
        service.networks().iter().filter(|attachment| attachment.target == network.id);
    let aliases: Vec<String> =
        attachments.flat_map(|attachment| attachment.aliases.clone()).collect();

    let mut virtual_ips = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
    let virtual_ip = virtual_ips.find(|ip| ip.network_id == network.id);

    let mut addresses = Vec::new();
    for task in tasks.iter().filter(|task| task.should_run() && !task.is_terminal()) {
        if let Some(attachment) =
            task.networks.iter().find(|attachment| attachment.network_id == network.id)
        {
            addresses.push(html! { a href={ "/task/" (task.id) } { (attachment.address) } });
        }
    }

    [
        link("service", service.name()),
        text(&aliases.join(", ")),
        text(virtual_ip.map_or("", |ip| &ip.address)),
        link_list(&addresses),
    ]
}

/// Renders the networks that exist on one node only, except for the predefined ones.
pub async fn list_local(context: Context) -> Panel {
    let request = |engine: Engine| async move {
        let mut networks = engine.list_networks("").await?;
        networks
            .retain(|network| network.scope == "local" && !is_predefined_network(&network.name));
        Ok(networks)
    };
    let results = context.query_nodes("", READ_TIMEOUT, request).await?;

    let mut rows = Vec::new();
    for (node, networks) in &results.responses {
        rows.extend(networks.iter().map(|network| local_row(node, network, &context.permissions)));
    }

    let content = html! {
        (results.failure_notice())
        @if rows.is_empty() { p.muted { "The nodes have only bridge, host and none." } }
        @else { (table(["Network", "Node", "Driver", "Subnets", ACTIONS], rows)) }
    };
    Ok(fragment_response(section("Local networks", &content)))
}

fn local_row(node: &Node, network: &NetworkInspect, permissions: &Permissions) -> [Html; 5] {
    let subnets = network.ipam.config.iter().flatten().map(|config| config.subnet.as_str());
    let object = format!("network {} on {}", network.name, node.hostname());
    let url = action_url(["networks", "remove"], &network.id, &node.id);
    let remove = ConfirmButton::remove(&object, url, "The network will be deleted.");
    [
        text(&network.name),
        node_link(node),
        text(&network.driver),
        text(&subnets.collect::<Vec<_>>().join(", ")),
        html! { @if permissions.is_admin() { (remove.render()) } },
    ]
}

/// Form data of a new overlay network.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct CreateForm {
    name: String,
    stack: String,
    subnet: String,
    attachable: bool,
    internal: bool,
    ipv6: bool,
}

/// Creates an overlay network.
pub async fn create(context: Context, Form(form): Form<CreateForm>) -> Result<String, HttpError> {
    let CreateForm { name, stack, subnet, attachable, internal, ipv6 } = form;
    let subnet = Some(subnet.trim().to_owned()).filter(|subnet| !subnet.is_empty());
    let spec = NetworkSpec {
        annotations: Some(annotations(&name, &stack)),
        driver: Driver::Overlay.name().to_owned(),
        ipam: Vec::from_iter(subnet.map(|subnet| IpamConfig { subnet, ..IpamConfig::default() })),
        attachable,
        internal,
        ipv6,
        ..NetworkSpec::default()
    };

    let response =
        call!(context.client, create_network, CreateNetworkRequest { spec: Some(spec) })?;
    Ok([vec![format!("Created network {name}")], response.warnings].concat().join("\n"))
}

/// Removes a cluster network, or a local network if a node is specified.
pub async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let name = target.name.as_str();
    if target.node.is_empty() {
        call!(context.client, remove_network, RemoveNetworkRequest { network: name.to_owned() })?;
    } else {
        let request = |engine: Engine| async move { engine.remove_network(name).await };
        context.query_node(&target.node, ACTION_TIMEOUT, request).await?;
    }
    Ok("Removed the network".to_owned())
}
