//! The user of the stack. Like `swarmctl`, it repeats a request with the same ID until it has an
//! answer, but it sometimes gives up.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::time::to_proto;
use swarm_control::Control;
use swarm_rpc::prelude::*;
use swarm_rpc::request_id;
use swarm_rpc::stacks_server::Stacks as _;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use crate::operator::service_spec;
use crate::world::World;

pub const STACK: &str = "shop";
/// The services, each with the worker that has its volume.
pub const SERVICES: [(&str, &str); 2] = [("db", "w1"), ("web", "w2")];
const CLONE_LIFETIME: Duration = Duration::from_secs(25);
const RETRY_DELAY: Duration = Duration::from_millis(150);

pub struct Operator {
    world: Arc<World>,
    request_count: u64,
}

impl Operator {
    pub fn new(world: &Arc<World>) -> Self {
        Self { world: Arc::clone(world), request_count: 0 }
    }

    /// Sends random requests, and never returns.
    pub async fn run(&mut self) {
        loop {
            sleep(self.world.random_millis(300..3000)).await;

            let is_patient = self.world.chance(0.8);
            let time_limit =
                self.world.random_millis(if is_patient { 20_000..30_000 } else { 1..2000 });
            let message = match timeout(time_limit, self.random_action()).await {
                Ok(Ok(action)) => format!("has {action}"),
                Ok(Err(status)) => format!("request rejected: {}", status.message()),
                Err(_) => "gives up".to_owned(),
            };
            self.world.trace.record(format!("operator {message}"));
        }
    }

