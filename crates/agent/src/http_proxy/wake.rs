//! Asks the managers to start a service for which the proxy holds requests. The proxy repeats its request while it waits.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swarm_api::WakeServiceRequest;
use swarm_api::dispatcher_client::DispatcherClient;
use swarm_http_proxy::protocol::MAX_WAKE_BYTES;
use tokio::net::UnixDatagram;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::session_state::{Connection, SessionState};

/// Maximum number of concurrent calls. Further requests wait in the socket.
const MAX_PENDING: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failure to read the socket.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Forwards the service IDs that arrive on `requests`. Never returns.
pub(super) async fn forward(requests: &UnixDatagram, session: watch::Receiver<SessionState>) {
    let (mut pending, mut calls) = (BTreeSet::<String>::new(), FuturesUnordered::new());
    let mut buffer = [0; MAX_WAKE_BYTES];
    loop {
        tokio::select! {
            received = requests.recv(&mut buffer), if pending.len() < MAX_PENDING => {
                let Ok(len) = received else {
                    sleep(RETRY_DELAY).await;
                    continue;
                };
                let Some(connection) = session.borrow().connection.clone() else { continue };
                let service_id = String::from_utf8_lossy(&buffer[..len]).into_owned();
                if pending.insert(service_id.clone()) {
                    calls.push(wake(connection, service_id));
                }
            }
            Some(service_id) = calls.next() => {
                pending.remove::<String>(&service_id);
            }
        }
    }
}

/// Returns `service_id` when the call has ended.
async fn wake(connection: Connection, service_id: String) -> String {
    let request =
        WakeServiceRequest { session_id: connection.session_id, service_id: service_id.clone() };
    let mut client = DispatcherClient::new(connection.channel);
    if let Ok(Err(status)) = timeout(CALL_TIMEOUT, client.wake_service(request)).await {
        tracing::info!(service = %service_id, error = status.message(), "failed to wake service");
    }
    service_id
}
