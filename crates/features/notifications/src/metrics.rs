//! Metrics of the queues.

use swarm_api::NotificationTarget;
use swarm_api::object::Stored;
use swarm_metrics::Metric;
use swarm_raft_store::View;

pub(crate) fn collect(view: &View) -> Vec<Metric> {
    vec![
        Metric::gauge("swarm_notifications_pending", "Number of undelivered notifications.")
            .with_labels(["target"], per_target(view, |target| target.pending.len() as u64)),
        Metric::counter(
            "swarm_notifications_delivered_total",
            "Number of delivered notifications.",
        )
        .with_labels(["target"], per_target(view, |target| target.delivered)),
        Metric::counter("swarm_notifications_dropped_total", "Number of discarded notifications.")
            .with_labels(["target"], per_target(view, |target| target.dropped)),
    ]
}

fn per_target(
    view: &View,
    count: fn(&NotificationTarget) -> u64,
) -> impl Iterator<Item = ([&str; 1], f64)> {
    view.all::<NotificationTarget>().map(move |target| ([target.name()], count(target) as f64))
}
