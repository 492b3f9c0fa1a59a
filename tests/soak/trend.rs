//! Decides whether resource usage is flat, by comparing the medians of the second and the last
//! quarter of a run. The first quarter is the warm-up.

use std::ops::Range;
use std::time::Duration;

use crate::report::Invariant;
use crate::run::{LONG_LIVED_NODES, MANAGERS, Run};
use crate::usage::{Resource, Sample};

/// Allowed growth, in addition to the margin.
const TOLERANCE_PERCENT: u64 = 10;
/// The margins cover a few more tasks on a node, or its election as the leader.
const MARGINS: [(Resource, u64); 8] = [
    (Resource::MemoryKib, 8 * 1024),
    (Resource::Descriptors, 64),
    // `doctor` runs each of a leader's 50 checks on a blocking thread, which then stays for an hour.
    (Resource::Threads, 64),
    (Resource::Mounts, 12),
    (Resource::Interfaces, 6),
    (Resource::Shims, 4),
    (Resource::DiskKib, 16 * 1024),
    // The database and an outdated copy of it.
    (Resource::VolumesKib, 192 * 1024),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Trend {
    early: u64,
    late: u64,
}

impl Trend {
    /// Returns the sum over `nodes`, or `None` if one of them has no samples in a quarter.
    fn of(
        samples: &[Sample],
        length: Duration,
        nodes: &[&str],
        resource: Resource,
    ) -> Option<Self> {
        let second_quarter = length / 4..length * 2 / 4;
        let last_quarter = length * 3 / 4..length;

        let mut trend = Self { early: 0, late: 0 };
        for node in nodes {
            let mut early = median(samples, &second_quarter, node, resource)?;
            if resource == Resource::MemoryKib {
                // A daemon that was restarted in the first half has not filled its caches yet.
                let peer = median(samples, &second_quarter, long_lived_peer(node), resource)?;
                early = early.max(peer);
            }
            trend.early += early;
            trend.late += median(samples, &last_quarter, node, resource)?;
        }
        Some(trend)
    }

    fn is_flat(self, margin: u64) -> bool {
        self.late <= self.early + self.early * TOLERANCE_PERCENT / 100 + margin
    }
}

/// Returns the node with the same role that is never restarted.
fn long_lived_peer(node: &str) -> &'static str {
    let [manager, worker] = LONG_LIVED_NODES;
    if MANAGERS.contains(&node) { manager } else { worker }
}

/// Returns the median usage of a node within `period`, or `None` if it has no samples there.
fn median(
    samples: &[Sample],
    period: &Range<Duration>,
    node: &str,
    resource: Resource,
) -> Option<u64> {
    let mut values: Vec<u64> = samples
        .iter()
        .filter(|sample| period.contains(&sample.at))
        .filter_map(|sample| sample.nodes.get(node)?.get(&resource).copied())
        .collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// Checks each long-lived node and the sum of all nodes.
pub fn judge(run: &Run, samples: &[Sample]) {
    let length = run.options.duration;

    // In a short run, a node can be down for a whole quarter.
    let mut sampled = run.nodes();
    sampled.retain(|node| Trend::of(samples, length, &[*node], Resource::MemoryKib).is_some());
    let mut groups = LONG_LIVED_NODES.map(|node| (node.to_owned(), vec![node])).to_vec();
    groups.push((format!("{} nodes", sampled.len()), sampled));

    for (resource, margin) in MARGINS {
        let mut figures = Vec::new();
        for (name, nodes) in &groups {
            let Some(trend) = Trend::of(samples, length, nodes, resource) else {
                run.violate(Invariant::Flatness, format!("{name} has no samples of {resource:?}"));
                continue;
            };
            let figure = format!("{name} {} to {}", trend.early, trend.late);
            if !trend.is_flat(margin) {
                run.violate(Invariant::Flatness, format!("{resource:?} grew: {figure}"));
            }
            figures.push(figure);
        }
        run.report.lock().figures.push(format!("{resource:?}: {}", figures.join("; ")));
    }

    run.report.lock().samples = to_csv(samples);
}

fn to_csv(samples: &[Sample]) -> String {
    let mut lines = vec!["seconds,node,resource,value\n".to_owned()];
    for sample in samples {
        for (node, usage) in &sample.nodes {
            let at = sample.at.as_secs();
            for (resource, value) in usage {
                lines.push(format!("{at},{node},{resource:?},{value}\n"));
            }
        }
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::usage::Usage;

    fn is_flat(value: impl Fn(u64) -> u64) -> bool {
        let sample = |second| Sample {
            at: Duration::from_secs(second),
            nodes: [("w1".to_owned(), Usage::from([(Resource::Mounts, value(second))]))].into(),
        };
        let samples: Vec<Sample> = (0..100).map(sample).collect();
        Trend::of(&samples, Duration::from_secs(100), &["w1"], Resource::Mounts)
            .unwrap()
            .is_flat(12)
    }

    #[test]
    fn restarted_daemon_may_grow_only_to_the_size_of_its_peer() {
        let is_flat = |late: u64| {
            let usage = |memory| Usage::from([(Resource::MemoryKib, memory)]);
            let sample = |second| Sample {
                at: Duration::from_secs(second),
                nodes: BTreeMap::from([
                    ("m1".to_owned(), usage(50)),
                    ("m2".to_owned(), usage(if second < 50 { 20 } else { late })),
                ]),
            };
            let samples: Vec<Sample> = (0..100).map(sample).collect();
            let trend = Trend::of(&samples, Duration::from_secs(100), &["m2"], Resource::MemoryKib);
            trend.unwrap().is_flat(0)
        };

        assert!(is_flat(50));
        assert!(!is_flat(60));
    }

    #[test]
    fn detects_a_leak_but_not_a_warm_up_or_bursts() {
        assert!(!is_flat(|second| 100 + second));
        assert!(is_flat(|second| 100 + second.min(25) * 10));
        assert!(is_flat(|second| if second > 90 { 1000 } else { 100 }));
    }
}
