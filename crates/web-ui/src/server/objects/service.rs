//! Summary of a service's spec: its resources, the objects that it uses, and its hooks.

use axum::extract::Path;
use maud::{Html, html};
use swarm_api::container::mount::Type;
use swarm_api::text::size;
use swarm_api::{
    ContainerSpec, GpuRequest, Hook, Mount, NetworkAttachmentConfig, Resources, ServiceSpec,
};
use swarm_client::call;
use swarm_rpc::GetServiceRequest;

use super::context::{Context, Panel};
use super::table::{found, link, properties, section, table, text};
use crate::cluster::ClusterState;
use crate::server::fragment_response;

const NANO_CPUS_PER_CPU: f64 = 1e9;

/// Renders the summary. The spec is requested as the user, so the managers redact it for the user's
/// role.
pub async fn summary(context: Context, Path(service): Path<String>) -> Panel {
    let response = found(call!(context.client, get_service, GetServiceRequest { service }))?;
    let spec = response.and_then(|response| response.service?.spec).unwrap_or_default();
    Ok(fragment_response(render(&context.cluster(), &spec)))
}

fn render(cluster: &ClusterState, spec: &ServiceSpec) -> Html {
    let Some(container) = spec.container() else { return html! {} };

    let resources = spec.task.as_ref().and_then(|task| task.resources.clone()).unwrap_or_default();
    let cgroup = container.cgroup.clone().unwrap_or_default();
    let gpus = container.host_access.iter().flat_map(|access| &access.gpus);
    let limits = describe_resources(resources.limits.as_ref());
    let uses = uses(cluster, spec, container);
    let hooks = hook_rows(container);

    let content = html! {
        (properties([
            ("Limits", text(if limits.is_empty() { "none" } else { &limits })),
            ("Reservations", text(&describe_resources(resources.reservations.as_ref()))),
            ("CPU set", text(&cgroup.cpuset_cpus)),
            ("CPU shares", html! { @if cgroup.cpu_shares > 0 { (cgroup.cpu_shares) } }),
            ("I/O weight", html! { @if cgroup.blkio_weight > 0 { (cgroup.blkio_weight) } }),
            ("GPUs", text(&gpus.map(describe_gpus).collect::<Vec<_>>().join("; "))),
        ]))
        @if !uses.is_empty() { (table(["Uses", "Type", "Details"], uses)) }
        @if !hooks.is_empty() { (table(["Hook", "Command", "User"], hooks)) }
    };
    section("Configuration", &content)
}

fn describe_resources(resources: Option<&Resources>) -> String {
    let Some(Resources { nano_cpus, memory_bytes, pids, .. }) = resources else {
        return String::new();
    };

    let mut parts = Vec::new();
    if *nano_cpus > 0 {
        parts.push(format!("{} CPUs", *nano_cpus as f64 / NANO_CPUS_PER_CPU));
    }
    if *memory_bytes > 0 {
        parts.push(size::format_binary(memory_bytes.unsigned_abs()));
    }
    if *pids > 0 {
        parts.push(format!("{pids} processes"));
    }
    parts.join(", ")
}

fn describe_gpus(request: &GpuRequest) -> String {
    let selection = match request.count {
        _ if !request.device_ids.is_empty() => request.device_ids.join(", "),
        0 => "all".to_owned(),
        count => count.to_string(),
    };
    format!("{} {selection}", request.driver).trim().to_owned()
}

/// Returns a row for each network, mount, secret, config and dependency.
fn uses(cluster: &ClusterState, spec: &ServiceSpec, container: &ContainerSpec) -> Vec<[Html; 3]> {
    let mut rows: Vec<_> =
        spec.networks().iter().map(|attachment| network_row(cluster, attachment)).collect();
    rows.extend(container.mounts.iter().map(mount_row));

    for secret in &container.secrets {
        let target = match (&secret.env, &secret.file) {
            (Some(env), _) => html! { "variable " code { (env.name) } },
            (None, file) => html! { @if let Some(file) = file { "file " (file.name) } },
        };
        rows.push([link("secret", &secret.secret_name), text("secret"), target]);
    }

    for config in &container.configs {
        let target = html! { @if let Some(file) = &config.file { "file " (file.name) } };
        rows.push([link("config", &config.config_name), text("config"), target]);
    }

    for dependency in &spec.depends_on {
        let details = if dependency.restart { "restarts this service when updated" } else { "" };
        rows.push([link("service", &dependency.service), text("dependency"), text(details)]);
    }

    rows
}

fn network_row(cluster: &ClusterState, attachment: &NetworkAttachmentConfig) -> [Html; 3] {
    let NetworkAttachmentConfig { target, ipv4_address, ipv6_address, .. } = attachment;
    let name = match cluster.networks.get(target) {
        Some(network) => link("network", network.spec_name()),
        None => text(target),
    };
    [name, text("network"), text(format!("{ipv4_address} {ipv6_address}").trim())]
}

fn mount_row(mount: &Mount) -> [Html; 3] {
    let kind = mount.r#type();
    // A template is expanded for each task, so it names no single volume.
    let is_volume = kind == Type::Volume && swarm_api::name::validate_volume(&mount.source).is_ok();
    let subpath = if kind == Type::Image { &mount.image_subpath } else { &mount.volume_subpath };

    [
        match mount.source.as_str() {
            "" => text(&mount.target),
            name if is_volume => link("volume", name),
            source => text(source),
        },
        html! { (kind.as_str_name().to_lowercase()) " mount" },
        html! {
            @if !subpath.is_empty() { (subpath) " " }
            "at " (mount.target) @if mount.read_only { ", read-only" }
        },
    ]
}

fn hook_rows(container: &ContainerSpec) -> Vec<[Html; 3]> {
    let post_start = container.post_start.iter().map(|hook| hook_row("after start", hook));
    let pre_stop = container.pre_stop.iter().map(|hook| hook_row("before stop", hook));
    post_start.chain(pre_stop).collect()
}

fn hook_row(stage: &str, hook: &Hook) -> [Html; 3] {
    let user = html! { (hook.user) @if hook.privileged { " " span.warning { "privileged" } } };
    [text(stage), html! { code { (hook.command.join(" ")) } }, user]
}
