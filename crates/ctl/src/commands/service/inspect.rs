//! `swarmctl service inspect`.

use std::collections::HashMap;

use anyhow::Result;
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::{
    CanaryStatus, ContainerSpec, LbPolicy, PublishMode, Resources, Service, TaskSpec, UpdateConfig,
    UpdateState,
};
use swarm_rpc::{GetCanaryRequest, ListNetworksRequest};

use swarm_docker_types::display::{capitalize, mode};
use swarm_docker_types::service::{run_state, update_state};
use swarm_docker_types::spec::{
    concurrency, dependency_condition, endpoint_mode, failure_action, lb_policy, update_order,
};
use swarm_docker_types::time::rfc3339;

use super::find;
use crate::client::{Client, call};
use crate::error::is_not_found;
use crate::view::inspect::PrettyFlags;

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
    /// Service names or IDs
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each service.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut services = Vec::new();
        let mut errors = Vec::new();
        for reference in &self.services {
            match find(client, reference).await {
                Ok(service) => services.push(service),
                Err(error) if is_not_found(&error) => {
                    errors.push(anyhow::anyhow!("no such service: {reference}"));
                }
                Err(error) => errors.push(error),
            }
        }

        let networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
        let networks = swarm_docker_types::attachment::Networks::new(&networks);

        let mut canaries = HashMap::new();
        for service in services.iter().filter(|service| service.canary.is_some()) {
            let request = GetCanaryRequest { service: service.id.clone() };
            if let Some(status) = call!(client, get_canary, request)?.status {
                canaries.insert(&service.id, status);
            }
        }

        self.pretty.print(
            &services,
            errors,
            |service| swarm_docker_types::service::service(service, &networks),
            |service| format_service(service, canaries.get(&service.id)),
        )
    }
}

/// Lines of `--pretty` output.
struct PrettyOutput(Vec<String>);

impl PrettyOutput {
    fn line(&mut self, label: &str, value: impl std::fmt::Display) {
        // Align the values in one column.
        self.0.push(format!("{:<16}{value}", format!("{label}:")));
    }

    fn line_if_set(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.line(label, value);
        }
    }
}

fn format_service(service: &Service, canary: Option<&CanaryStatus>) -> String {
    let spec = service.spec.clone().unwrap_or_default();
    let mut out = PrettyOutput(Vec::new());
    out.line("ID", &service.id);
    out.line("Name", service.spec_name());
    out.0.push("Labels:".into());
    for (key, value) in service.labels().into_iter().flatten() {
        out.0.push(format!(" {key}={value}"));
    }

    out.line("Service Mode", capitalize(&mode(service)));
    if let Some(swarm_api::service_spec::Mode::Replicated(replicated)) = &spec.mode {
        out.line(" Replicas", replicated.replicas);
    }

    write_job(&mut out, service);
    write_autoscale(&mut out, service);
    write_auto_update(&mut out, service);

    if let Some(status) = &service.update_status
        && status.state() != UpdateState::UpdateNone
    {
        out.0.push("UpdateStatus:".into());
        out.line(" State", update_state(status.state()));
        out.line_if_set(" Message", &status.message);
    }

    for (label, value) in canary.into_iter().flat_map(crate::view::canary::describe) {
        out.line(label, value);
    }

    for dependency in &spec.depends_on {
        let condition = if dependency.ordering_only {
            "startup order"
        } else {
            dependency_condition(dependency.condition())
        };
        let restart = if dependency.restart { ", restart" } else { "" };
        out.line("Depends On", format!("{} ({condition}{restart})", dependency.service));
    }

    let task = spec.task.clone().unwrap_or_default();
    write_placement(&mut out, &task);
    write_update_config(&mut out, "UpdateConfig", spec.update.as_ref());
    if let Some(config) = &spec.canary {
        out.0.push("CanaryConfig:".into());
        for (label, value) in config.describe() {
            out.0.push(format!(" {:<22}{value}", format!("{label}:")));
        }
    }
    write_update_config(&mut out, "RollbackConfig", spec.rollback.as_ref());
    write_container(&mut out, &task.container.clone().unwrap_or_default());

    let resources = task.resources.clone().unwrap_or_default();
    out.0.push("Resources:".into());
    write_resources(&mut out, "Reservations", resources.reservations.as_ref());
    write_resources(&mut out, "Limits", resources.limits.as_ref());
    for (label, value) in swarm_docker_types::display::runtime_settings(&task) {
        out.line(&format!(" {label}"), value);
    }
    for address in task.networks.iter().flat_map(|network| network.static_addresses()) {
        out.line("Static Address", address);
    }

    write_endpoint(&mut out, service);
    write_routes(&mut out, service);
    write_network_policy(&mut out, service);
    out.0.join("\n") + "\n"
}

