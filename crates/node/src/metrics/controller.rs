//! Metrics of the controllers that run on this manager.

use swarm_controller::Status;
use swarm_metrics::Metric;

/// Returns metrics with one sample per controller.
pub fn metrics(statuses: &[Status]) -> Vec<Metric> {
    let samples = |value: fn(&Status) -> f64| {
        statuses.iter().map(move |status| ([status.name], value(status)))
    };

    vec![
        Metric::gauge("swarm_controller_jobs", "Number of jobs of a controller.")
            .with_labels(["controller"], samples(|status| status.jobs as f64)),
        Metric::gauge("swarm_controller_running_jobs", "Number of jobs in progress.")
            .with_labels(["controller"], samples(|status| status.running as f64)),
        Metric::gauge("swarm_controller_failing_jobs", "Number of jobs whose last run failed.")
            .with_labels(["controller"], samples(|status| status.failing.len() as f64)),
        Metric::counter("swarm_controller_runs_total", "Number of finished runs.")
            .with_labels(["controller"], samples(|status| status.runs as f64)),
        Metric::counter(
            "swarm_controller_run_seconds_total",
            "Duration of the finished runs, including waits.",
        )
        .with_labels(["controller"], samples(|status| status.run_time.as_secs_f64())),
        Metric::counter(
            "swarm_controller_failures_total",
            "Number of errors, panics and timeouts.",
        )
        .with_labels(["controller"], samples(|status| status.failures as f64)),
    ]
}
