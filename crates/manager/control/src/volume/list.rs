//! Lists the named volumes of all nodes.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_orchestrator::volume::unavailable_reason;
use swarm_orchestrator::volume::users::VolumeUsers;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::{health, lookup, standby};
use crate::context::ControlContext;
use crate::page::Page;

/// A row of the list.
enum Entry<'v> {
    Managed(&'v Volume),
    Local(&'v Node, &'v LocalVolume),
}

/// Lists each managed volume once, and each other volume once per node that has it.
pub async fn list(
    context: &ControlContext,
    request: ListVolumesRequest,
) -> Result<ListVolumesResponse, ApiError> {
    let page = Page::start(context, request.cursor.as_deref()).await?;
    let view = page.view();
    let now = context.clock.now();
    let users = VolumeUsers::new(view);

    let (volumes, info) = page.fill_summaries(sorted_entries(view, &request.name), |entry| {
        let mut summary = match entry {
            Entry::Managed(volume) => summarize_managed(view, volume, now),
            Entry::Local(node, copy) => summarize_local(node, copy),
        };
        summary.services = users.of(&summary.name).iter().map(|s| s.name().to_owned()).collect();
        summary
    })?;
    Ok(ListVolumesResponse { volumes, page: info })
}

/// Returns the volumes with `name`, or all if it is empty, ordered by name and hostname.
fn sorted_entries<'v>(view: &'v View, name: &str) -> Vec<Entry<'v>> {
    let is_listed = |other: &str| name.is_empty() || name == other;

    let managed = view.all::<Volume>().filter(|volume| is_listed(volume.name()));
    let mut entries: Vec<Entry<'v>> = managed.map(Entry::Managed).collect();
    for node in view.all::<Node>() {
        for copy in &node.volumes {
            if is_listed(&copy.name) && !is_managed(view, node, copy) {
                entries.push(Entry::Local(node, copy));
            }
        }
    }

    // The sort is stable, so every page sees the same order, even among equal hostnames.
    entries.sort_by_key(|entry| match *entry {
        Entry::Managed(volume) => (volume.name(), owner_hostname(view, volume)),
        Entry::Local(node, copy) => (copy.name.as_str(), node.hostname()),
    });
    entries
}

fn owner_hostname<'v>(view: &'v View, volume: &'v Volume) -> &'v str {
    view.owner_of(volume).map_or(&*volume.hostname, Node::hostname)
}

/// Returns whether a managed volume represents the copy, or is about to adopt it.
fn is_managed(view: &View, node: &Node, copy: &LocalVolume) -> bool {
    lookup::is_tracked(view, copy)
        || view.by_name::<Volume>(&copy.name).is_some_and(|volume| volume.node_id == node.id)
}

fn summarize_managed(view: &View, volume: &Volume, now: UnixTime) -> VolumeSummary {
    let standby_problem = standby::problem(view, volume, now).map(|(_, cause)| cause);
    VolumeSummary {
        name: volume.name().to_owned(),
        driver: "local".into(),
        node_id: volume.node_id.clone(),
        hostname: owner_hostname(view, volume).to_owned(),
        size_bytes: volume.size_bytes,
        services: Vec::new(),
        volume: Some(volume.clone()),
        unavailable_reason: unavailable_reason(view, volume).unwrap_or_default(),
        backup_problems: health::backup_problems(volume, now),
        standby_problem: standby_problem.unwrap_or_default(),
    }
}

fn summarize_local(node: &Node, copy: &LocalVolume) -> VolumeSummary {
    VolumeSummary {
        name: copy.name.clone(),
        driver: copy.driver.clone(),
        node_id: node.id.clone(),
        hostname: node.hostname().to_owned(),
        size_bytes: copy.size_bytes,
        ..VolumeSummary::default()
    }
}
