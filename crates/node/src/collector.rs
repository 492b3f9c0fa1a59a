//! Runs the garbage collection of logs, images and the build cache.

use std::sync::Arc;
use std::time::Duration;

use swarm_docker_api::Api;
use swarm_engine::LogRetention;
use swarm_engine::image_gc::ImageCollector;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::host::Host;

/// Interval between collections. Shorter than the time needed to pull a large image.
const INTERVAL: Duration = Duration::from_secs(5);

/// Collects until the daemon stops. A panic is fatal for the daemon.
pub fn spawn(host: Arc<Host>, api: Api) {
    let fatal = host.fatal_error.clone();
    let task = tokio::spawn(host.cancel.clone().run_until_cancelled_owned(run(host, api)));
    tokio::spawn(async move {
        if let Err(error) = task.await {
            fatal.send_replace(Some(format!("garbage collection failed: {error}")));
        }
    });
}

async fn run(host: Arc<Host>, api: Api) {
    let watermarks = host.args.image_gc;
    let retention =
        LogRetention { max_age: host.args.log_retention, budget_percent: host.args.log_budget };
    let references = Box::new(host.cluster_references());
    let images = ImageCollector::new(host.engine.clone(), references, watermarks);
    api.builder().set_image_collector(images).await;

    loop {
        sleep(INTERVAL).await;

        // Unlike a log, what this removes can be built or fetched again, so it goes first.
        if let Err(error) = api.builder().collect_garbage().await {
            tracing::warn!(%error, "failed to remove unused images and build cache");
        }

        let engine = host.engine.clone();
        let trimmed = spawn_blocking(move || engine.trim_logs(retention, watermarks)).await;
        if let Err(error) = trimmed.map_err(std::io::Error::from).flatten() {
            tracing::warn!(%error, "failed to remove old logs");
        }
    }
}