fn write_network_policy(out: &mut PrettyOutput, service: &Service) {
    let Some(spec) = &service.spec else { return };
    for (label, rules) in [("Ingress", spec.ingress_rules()), ("Egress", spec.egress_rules())] {
        match rules {
            None => {}
            Some([]) => out.line(&format!("Allow {label}"), "none"),
            Some(rules) => {
                out.0.push(format!("Allow {label}:"));
                out.0.extend(rules.iter().map(|rule| format!(" {rule}")));
            }
        }
    }
}

fn write_routes(out: &mut PrettyOutput, service: &Service) {
    let routes = swarm_api::ingress::route::effective_routes(service);
    if !routes.is_empty() {
        out.0.push("Routes:".into());
    }
    for route in routes {
        out.0.push(format!(" {route}"));
        out.line_if_set("  Middleware", &route.middleware_names().join(", "));
        out.line_if_set("  Disabled", route.disabled_reason().unwrap_or_default());
    }

    for warning in service.label_routes.iter().flat_map(|labels| &labels.warnings) {
        out.line("Label Warning", warning);
    }
}

fn write_auto_update(out: &mut PrettyOutput, service: &Service) {
    let Some(policy) = service.auto_update() else { return };
    out.line("Auto-update", policy.describe());

    let status = swarm_docker_types::service::auto_update_status(service);
    out.line_if_set(" Declared", &status.declared_image);
    out.line_if_set(" Updated", &status.updated_at);
    out.line_if_set(" Rolled back", &status.rolled_back_image);
    out.line_if_set(" Error", &status.error);
}

fn write_autoscale(out: &mut PrettyOutput, service: &Service) {
    if let Some(rule) = service.spec.as_ref().and_then(|spec| spec.autoscale) {
        out.line("Autoscale", rule);
    }

    for event in service.scale_events.iter().rev() {
        let timestamp = rfc3339(event.timestamp.as_ref());
        out.0.push(format!(" {} -> {} at {timestamp}: {}", event.from, event.to, event.reason));
    }
}

fn write_job(out: &mut PrettyOutput, service: &Service) {
    let spec = service.spec.clone().unwrap_or_default();
    if let Some(swarm_api::service_spec::Mode::ReplicatedJob(job)) = &spec.mode {
        out.line(" Concurrent", job.max_concurrent);
        out.line(" Completions", job.total_completions);
    }

    if let Some(schedule) = &spec.schedule {
        let zone = if schedule.timezone.is_empty() { "UTC" } else { &schedule.timezone };
        let policy = concurrency(schedule.concurrency());
        out.line("Schedule", format!("{} {zone} (concurrency: {policy})", schedule.cron));
        if let Some(limit) = schedule.time_limit() {
            out.line(" Time Limit", swarm_api::text::duration::format(limit));
        }
    }

    let Some(status) = &service.job_status else { return };
    out.line_if_set("Next Run", &rfc3339(status.next_run_at.as_ref()));
    if !status.runs.is_empty() {
        out.0.push("Runs:".into());
    }

    for run in status.runs.iter().rev() {
        let started_at = rfc3339(run.started_at.as_ref());
        let mut text = format!(" {}: {} since {started_at}", run.iteration, run_state(run.state()));
        if !run.message.is_empty() {
            text += &format!(": {}", run.message);
        }
        if run.skipped > 0 {
            text += &format!(" ({} runs skipped)", run.skipped);
        }
        out.0.push(text);
    }
}

fn write_placement(out: &mut PrettyOutput, task: &TaskSpec) {
    out.0.push("Placement:".into());
    let placement = task.placement.clone().unwrap_or_default();
    if !placement.constraints.is_empty() {
        out.line(" Constraints", placement.constraints.join(", "));
    }
    let spread: Vec<String> =
        placement.preferences.into_iter().map(|preference| preference.spread).collect();
    if !spread.is_empty() {
        out.line(" Preferences", spread.join(", "));
    }
    if placement.max_replicas > 0 {
        out.line(" Max Replicas Per Node", placement.max_replicas);
    }
}

