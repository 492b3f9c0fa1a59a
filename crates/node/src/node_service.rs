//! The local node API for root on this host: info, init, join, leave, unlock and diagnose.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt};
use swarm_manager::raft::discovery::AnnounceResult;
use swarm_problem::Depth;
use swarm_rpc::node_control_server::NodeControl;
use swarm_rpc::{
    DiagnoseRequest, DiagnoseResponse, InfoRequest, InfoResponse, InitRequest, InitResponse,
    JoinRequest, JoinResponse, LeaveRequest, LeaveResponse, ListSnapshotsRequest,
    ListSnapshotsResponse, LocalState, ManagerAddress, ManagerPeer, ManagerProbeResult,
    PrepareShutdownRequest, SetManagersRequest, SetManagersResponse, ShutdownProgress,
    UnlockRequest, UnlockResponse, audit,
};
use tonic::{Request, Response, Status};

use crate::host::STOPPING;
use crate::membership::{LOCKED_MESSAGE, LockedState, Member, Membership, with_default_port};
use crate::problems::check_host;
use crate::shutdown::Shutdown;

/// Maximum number of addresses in a manager discovery request. Exceeds any realistic manager count.
const MAX_MANAGER_ADDRESSES: usize = 16;

/// Implementation of the [`NodeControl`] service.
pub struct NodeService {
    membership: Arc<Membership>,
    shutdown: Shutdown,
}

impl NodeService {
    pub fn new(membership: Arc<Membership>, shutdown: Shutdown) -> Self {
        Self { membership, shutdown }
    }

    /// Rejects calls that start an agent during a host shutdown, because nothing would stop its
    /// tasks.
    fn ensure_host_is_running(&self) -> Result<(), Status> {
        if self.shutdown.has_started() {
            return Err(Status::failed_precondition("the host is shutting down"));
        }
        Ok(())
    }

    /// Returns the audit object name for calls that start before the node has a session.
    fn audit_object_name(&self) -> String {
        format!("node {}", self.membership.host.args.node_name())
    }

    async fn member(&self) -> Result<Member, Status> {
        self.membership
            .member()
            .await
            .ok_or_else(|| Status::failed_precondition("this node is not part of a swarm"))
    }
}

impl NodeControl for NodeService {
    type PrepareShutdownStream = BoxStream<'static, Result<ShutdownProgress, Status>>;

    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let host = &self.membership.host;
        let mut info = InfoResponse {
            version: swarm_api::cluster::version::binary().into(),
            hostname: host.args.node_name(),
            ..InfoResponse::default()
        };

        if let Some(locked) = self.membership.locked_state() {
            describe_locked(&mut info, locked);
        } else if let Some(member) = self.membership.member().await {
            describe_member(&mut info, &member).await;
        } else if host.cancel.is_cancelled() {
            // The daemon may be restarting. Clients retry if they get no information, whereas any
            // state that they could get here would tell them to give up.
            return Err(Status::unavailable(STOPPING));
        }

