//! Managed volumes on this node. Every action is derived from the assignments and the disk, so any
//! step can be repeated after a crash.
//!
//! - `plan`: the pure decisions; `reconciler`: applies them and supervises the operations.
//! - `operation`: the steps that operations share; `destination` and `source`: the two sides of a
//!   move; `backup`; `restore`; `command`: the shell commands of both; `trial`: containers on
//!   restored data.
//! - `ownership`: ends a backup when its volume may be on another node.
//! - `standby`: the two sides of a standby refresh, and failover.
//! - `snapshot`: a copy on the same node, at one instant with the other volumes of a stack.
//! - `service`: the `VolumeData` service; `relay`: the data path of a move.
//! - `report`: reports to the managers; `inventory`: the node's named volumes and their sizes.
//! - `recent_nodes`: the nodes that managers must wait for if a recovery loses their join.
//! - `binding`: the wait of a task for its copies; `predecessor`: its wait for stopping tasks that
//!   use them.

mod backup;
mod binding;
mod command;
mod context;
mod destination;
mod inventory;
mod operation;
mod ownership;
mod plan;
mod predecessor;
mod recent_nodes;
mod reconciler;
mod relay;
mod report;
pub mod repository;
mod restore;
mod service;
mod snapshot;
mod source;
mod standby;
pub(crate) mod trial;

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use self::binding::{Waiting, required_copies};
use self::context::Context;
pub use self::context::VolumesConfig;
pub use self::operation::min_free_bytes;
use self::reconciler::Reconciler;
pub use self::service::VolumeDataService;
use self::trial::Trials;
use crate::session_state::SessionState;

/// Handle to the managed volumes of this node. Clones share the same state.
#[derive(Clone)]
pub struct Volumes {
    context: Arc<Context>,
    session: watch::Receiver<SessionState>,
}

impl Volumes {
    pub(crate) fn new(config: VolumesConfig, session: watch::Receiver<SessionState>) -> Self {
        Self { context: Arc::new(Context::new(config, session.clone())), session }
    }

    /// Executes the assignments and sends reports until canceled.
    pub(crate) async fn run(self, trials: Arc<dyn Trials>, cancel: CancellationToken) {
        let recent = recent_nodes::load(&self.context).await;
        let mut reconciler = Reconciler::new(self.context.clone(), trials);
        tokio::select! {
            () = cancel.cancelled() => {}
            () = reconciler.run() => {}
            () = recent_nodes::run(&self.context, recent) => {}
            () = inventory::run(&self.context) => {}
            () = self.context.reports.run(self.session.clone()) => {}
        }
        reconciler.shutdown().await;
    }

    /// Returns the gRPC service for other nodes.
    pub fn service(&self) -> VolumeDataService {
        VolumeDataService::new(self.context.clone(), self.session.clone())
    }

    /// Waits until a container can use all `bindings`. `on_wait` receives the reason for the wait.
    pub(crate) async fn wait_for(
        &self,
        bindings: &[swarm_api::VolumeBinding],
        on_wait: impl FnMut(Waiting),
    ) {
        binding::wait(&self.context, bindings, on_wait).await;
    }

    /// Waits until no stopping task of the same service uses a volume of `task`. `on_wait` receives
    /// a status message.
    pub(crate) async fn wait_for_predecessors(
        &self,
        task: &swarm_api::Task,
        on_wait: impl FnMut(String),
    ) {
        predecessor::wait(&self.context, task, on_wait).await;
    }
}
