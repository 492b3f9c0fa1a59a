//! Resource usage of nodes, services and tasks, which is polled because it is not part of the
//! watched state.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::{Stream, stream};
use swarm_client::Connection;
use swarm_rpc::{GetUsageRequest, GetUsageResponse, UsageSample, UsageSeries};
use tokio::time::{sleep, timeout};

/// Interval between usage requests, and their timeout. Nodes sample usage every few seconds.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Latest usage samples by object ID.
#[derive(Debug, Default)]
pub struct Usage {
    pub nodes: BTreeMap<String, UsageSample>,
    pub services: BTreeMap<String, UsageSample>,
    pub tasks: BTreeMap<String, UsageSample>,
}

impl From<GetUsageResponse> for Usage {
    fn from(response: GetUsageResponse) -> Self {
        Self {
            nodes: latest_samples(response.nodes),
            services: latest_samples(response.services),
            tasks: latest_samples(response.tasks),
        }
    }
}

/// Returns the last sample of each non-empty series by object ID.
fn latest_samples(series: Vec<UsageSeries>) -> BTreeMap<String, UsageSample> {
    series.into_iter().filter_map(|mut series| Some((series.id, series.samples.pop()?))).collect()
}

/// Polls the usage. A failed request yields no samples, and polling continues. Tasks are included
/// only if `has_all_tasks` is true, because their samples cannot be filtered.
pub fn poll(
    connection: Connection,
    has_all_tasks: &Cell<Option<bool>>,
) -> impl Stream<Item = Usage> {
    stream::unfold(Duration::ZERO, move |delay| {
        let connection = connection.clone();
        async move {
            sleep(delay).await;

            let include_tasks = has_all_tasks.get() == Some(true);
            let request = GetUsageRequest { include_tasks };
            let response =
                timeout(POLL_INTERVAL, connection.client().usage().get_usage(request)).await;
            let usage = match response {
                Ok(Ok(response)) => Usage::from(response.into_inner()),
                Ok(Err(_)) | Err(_) => Usage::default(),
            };
            Some((usage, POLL_INTERVAL))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_latest_usage_sample() {
        let sample = |nano_cpus| UsageSample { nano_cpus, ..UsageSample::default() };
        let series = UsageSeries { id: "m1".into(), samples: vec![sample(1), sample(2)] };
        let response = GetUsageResponse { nodes: vec![series], ..GetUsageResponse::default() };
        assert_eq!(Usage::from(response).nodes["m1"].nano_cpus, 2);
    }
}
