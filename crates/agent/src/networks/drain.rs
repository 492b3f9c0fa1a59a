//! Removes a task from load balancing before it is stopped, so that no node routes new connections
//! to it. Each node reports the assignment version that it has applied, and the tasks to which its
//! HTTP proxy still has requests. The managers combine these reports for the task's
//! node. The wait is bounded so that the task is always stopped.

use std::convert::Infallible;
use std::time::Duration;

use swarm_api::Task;
use swarm_api::text::duration;
use swarm_http_proxy::supervisor::Report;
use swarm_rpc::dispatcher_client::DispatcherClient;
use swarm_rpc::{AwaitDrainedRequest, AwaitDrainedResponse, NetworksAppliedRequest};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::assignment::Assignments;
use crate::session_state::{Connection, SessionState, next_connection};

/// Time that a leader has to confirm a task's removal. Most delays are shorter, because unreachable
/// nodes are marked down.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before asking the managers again. They usually hold the call while the task has requests.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Version of the assignments applied to this node's networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedVersion {
    /// Session in which the version is valid, or `None` if no manager sent the assignments.
    pub session_id: Option<String>,
    pub version: u64,
}

impl AppliedVersion {
    /// Returns the version of `assignments`.
    pub fn of(assignments: &Assignments) -> Self {
        Self { session_id: assignments.session_id.clone(), version: assignments.version }
    }
}

/// State of the node's HTTP proxy after it has applied a version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyState {
    pub applied: AppliedVersion,
    pub report: Report,
}

impl ProxyState {
    /// Returns the state after an attempt to apply a version.
    ///
    /// The version is reported even after an error, because withholding it delays stopping tasks.
    /// If the proxy did not respond, however, it may still have requests to any of its backends,
    /// so the previous version and draining tasks are kept.
    pub(crate) fn next(&self, applied: AppliedVersion, mut report: Report) -> Self {
        if !report.is_drain_unknown {
            return Self { applied, report };
        }

        report.draining_tasks.extend(self.report.draining_tasks.iter().cloned());
        Self { applied: self.applied.clone(), report }
    }
}

/// A wait before the stop signal that has timed out. The task is stopped anyway, and reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    #[error("stopped before all nodes had confirmed its removal from load balancing")]
    Unconfirmed,
    #[error("stopped after {} with requests possibly in progress", duration::format(*waited))]
    RequestsInProgress { waited: Duration },
}

/// Waits for tasks to be removed from load balancing. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DrainWaiter {
    session: watch::Receiver<SessionState>,
}

impl DrainWaiter {
    /// Creates a waiter that asks the managers of the current session.
    pub fn new(session: watch::Receiver<SessionState>) -> Self {
        Self { session }
    }

    /// Waits until no node routes new connections to the task, for at most [`DRAIN_TIMEOUT`] in one
    /// session and `limit` in total. Then waits for the requests that HTTP
    /// proxies have in progress, for at most `grace_period`.
    pub async fn wait(
        &self,
        task: &Task,
        limit: Duration,
        grace_period: Duration,
    ) -> Result<(), DrainError> {
        let response = tokio::select! {
            response = timeout(limit, self.wait_for_managers(task)) => response.ok(),
            () = self.session_timeout() => None,
        };
        let response = response.ok_or(DrainError::Unconfirmed)?;

        if response.has_requests
            && timeout(grace_period, self.wait_for_requests(task)).await.is_err()
        {
            return Err(DrainError::RequestsInProgress { waited: grace_period });
        }
        Ok(())
    }

    /// Returns once a single session has stayed open for [`DRAIN_TIMEOUT`]. Time without a leader
    /// does not count, because no node can learn of the removal then.
    async fn session_timeout(&self) {
        let mut session = self.session.clone();
        let mut connection = session.borrow().connection.clone();
        loop {
            connection = tokio::select! {
                () = sleep(DRAIN_TIMEOUT), if connection.is_some() => return,
                next = next_connection(&mut session, connection.as_ref()) => next,
            };
        }
    }

    async fn wait_for_requests(&self, task: &Task) {
        while self.wait_for_managers(task).await.has_requests {
            sleep(RETRY_DELAY).await;
        }
    }

    /// Waits for the managers' confirmation, retrying on the next session if the current one
    /// closes.
    async fn wait_for_managers(&self, task: &Task) -> AwaitDrainedResponse {
        let mut session = self.session.clone();
        let mut connection = session.borrow().connection.clone();
        loop {
            if let Some(connection) = &connection {
                match await_drained(connection, task).await {
                    Ok(response) => return response,
                    Err(error) => {
                        tracing::info!(
                            task = %task.id, %error,
                            "failed to query drain status of task"
                        );
                    }
                }
            }
            connection = next_connection(&mut session, connection.as_ref()).await;
        }
    }
}

