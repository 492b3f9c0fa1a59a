//! Statistical comparison of the new version with the stable one. Pure.
//!
//! Both checks compare the rate of bad requests: failed ones, and slow ones. A check passes if the
//! confidence bounds exclude more than the tolerated increase, fails if they prove more, and
//! otherwise needs more requests.

use std::time::Duration;

use swarm_api::ingress::latency;
use swarm_api::time::to_proto;
use swarm_api::{CanaryConfig, CanaryTraffic, CanaryVerdict};
use swarm_dispatcher::traffic::{TrafficCounts, VersionCounts};

use super::confidence::Rate;

/// Probability that one of the bounds that justify a pass is wrong, over all evaluations of a step.
const PASS_RISK: f64 = 0.05;
/// The same for a failure. It is lower because most versions are good, and each one is tested in
/// several steps.
const FAIL_RISK: f64 = 0.001;
/// Quantile of the stable version's latency on which the latency limit is based.
const LATENCY_QUANTILE: f64 = 0.95;
/// Tolerated increase in the share of slow requests. Without it, a service for which 5% of the
/// requests are much slower than the rest could never pass.
const SLOW_SHARE_TOLERANCE: f64 = 0.025;
/// Error rate of the stable version above which its latency is not compared. Failures are often
/// fast, so a fix would look slow.
const BROKEN_ERROR_RATE: f64 = 0.5;

/// Returns the figures for display.
pub(super) fn summary(counts: &TrafficCounts) -> CanaryTraffic {
    let latency = latency_quantile(counts).map(to_proto);
    CanaryTraffic { requests: counts.requests, errors: counts.errors, latency }
}

fn latency_quantile(counts: &TrafficCounts) -> Option<Duration> {
    latency::fine::quantile(&counts.latency_buckets, LATENCY_QUANTILE)
}

fn error_rate(counts: &TrafficCounts) -> Rate {
    Rate { events: counts.errors, trials: counts.requests }
}

/// Returns the rate of the requests in the buckets after the one that contains `limit`.
fn slow_rate(counts: &TrafficCounts, limit: Duration) -> Rate {
    let slow = requests_from_bucket(counts, latency::fine::bucket(limit) + 1);
    Rate { events: slow, trials: requests_from_bucket(counts, 0) }
}

/// Returns the number of requests in the latency bucket `first` and in all slower ones.
fn requests_from_bucket(counts: &TrafficCounts, first: usize) -> u64 {
    counts.latency_buckets.iter().skip(first).copied().fold(0, u64::saturating_add)
}

/// Result of [`compare`].
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Comparison {
    /// Requests on all nodes.
    pub total: VersionCounts,
    pub errors: CanaryVerdict,
    pub latency: CanaryVerdict,
}

/// Compares the versions, given the requests that each node has reported.
///
/// Workers are not trusted, so each check is repeated without each node. A node thus cannot hide a
/// regression that the other nodes observe, however many requests it reports.
pub(super) fn compare(config: &CanaryConfig, nodes: &[VersionCounts]) -> Comparison {
    let total = nodes.iter().fold(VersionCounts::default(), |sum, node| VersionCounts {
        stable: sum.stable.saturating_add(&node.stable),
        canary: sum.canary.saturating_add(&node.canary),
    });
    if !has_enough_requests(config, total.stable.requests, total.canary.requests) {
        return Comparison { total, ..Comparison::default() };
    }

    let without_each_node: Vec<VersionCounts> = nodes
        .iter()
        .map(|node| VersionCounts {
            stable: total.stable.saturating_sub(&node.stable),
            canary: total.canary.saturating_sub(&node.canary),
        })
        .collect();

    let errors = judge(config, Check::errors, &total, &without_each_node);
    let latency = judge(config, Check::latency, &total, &without_each_node);
    Comparison { total, errors, latency }
}

/// Applies one check to the `total` and to each of its `subsets`, and combines the results.
fn judge(
    config: &CanaryConfig,
    new_check: fn(&CanaryConfig, &VersionCounts) -> Check,
    total: &VersionCounts,
    subsets: &[VersionCounts],
) -> CanaryVerdict {
    let overall = new_check(config, total);
    let partial: Vec<Check> = subsets.iter().map(|counts| new_check(config, counts)).collect();
    if overall.proves_regression() || partial.iter().any(Check::proves_regression) {
        return CanaryVerdict::Fail;
    }

    // Small subsets are ignored, because a single bad request in one would suggest a regression.
    let has_suspicious_subset = partial.iter().any(|check| {
        has_enough_requests(config, check.stable.trials, check.canary.trials)
            && check.suggests_regression()
    });
    if overall.excludes_regression() && !has_suspicious_subset {
        CanaryVerdict::Pass
    } else {
        CanaryVerdict::InsufficientTraffic
    }
}

fn has_enough_requests(config: &CanaryConfig, stable: u64, canary: u64) -> bool {
    stable.min(canary) >= config.min_requests()
}

/// Rates of bad requests, and the tolerated difference between them.
#[derive(Default)]
struct Check {
    stable: Rate,
    canary: Rate,
    tolerance: f64,
}

impl Check {
    fn errors(config: &CanaryConfig, counts: &VersionCounts) -> Check {
        Check {
            stable: error_rate(&counts.stable),
            canary: error_rate(&counts.canary),
            tolerance: f64::from(config.max_error_increase()) / 100.0,
        }
    }

    /// A stable request is slow if it exceeds the quantile, and a canary request if it also exceeds
    /// the tolerated increase.
    fn latency(config: &CanaryConfig, counts: &VersionCounts) -> Check {
        if error_rate(&counts.stable).observed() > BROKEN_ERROR_RATE {
            // No difference of rates exceeds this tolerance, so the check passes.
            return Check { tolerance: 1.0, ..Check::default() };
        }

        let Some(quantile) = latency_quantile(&counts.stable) else { return Check::default() };
        let relative = quantile.mul_f64(f64::from(config.max_latency_increase()) / 100.0);
        let limit = quantile + relative.max(config.tolerated_latency());

        Check {
            stable: slow_rate(&counts.stable, quantile),
            canary: slow_rate(&counts.canary, limit),
            tolerance: SLOW_SHARE_TOLERANCE,
        }
    }

    fn suggests_regression(&self) -> bool {
        self.canary.observed() - self.stable.observed() > self.tolerance
    }

    fn proves_regression(&self) -> bool {
        self.suggests_regression()
            && self.canary.lower_bound(FAIL_RISK) - self.stable.upper_bound(FAIL_RISK)
                > self.tolerance
    }

    fn excludes_regression(&self) -> bool {
        self.canary.upper_bound(PASS_RISK) - self.stable.lower_bound(PASS_RISK) <= self.tolerance
    }
}