        Ok(Response::new(info))
    }

    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        audit::set_object(&request, |_| self.audit_object_name());
        self.ensure_host_is_running()?;

        // Spawn a task so that a client disconnect cannot leave a partially initialized cluster.
        let membership = self.membership.clone();
        let request = request.into_inner();
        let task = tokio::spawn(async move { membership.init(request).await });
        let node_id = task.await.map_err(task_join_error)??;
        Ok(Response::new(InitResponse { node_id }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        audit::set_object(&request, |_| self.audit_object_name());
        self.ensure_host_is_running()?;

        let membership = self.membership.clone();
        let request = request.into_inner();
        let task = tokio::spawn(async move { membership.join(request).await });
        let (node_id, role) = task.await.map_err(task_join_error)??;
        Ok(Response::new(JoinResponse { node_id, role: role.into() }))
    }

    async fn leave(
        &self,
        request: Request<LeaveRequest>,
    ) -> Result<Response<LeaveResponse>, Status> {
        let membership = self.membership.clone();
        let force = request.into_inner().force;
        let task = tokio::spawn(async move { membership.leave(force).await });
        let warning = task.await.map_err(task_join_error)??;
        Ok(Response::new(LeaveResponse { warning }))
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        audit::set_object(&request, |_| self.audit_object_name());
        self.ensure_host_is_running()?;

        let membership = self.membership.clone();
        let key = request.into_inner().key;
        let task = tokio::spawn(async move { membership.unlock(&key).await });
        task.await.map_err(task_join_error)??;
        Ok(Response::new(UnlockResponse {}))
    }

    async fn prepare_shutdown(
        &self,
        _: Request<PrepareShutdownRequest>,
    ) -> Result<Response<Self::PrepareShutdownStream>, Status> {
        let progress = self.shutdown.start(self.membership.member().await);
        Ok(Response::new(progress.map(Ok).boxed()))
    }

    async fn list_snapshots(
        &self,
        _: Request<ListSnapshotsRequest>,
    ) -> Result<Response<ListSnapshotsResponse>, Status> {
        let dir = self.membership.host.state_dir.snapshot_dir();
        let listing =
            tokio::task::spawn_blocking(move || swarm_manager::snapshot::schedule::list(&dir));

        match listing.await.map_err(task_join_error)? {
            Ok(snapshots) => Ok(Response::new(ListSnapshotsResponse { snapshots })),
            Err(error) => Err(Status::internal(format!("failed to list snapshots: {error}"))),
        }
    }

    async fn diagnose(
        &self,
        _: Request<DiagnoseRequest>,
    ) -> Result<Response<DiagnoseResponse>, Status> {
        let not_a_member = match self.member().await {
            Ok(member) => return Ok(Response::new(member.doctor().diagnose_cluster().await)),
            Err(status) => status,
        };

        // Standalone containers also run on a host that is not in a cluster.
        let report = check_host(self.membership.host.clone(), Depth::ChecksAndProbes).await;
        let problems = report.problems;
        if problems.is_empty() {
            return Err(not_a_member);
        }

        let skipped_checks = vec![format!("cluster checks: {}", not_a_member.message())];
        Ok(Response::new(DiagnoseResponse { problems, skipped_checks, ..Default::default() }))
    }

    async fn set_managers(
        &self,
        request: Request<SetManagersRequest>,
    ) -> Result<Response<SetManagersResponse>, Status> {
        let addrs = request.into_inner().addrs;
        if addrs.is_empty() || addrs.len() > MAX_MANAGER_ADDRESSES {
            let message = format!(
                "invalid number of addresses ({}): expected 1 to {MAX_MANAGER_ADDRESSES}",
                addrs.len()
            );
            return Err(Status::invalid_argument(message));
        }

        let addrs: Vec<String> = addrs.iter().map(|addr| with_default_port(addr)).collect();
        let results = self.member().await?.probe_managers(&addrs).await;
        let requested = results.into_iter().filter(|result| addrs.contains(&result.target.addr));
        Ok(Response::new(SetManagersResponse {
            managers: requested.map(to_probe_result).collect(),
        }))
    }
}

fn describe_locked(info: &mut InfoResponse, locked: LockedState) {
    info.set_state(LocalState::Locked);
    info.error = LOCKED_MESSAGE.into();
    info.node_id = locked.subject.node_id;
    info.cluster_id = locked.subject.cluster_id;
    info.set_role(locked.subject.role);
    info.addr = locked.settings.advertise_addr;
    info.managers = locked.settings.managers;
}

async fn describe_member(info: &mut InfoResponse, member: &Member) {
    let identity = member.identity();
    let settings = member.settings().await;
    let manager = member.manager().await;
    let session = member.session().borrow().clone();

    let is_connected = session.message.is_some();
    info.set_state(if is_connected { LocalState::InCluster } else { LocalState::Joining });
    if let Some(manager) = &manager
        && !manager.is_ready()
    {
        info.error = manager.not_ready_reason();
    } else if !is_connected {
        let addrs = settings.managers.join(", ");
        info.error = format!(
            "no manager has responded yet (tried {addrs}); if their addresses have changed, \
             specify one with 'swarmctl cluster set-managers ADDRESS'"
        );
    }

    if let Some(reason) = session.removal_reason {
        info.set_state(LocalState::Error);
        info.error = format!("{reason}: run 'swarmctl cluster leave' before joining again");
    }

    info.node_id.clone_from(&identity.node_id);
    info.cluster_id.clone_from(&identity.cluster_id);
    info.set_role(identity.role);
    info.addr = settings.advertise_addr;

    info.managers = match &manager {
        Some(manager) if !manager.managers().is_empty() => {
            manager.managers().into_iter().map(|(_, addr)| addr).collect()
        }
        _ => settings.managers,
    };
    if let Some(message) = session.message {
        info.remote_managers = message.managers.iter().map(to_manager_address).collect();
    }

    info.control_available = manager.is_some_and(|manager| manager.is_ready());
}

fn to_manager_address(peer: &ManagerPeer) -> ManagerAddress {
    ManagerAddress { node_id: peer.node_id.clone(), addr: peer.addr.clone() }
}

fn to_probe_result(result: AnnounceResult) -> ManagerProbeResult {
    let is_manager = result.is_manager();
    let (node_id, error) = match result.response {
        Ok(response) if is_manager => (response.node_id, String::new()),
        Ok(_) => (String::new(), "node is not a manager".into()),
        Err(error) => (String::new(), error.to_string()),
    };
    ManagerProbeResult { addr: result.target.addr, node_id, error }
}

fn task_join_error(error: tokio::task::JoinError) -> Status {
    Status::internal(format!("operation was interrupted: {error}"))
}