    async fn random_action(&mut self) -> Result<&'static str, Status> {
        match self.world.with_rng(|rng| rng.random_range(0..12)) {
            0..2 => self.update().await.map(|()| "updated the stack"),
            2..4 => self.take_snapshot().await.map(|()| "taken a snapshot"),
            4..7 => self.roll_back().await.map(|()| "rolled back"),
            7..10 => self.create_clone().await.map(|()| "created a clone"),
            10 => self.remove_clone().await.map(|()| "removed a clone"),
            _ => {
                let snapshot = self.random_snapshot().await?;
                self.remove_snapshot(snapshot).await.map(|()| "removed a snapshot")
            }
        }
    }

    /// Deploys new images, which needs a snapshot.
    pub async fn update(&mut self) -> Result<(), Status> {
        let services = SERVICES.map(|(name, node)| declare(name, node, self.request_count));
        let spec = StackSpec {
            name: STACK.to_owned(),
            services: services.into(),
            update_snapshots: 2,
            ..StackSpec::default()
        };
        self.apply(ApplyStackRequest { spec: Some(spec), ..Default::default() }).await
    }

    async fn create_clone(&mut self) -> Result<(), Status> {
        let lifetime = Some(to_proto(CLONE_LIFETIME));
        let spec = CloneSpec { source: STACK.to_owned(), lifetime, ..CloneSpec::default() };
        let clone_request = Some(CloneRequest { name: self.random_clone(), spec: Some(spec) });
        self.apply(ApplyStackRequest { clone_request, ..Default::default() }).await
    }

    async fn apply(&mut self, request: ApplyStackRequest) -> Result<(), Status> {
        self.call(request, async |api, request| api.apply_stack(request).await).await.map(drop)
    }

    async fn remove_clone(&mut self) -> Result<(), Status> {
        let request = RemoveStackRequest { stack: self.random_clone(), purge: true };
        self.call(request, async |api, request| api.remove_stack(request).await).await.map(drop)
    }

    async fn take_snapshot(&mut self) -> Result<(), Status> {
        let request = CreateStackSnapshotRequest { stack: STACK.to_owned() };
        self.call(request, async |api, request| api.create_stack_snapshot(request).await).await?;
        Ok(())
    }

    async fn roll_back(&mut self) -> Result<(), Status> {
        let snapshot = self.random_snapshot().await?;
        let (_, leader) = self.world.leader().ok_or_else(|| Status::aborted("no leader"))?;
        let view = leader.replica.store().view();
        let copies = view.all::<Volume>().filter_map(|volume| {
            let (_, copy) = volume.snapshots().find(|(record, _)| record.id == snapshot)?;
            Some((volume.id.clone(), copy.generation))
        });
        let copies: Vec<_> = copies.collect();
        if copies.is_empty() {
            return Err(Status::aborted("the snapshot is being taken"));
        }
        for copy in copies {
            self.world.volumes.lock().expect_rollback(copy);
        }

        let request = RollbackStackRequest { stack: STACK.into(), snapshot, ..Default::default() };
        self.call(request, async |api, request| api.rollback_stack(request).await).await.map(drop)
    }

    /// Removes the listed snapshots. Those for a clone are not listed, and must expire.
    pub async fn remove_all_snapshots(&mut self) -> Result<(), Status> {
        for snapshot in self.list_snapshots().await? {
            self.remove_snapshot(snapshot.id).await?;
        }
        Ok(())
    }

    async fn remove_snapshot(&mut self, snapshot: String) -> Result<(), Status> {
        let request = RemoveStackSnapshotRequest { stack: STACK.to_owned(), snapshot };
        self.call(request, async |api, request| api.remove_stack_snapshot(request).await).await?;
        Ok(())
    }

    async fn list_snapshots(&mut self) -> Result<Vec<SnapshotRef>, Status> {
        let request = ListStackSnapshotsRequest { stack: STACK.to_owned() };
        let call = self.call(request, async |api, request| api.list_stack_snapshots(request).await);
        Ok(call.await?.snapshots.into_iter().filter_map(|listed| listed.snapshot).collect())
    }

    async fn random_snapshot(&mut self) -> Result<String, Status> {
        let snapshots = self.list_snapshots().await?;
        let index = self.world.with_rng(|rng| rng.random_range(0..snapshots.len().max(1)));
        let snapshot = snapshots.into_iter().nth(index);
        snapshot.map(|snapshot| snapshot.id).ok_or_else(|| Status::not_found("no snapshot"))
    }

    fn random_clone(&self) -> String {
        format!("preview{}", self.world.with_rng(|rng| rng.random_range(0..3)))
    }

    /// Sends `message` to the current leader until the answer is final.
    async fn call<M: Clone, R>(
        &mut self,
        message: M,
        method: impl AsyncFn(Control, Request<M>) -> Result<Response<R>, Status>,
    ) -> Result<R, Status> {
        self.request_count += 1;
        loop {
            sleep(RETRY_DELAY).await;
            let Some((_, leader)) = self.world.leader() else { continue };
            let Some(features) = &leader.features else { continue };

            let mut request = Request::new(message.clone());
            request.metadata_mut().insert(request_id::HEADER, self.request_count.into());
            let attempt = method(Control::from(features.core().context.clone()), request);
            match leader.terminated.run_until_cancelled(attempt).await {
                Some(Ok(response)) => return Ok(response.into_inner()),
                Some(Err(status)) if !swarm_client::is_transient(&status) => return Err(status),
                Some(Err(_)) | None => {}
            }
        }
    }
}

/// Declares a service with one volume on `node`.
fn declare(name: &str, node: &str, version: u64) -> ServiceDeclaration {
    let name = format!("{STACK}_{name}");
    let mut spec = service_spec(&name, 1, version);
    // Tasks fail at random, which must not pause an update.
    let failure_action = FailureAction::FailureContinue.into();
    spec.update = Some(UpdateConfig { failure_action, ..UpdateConfig::default() });

    let task = spec.task.get_or_insert_default();
    task.placement.get_or_insert_default().constraints.push(format!("node.id=={node}"));
    task.container.get_or_insert_default().mounts.push(Mount {
        source: format!("{name}-data"),
        target: "/data".to_owned(),
        volume_labels: [(NAMESPACE_LABEL.to_owned(), STACK.to_owned())].into(),
        ..Mount::default()
    });
    ServiceDeclaration { spec: Some(spec), ..ServiceDeclaration::default() }
}