async fn await_drained(
    connection: &Connection,
    task: &Task,
) -> Result<AwaitDrainedResponse, Status> {
    let request = AwaitDrainedRequest {
        session_id: connection.session_id.clone(),
        service_id: task.service_id.clone(),
        network_ids: task.networks.iter().map(|network| network.network_id.clone()).collect(),
        task_id: task.id.clone(),
    };
    let response = DispatcherClient::new(connection.channel.clone()).await_drained(request).await?;
    Ok(response.into_inner())
}

/// Reports the version that both the networks and the HTTP proxy have applied, until the connection
/// fails.
pub async fn report_applied_version(
    connection: Connection,
    mut networks: watch::Receiver<AppliedVersion>,
    mut proxy: watch::Receiver<ProxyState>,
) -> Result<Infallible, Status> {
    let mut client = DispatcherClient::new(connection.channel);
    let mut reported = None;
    loop {
        let applied = networks.borrow_and_update().clone();
        let request = applied_request(&applied, &proxy.borrow_and_update());

        // Versions are only valid within their session.
        if let Some(request) = request
            && request.session_id == connection.session_id
            && reported.as_ref() != Some(&request)
        {
            reported = Some(request.clone());
            client.networks_applied(request).await?;
        }

        tokio::select! {
            Ok(()) = networks.changed() => {}
            Ok(()) = proxy.changed() => {}
            // The agent is shutting down and will drop this future.
            else => std::future::pending::<()>().await,
        }
    }
}

/// Returns `None` until the networks and the proxy have applied versions of the same session.
fn applied_request(
    networks: &AppliedVersion,
    proxy: &ProxyState,
) -> Option<NetworksAppliedRequest> {
    if networks.session_id != proxy.applied.session_id {
        return None;
    }

    Some(NetworksAppliedRequest {
        session_id: networks.session_id.clone()?,
        version: networks.version.min(proxy.applied.version),
        draining_task_ids: proxy.report.draining_tasks.iter().cloned().collect(),
    })
}

#[cfg(test)]
mod tests {
    use tonic::transport::Channel;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn removal_is_unconfirmed_without_a_leader() {
        let session = watch::Sender::new(SessionState::default());
        let waiter = DrainWaiter::new(session.subscribe());

        let drain = waiter.wait(&Task::default(), DRAIN_TIMEOUT, Duration::ZERO).await;
        assert_eq!(drain, Err(DrainError::Unconfirmed));
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_gets_the_whole_timeout_after_an_outage() {
        let session = watch::Sender::new(SessionState::default());
        let waiter = DrainWaiter::new(session.subscribe());
        let task = Task::default();

        let mut wait = Box::pin(waiter.wait(&task, DRAIN_TIMEOUT * 10, Duration::ZERO));
        timeout(DRAIN_TIMEOUT * 2, &mut wait).await.unwrap_err();

        // A channel without endpoints never responds.
        let (channel, _endpoints) = Channel::balance_channel::<u32>(1);
        let connection = Connection { channel, manager_addr: "m1".into(), session_id: "a".into() };
        session.send_modify(|state| state.connection = Some(connection));
        timeout(DRAIN_TIMEOUT / 2, &mut wait).await.unwrap_err();

        let drain = timeout(DRAIN_TIMEOUT, wait).await.unwrap();
        assert_eq!(drain, Err(DrainError::Unconfirmed));
    }

    #[test]
    fn unresponsive_proxy_does_not_count_as_drained() {
        let at = |version| AppliedVersion { session_id: Some("a".into()), version };
        let report = Report { draining_tasks: ["task".to_owned()].into(), ..Report::default() };
        let before = ProxyState { applied: at(1), report };
        let unknown = before.next(at(2), Report { is_drain_unknown: true, ..Report::default() });
        assert_eq!(unknown.applied, at(1));
        assert_eq!(unknown.report.draining_tasks, before.report.draining_tasks);
        let drained = unknown.next(at(2), Report::default());
        assert_eq!(drained, ProxyState { applied: at(2), report: Report::default() });
    }

    #[test]
    fn reports_the_lower_version_of_one_session() {
        let at =
            |session: &str, version| AppliedVersion { session_id: Some(session.into()), version };
        let reported = |networks, applied| {
            let proxy = ProxyState { applied, ..ProxyState::default() };
            applied_request(&networks, &proxy).map(|request| request.version)
        };
        assert_eq!(reported(at("a", 3), at("a", 2)), Some(2));
        assert_eq!(reported(at("a", 1), at("a", 2)), Some(1));
        assert_eq!(reported(at("b", 1), at("a", 2)), None);
    }
}
