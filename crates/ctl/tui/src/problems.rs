//! The problems of services, which are polled because they are not part of the watched state.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{Stream, stream};
use swarm_client::Connection;
use tokio::time::{sleep, timeout};

/// Interval between requests, and their timeout.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Polls the causes of problems by service ID. A failed request yields `None`.
pub fn poll(connection: Connection) -> impl Stream<Item = Option<BTreeMap<String, String>>> {
    stream::unfold(Duration::ZERO, move |delay| {
        let client = connection.client();
        async move {
            sleep(delay).await;
            let response = timeout(POLL_INTERVAL, client.service_problems()).await;
            Some((response.ok().and_then(Result::ok), POLL_INTERVAL))
        }
    })
}
