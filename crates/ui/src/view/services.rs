//! All services, by their stacks.

use std::collections::BTreeSet;

use maud::{Markup, html};
use swarm_api::StackQuotaStatus;
use swarm_api::quota::Resource;
use swarm_api::service_spec::Mode;
use swarm_docker_json::words::{mode, ports, without_digest};

use super::Sheet;
use super::words::{block, count, time};
use crate::cluster::Cluster;
use crate::cluster::look::is_on_map;
use crate::cluster::standing::Standing;

/// More tasks of a service than these are told by their number alone.
const BLOCKS: usize = 24;

pub fn sheet(cluster: &Cluster) -> Sheet {
    let groups = cluster.tasks_by_service();
    let mut sheet = Sheet::of("services");
    let stacks = cluster.stacks();
    if stacks.is_empty() {
        let hint = "swarmctl service create --name web --publish 80:80 nginx";
        let text = "No service runs here yet. Deploy a stack, or make one:";
        sheet.add("none", html! { div.empty #none { p { (text) } pre { (hint) } } });
    }
    for (name, services) in stacks {
        let id = format!("s-{name}");
        let rows = services.iter().map(|service| {
            let tasks = groups.get(service.id.as_str()).map_or(&[][..], Vec::as_slice);
            row(cluster, &Standing::new(cluster, service, tasks))
        });
        let rows: Vec<Markup> = rows.collect();
        let table = html! {
            section.stack #(id) {
                h2 {
                    @if name.is_empty() { "No stack" } @else { (name) }
                    " " small { (count(services.len(), "service")) }
                    @if let Some(quota) = cluster.quotas.get(name) {
                        " " small { (quota_usage(quota)) }
                    }
                }
                table {
                    thead { tr {
                        th { "Service" } th.num { "Runs" } th { "Tasks" }
                        th { "Image" } th { "Ports" } th { "Changed" }
                    } }
                    tbody { @for row in &rows { (row) } }
                }
            }
        };
        sheet.add_list(id, table, &rows);
    }
    sheet
}

/// Formats the usage and limit of each resource.
fn quota_usage(quota: &StackQuotaStatus) -> String {
    let usage = Resource::ALL
        .map(|r| format!("{} {}/{}", r.name(), r.format(quota.usage(r)), r.format(quota.limit(r))));
    format!("(quota: {})", usage.join(", "))
}

fn row(cluster: &Cluster, standing: &Standing<'_>) -> Markup {
    let service = standing.service;
    let (name, stack) = (service.spec_name(), crate::cluster::stack_of(service));
    let short = name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(name);
    let image = service.spec.as_ref().and_then(|spec| spec.container()).map_or("", |c| &c.image);
    let updated = service.meta.as_ref().and_then(|meta| meta.updated_at);
    html! {
        tr #{ "r-" (service.id) } data-s=(name) {
            th scope="row" { a href={ "/service/" (name) } { (short) } }
            td.num { (runs(standing)) }
            td.run { (tasks(cluster, standing)) (notes(standing)) }
            td.image { (without_digest(image)) }
            td.ports { (ports(service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports))) }
            td.when { (time(updated.as_ref())) }
        }
    }
}

/// `3 of 3`, and what a job has done.
pub fn runs(standing: &Standing<'_>) -> Markup {
    let counts = &standing.counts;
    html! {
        @if standing.service.is_job() {
            (counts.completed) "/" (counts.to_complete) " done"
        } @else {
            span.bad[!standing.is_whole()] { (counts.running) "/" (counts.desired) }
        }
    }
}

fn tasks(cluster: &Cluster, standing: &Standing<'_>) -> Markup {
    let mut shown: Vec<_> = standing.tasks.iter().filter(|task| is_on_map(task)).collect();
    shown.sort_by_key(|task| (task.slot, &task.node_id));
    let is_many = shown.len() > BLOCKS;
    html! {
        @if !is_many && !shown.is_empty() {
            span.squares { @for task in shown { (block(cluster, task, "", html! {})) } }
        }
    }
}

/// What is to say of a service that is not at rest.
pub fn notes(standing: &Standing<'_>) -> Markup {
    let is_idle = standing.service.mode() == Mode::Replicated(Default::default());
    html! {
        @if let Some(update) = standing.update() { " " span.odd { (update) } }
        @if is_idle { " " span.soft { "scaled to 0" } }
        @for trouble in standing.troubles() {
            " " span.why { (trouble.why) }
            @if let Some(at) = trouble.again_at { span.soft { ", again " (time(Some(&at))) } }
        }
    }
}

/// How a service places its tasks, in words.
pub fn kind(cluster: &Cluster, standing: &Standing<'_>) -> String {
    let there = standing.tasks.iter().filter(|task| is_on_map(task));
    let nodes: BTreeSet<&str> = there.map(|task| task.node_id.as_str()).collect();
    let known = nodes.into_iter().filter(|id| cluster.nodes.contains_key(*id)).count();
    format!("{} on {}", mode(standing.service), count(known, "node"))
}
