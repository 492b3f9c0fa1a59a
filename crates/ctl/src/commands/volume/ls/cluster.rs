//! Cluster-wide volume list. The managers' list lags behind the nodes and omits anonymous volumes,
//! so it is merged with the lists of the engines that were queried.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::Result;
use swarm_api::Standby;
use swarm_api::object::Stored;
use swarm_api::text::size::format_decimal;
use swarm_client::volume::describe_progress;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::volume::Volume;
use swarm_rpc::VolumeSummary;
use swarm_spec::filter::{FilterSet, is_true};

use crate::commands::volume::lookup::to_docker_volume;
use crate::natural_sort::natural_cmp;
use crate::output::listing::Column;
use crate::output::record::Record;

pub const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("DRIVER", "Driver"),
    ("NODE", "Node"),
    ("SIZE", "Size"),
    ("USED BY", "UsedBy"),
    ("LAST BACKUP", "LastBackup"),
    ("STATUS", "Status"),
];

/// A volume on one node.
pub struct Entry {
    pub volume: Volume,
    hostname: String,
    /// `None` if the managers do not know the volume.
    summary: Option<VolumeSummary>,
}

/// Returns the volumes that match `filters`, sorted by name and node. `nodes` contains the hostname
/// and the matching volumes of each engine that was queried.
pub fn merge(
    nodes: Vec<(String, Vec<Volume>)>,
    summaries: Vec<VolumeSummary>,
    filters: &FilterSet,
) -> Result<Vec<Entry>> {
    let mut summaries: BTreeMap<_, _> = summaries
        .into_iter()
        .map(|summary| ((summary.hostname.clone(), summary.name.clone()), summary))
        .collect();

    let mut entries = Vec::new();
    let mut queried = BTreeSet::new();
    for (hostname, volumes) in nodes {
        for volume in volumes {
            let summary = summaries.remove(&(hostname.clone(), volume.name.clone()));
            entries.push(Entry { volume, hostname: hostname.clone(), summary });
        }
        queried.insert(hostname);
    }

    // A volume that a service refers to is not dangling, even if no container uses it.
    if !filters.match_any("dangling", |value| !is_true(value)) {
        entries.retain(|entry| {
            entry.summary.as_ref().is_none_or(|summary| summary.services.is_empty())
        });
    }

    // Add the volumes that no engine listed. The engines have not filtered these.
    let names = filters.patterns("name")?;
    for summary in summaries.into_values() {
        // An engine's list is authoritative for unmanaged volumes.
        let is_queried = queried.contains(&summary.hostname);
        if is_queried && summary.volume.is_none() {
            continue;
        }

        let is_dangling = summary.services.is_empty() && !is_queried;
        if filters.match_any("dangling", |value| is_true(value) == is_dangling)
            && filters.match_any("driver", |driver| driver == summary.driver)
            && filters.match_labels("label", summary.volume.as_ref().and_then(Stored::labels))
            && names.matches(&summary.name)
        {
            entries.push(Entry::from_summary(summary));
        }
    }

    entries.sort_by(|a, b| {
        natural_cmp(&a.volume.name, &b.volume.name)
            .then_with(|| natural_cmp(&a.hostname, &b.hostname))
    });
    Ok(entries)
}

impl Entry {
    fn from_summary(summary: VolumeSummary) -> Self {
        let volume = to_docker_volume(&summary);
        Self { volume, hostname: summary.hostname.clone(), summary: Some(summary) }
    }

    /// Adds the cluster state to the row of the volume.
    pub fn extend_row(&self, row: Record, now: SystemTime) -> Record {
        let summary = self.summary.as_ref();
        let managed = summary.and_then(|summary| summary.volume.as_ref());
        let backup = managed.and_then(|volume| volume.backup.as_ref()?.last.as_ref());
        let mut last_backup = format_ago(backup.and_then(|backup| backup.created_at.as_ref()), now);
        if managed.is_some_and(swarm_api::Volume::has_unverified_dump) {
            last_backup += " (dump not verified)";
        }

        row.set("Node", &self.hostname)
            .set(
                "Size",
                summary.map_or("N/A".to_owned(), |summary| format_decimal(summary.size_bytes)),
            )
            .set("UsedBy", summary.map(|summary| summary.services.join(",")).unwrap_or_default())
            .set("LastBackup", last_backup)
            .set("Managed", managed.is_some())
            .set("Status", self.status(now))
    }

    fn status(&self, now: SystemTime) -> String {
        let Some(summary @ VolumeSummary { volume: Some(volume), .. }) = &self.summary else {
            return "unmanaged".to_owned();
        };

        let mut parts = Vec::new();
        if let Some(operation) = &volume.operation {
            parts.push(describe_progress(operation));
        }
        if !summary.unavailable_reason.is_empty() {
            parts.push(format!("unavailable: {}", summary.unavailable_reason));
        }
        parts.extend(summary.backup_problems.iter().cloned());

        if parts.is_empty() {
            parts.push("available".to_owned());
        }
        if let Some(standby) = &volume.standby {
            parts.push(describe_standby(standby, &summary.standby_problem, now));
        }
        parts.join("; ")
    }
}

/// Describes a standby copy, such as `standby on w2 from 12 seconds ago`.
fn describe_standby(standby: &Standby, problem: &str, now: SystemTime) -> String {
    let host = &standby.hostname;
    let state = match &standby.captured_at {
        Some(time) => {
            format!("standby on {host} from {}", format_ago(Some(time), now).to_lowercase())
        }
        None if host.is_empty() => "no standby".to_owned(),
        None => format!("standby on {host} is incomplete"),
    };
    if problem.is_empty() { state } else { format!("{state} ({problem})") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Merges the volumes that the engine of `m1` lists with a fixed set of summaries.
    fn list(local: &[&str], filters: &FilterSet) -> Vec<String> {
        let unmanaged = |name: &str, hostname: &str| VolumeSummary {
            name: name.into(),
            hostname: hostname.into(),
            ..VolumeSummary::default()
        };
        let managed = |name, hostname, reason: &str| VolumeSummary {
            volume: Some(swarm_api::Volume::default()),
            services: vec!["web".into()],
            unavailable_reason: reason.into(),
            ..unmanaged(name, hostname)
        };
        let summaries = vec![
            unmanaged("removed", "m1"),
            unmanaged("remote", "w1"),
            managed("db", "m1", ""),
            managed("lost", "m1", "no data"),
        ];
        let volume = |name: &&str| Volume { name: (*name).into(), ..Volume::default() };
        let nodes = vec![("m1".to_owned(), local.iter().map(volume).collect())];
        let describe =
            |e: &Entry| format!("{} {} {}", e.volume.name, e.hostname, e.status(SystemTime::now()));
        merge(nodes, summaries, filters).unwrap().iter().map(describe).collect()
    }

    #[test]
    fn engine_list_takes_precedence_except_for_managed_volumes() {
        let expected = [
            "db m1 available",
            "lost m1 unavailable: no data",
            "new m1 unmanaged",
            "remote w1 unmanaged",
        ];
        assert_eq!(list(&["new", "db"], &FilterSet::default()), expected);
    }

    #[test]
    fn filters_apply_to_volumes_of_all_nodes() {
        let filter = |key, value| FilterSet::default().with(key, value);
        assert_eq!(list(&[], &filter("name", "remo")), ["remote w1 unmanaged"]);
        assert_eq!(list(&["db"], &filter("dangling", "true")), ["remote w1 unmanaged"]);
        assert!(list(&[], &filter("label", "a")).is_empty());
    }
}
