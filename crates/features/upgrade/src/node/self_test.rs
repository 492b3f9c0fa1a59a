//! The checks that a new daemon runs on its own node. The helper processes of the old version keep
//! running, so healthy tasks and traffic alone do not show that the new ones work.

use std::sync::Arc;

use swarm_engine::{Engine, EngineError};
use swarm_overlay_net::{NetError, NodeNet};
use tokio::sync::Mutex;
use tokio::task::JoinError;

#[derive(Debug, thiserror::Error)]
pub(super) enum SelfTestError {
    #[error("failed to run a test container: {0}")]
    Container(#[from] EngineError),
    #[error(transparent)]
    Tunnel(#[from] NetError),
    #[error("swarmd-wireguard still runs the old version")]
    OutdatedTunnel,
    #[error("the self-test was interrupted: {0}")]
    Interrupted(#[from] JoinError),
}

pub(super) struct SelfTest {
    engine: Engine,
    net: NodeNet,
    has_run_container: Arc<Mutex<bool>>,
}

impl SelfTest {
    pub fn new(engine: Engine, net: NodeNet) -> Self {
        Self { engine, net, has_run_container: Arc::default() }
    }

    /// Runs the checks. A successful test container is not run again.
    pub async fn run(&self) -> Result<(), SelfTestError> {
        if self.net.is_tunnel_outdated().await? {
            return Err(SelfTestError::OutdatedTunnel);
        }

        let mut has_run_container = self.has_run_container.clone().lock_owned().await;
        if *has_run_container {
            return Ok(());
        }

        // The task removes its container even if the manager's call is canceled.
        let engine = self.engine.clone();
        let task = tokio::spawn(async move {
            engine.run_self_test().await?;
            *has_run_container = true;
            Ok(())
        });
        task.await?
    }
}
