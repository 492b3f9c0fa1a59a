//! Asks the managers to wake a service that has a request, or to keep it awake. A failed call is
//! not retried here, because the proxy asks again while requests wait.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swarm_api::Service;
use swarm_api::id::IdBuf;
use swarm_http_proxy::protocol::MAX_WAKE_BYTES;
use swarm_rpc::WakeServiceRequest;
use swarm_rpc::dispatcher_client::DispatcherClient;
use tokio::net::UnixDatagram;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::session_state::{Connection, SessionState};

/// Maximum number of concurrent calls. Further requests wait in the socket.
const MAX_PENDING: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failure to read the socket.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Session ID and service ID of a call in progress. A request for the same pair is dropped. With
/// the session in the key, a call that hangs on a lost leader does not block one to its successor.
type Call = (String, IdBuf<Service>);

/// Forwards the service IDs that arrive on `requests`. Never returns.
pub(super) async fn forward(requests: &UnixDatagram, session: watch::Receiver<SessionState>) {
    let mut pending = BTreeSet::<Call>::new();
    let mut calls = FuturesUnordered::new();
    let mut buffer = [0; MAX_WAKE_BYTES];

    loop {
        tokio::select! {
            received = requests.recv(&mut buffer), if pending.len() < MAX_PENDING => {
                let Ok(len) = received else {
                    sleep(RETRY_DELAY).await;
                    continue;
                };
                let Some(connection) = session.borrow().connection.clone() else { continue };

                let service_id = IdBuf::new(String::from_utf8_lossy(&buffer[..len]));
                if pending.insert((connection.session_id.clone(), service_id.clone())) {
                    calls.push(wake(connection, service_id));
                }
            }
            Some(call) = calls.next() => {
                pending.remove::<Call>(&call);
            }
        }
    }
}

/// Returns the key of the call when it has ended.
async fn wake(connection: Connection, service_id: IdBuf<Service>) -> Call {
    let request = WakeServiceRequest {
        session_id: connection.session_id.clone(),
        service_id: service_id.to_string(),
    };
    let mut client = DispatcherClient::new(connection.channel);
    if let Ok(Err(status)) = timeout(CALL_TIMEOUT, client.wake_service(request)).await {
        tracing::info!(service = %service_id, error = status.message(), "failed to wake service");
    }
    (connection.session_id, service_id)
}