fn write_update_config(out: &mut PrettyOutput, title: &str, config: Option<&UpdateConfig>) {
    let Some(config) = config else { return };

    out.0.push(format!("{title}:"));
    out.line(" Parallelism", config.parallelism);
    out.line(" Delay", format_duration(config.delay.as_ref()));
    out.line(" On failure", failure_action(config.failure_action()));
    if config.monitor.is_some() {
        out.line(" Monitoring Period", format!(" {}", format_duration(config.monitor.as_ref())));
    }
    out.line(" Max failure ratio", format!(" {}", config.max_failure_ratio));
    out.line(" Order", update_order(config.order()));
}

fn format_duration(duration: Option<&prost_types::Duration>) -> String {
    swarm_api::text::duration::format(duration.map(swarm_api::time::to_std).unwrap_or_default())
}

fn write_container(out: &mut PrettyOutput, container: &ContainerSpec) {
    out.0.push("ContainerSpec:".into());
    out.line(" Image", &container.image);
    out.line_if_set(" Command", &container.command.join(" "));
    out.line_if_set(" Args", &container.args.join(" "));
    out.line_if_set(" Env", &container.env.join(" "));
    out.line_if_set(" Dir", &container.dir);
    out.line_if_set(" User", &container.user);
    for hook in &container.post_start {
        out.line(" Post-start", hook.command.join(" "));
    }
    for hook in &container.pre_stop {
        out.line(" Pre-stop", hook.command.join(" "));
    }
    for check in &container.checks {
        out.line(" Check", format!("{}: {}", check.name, check.command.join(" ")));
    }

    if !container.mounts.is_empty() {
        out.0.push("Mounts:".into());
    }
    for mount in &container.mounts {
        let kind = mount.r#type().as_str();
        let is_read_only =
            mount.read_only || mount.r#type() == swarm_api::container::mount::Type::Image;
        let access = if is_read_only { " (read-only)" } else { "" };
        out.0.push(format!(" {} -> {} ({kind}){access}", mount.source, mount.target));
    }

    if !container.secrets.is_empty() {
        out.0.push("Secrets:".into());
    }
    for secret in &container.secrets {
        let target = secret.encoded_target().unwrap_or_default().name;
        out.0.push(format!(" Target: {target}  Source: {}", secret.secret_name));
    }

    if !container.configs.is_empty() {
        out.0.push("Configs:".into());
    }
    for config in &container.configs {
        let target = config.file.as_ref().map_or("", |file| &file.name);
        out.0.push(format!(" Target: {target}  Source: {}", config.config_name));
    }
}

fn write_resources(out: &mut PrettyOutput, title: &str, resources: Option<&Resources>) {
    let Some(resources) = resources else { return };
    out.0.push(format!(" {title}:"));
    if resources.nano_cpus > 0 {
        out.line("  CPU", resources.nano_cpus as f64 / 1e9);
    }
    if let Ok(bytes @ 1..) = u64::try_from(resources.memory_bytes) {
        out.line("  Memory", swarm_api::text::size::format_binary(bytes));
    }
    if resources.pids > 0 {
        out.line("  PIDs", resources.pids);
    }
}

fn write_endpoint(out: &mut PrettyOutput, service: &Service) {
    let endpoint = service.endpoint.clone().unwrap_or_default();
    let spec = service.spec.as_ref().and_then(|spec| spec.endpoint.clone()).unwrap_or_default();
    out.line("Endpoint Mode", endpoint_mode(spec.mode()));
    if spec.lb_policy() != LbPolicy::RoundRobin {
        out.line("LB Policy", lb_policy(spec.lb_policy()));
    }
    if let Some(idle) = &spec.idle_timeout {
        out.line("Idle Timeout", format!("{}s", idle.seconds));
    }

    // Host-mode ports appear only in the spec because nodes bind them directly.
    let host_ports = spec.ports.iter().filter(|port| port.mode() == PublishMode::Host);
    let allocated = endpoint.ports.iter().filter(|port| port.mode() == PublishMode::Ingress);
    let ports: Vec<_> = allocated.chain(host_ports).collect();

    if !ports.is_empty() {
        out.0.push("Ports:".into());
    }
    for port in ports {
        let protocol = swarm_api::network::port::protocol_name(port.protocol());
        let mode = swarm_api::network::port::mode_name(port);
        let address = if port.host_ip.is_empty() {
            String::new()
        } else {
            format!("{}:", swarm_api::network::port::format_host(&port.host_ip))
        };
        let proxy = if port.proxy { ", PROXY v2" } else { "" };
        let mapping = format!("{address}{} -> {}/{protocol}", port.published, port.target);
        out.0.push(format!(" {mapping} ({mode}{proxy})"));
        if !port.allow.is_empty() {
            out.line("  Allow", port.allow.join(", "));
        }
    }
}
