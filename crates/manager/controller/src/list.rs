//! The list in which controllers are registered.

use swarm_raft_store::Store;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::controller::Controller;
use crate::driver::Driver;
use crate::erased::ErasedController;
use crate::status::Statuses;

/// Controllers that start and stop together: those of one term as leader, or those that run on
/// every manager.
#[derive(Default)]
pub struct Controllers(Vec<ErasedController>);

impl Controllers {
    /// Registers a controller.
    pub fn add(&mut self, controller: impl Controller) {
        self.0.push(ErasedController::new(controller));
    }

    /// Runs the controllers until `stop` is canceled and their runs have ended. No failure of a
    /// controller makes it return earlier. Dropping the future aborts the runs.
    pub async fn run(
        self,
        store: Store,
        clock: Clock,
        statuses: Statuses,
        stop: CancellationToken,
    ) {
        let mut drivers = JoinSet::new();
        for controller in self.0 {
            let driver = Driver::new(controller, &store, clock.clone(), &statuses);
            drivers.spawn(driver.run(stop.clone()));
        }

        while let Some(result) = drivers.join_next().await {
            if let Err(error) = result {
                tracing::error!(%error, "controller stopped unexpectedly");
            }
        }
        stop.cancelled().await;
    }
}
