//! Copies the tagged builds of the other managers, so that a build survives the loss of its node
//! before any service uses it. Only managers take part, because only their tags count in a cluster.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::{Node, PeerAssignment};
use swarm_disk::{DiskSpace, Level};
use swarm_image::ImageError;
use swarm_reference::strip_tag;
use swarm_rpc::peer_client::PeerClient;
use swarm_rpc::{ListTaggedBuildsRequest, TaggedBuild};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{FetchError, Fetcher, ImageRequest, MANAGER_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a build is not copied again after a failure, such as one for another platform.
const RETRY_DELAY: Duration = Duration::from_secs(600);
/// Budget of the copies for all other managers together, in percent of the disk.
const BUDGET_PERCENT: u64 = 20;
/// Maximum number of tags per manager.
const MAX_BUILDS: usize = 1000;

/// Time of the last failed copy, by reference.
type Failures = HashMap<String, Instant>;

impl Fetcher {
    /// Returns this node's tagged builds, newest first.
    pub async fn list_builds(&self) -> Result<Vec<TaggedBuild>, ImageError> {
        let builds = self.images.tagged_builds().await?.into_iter().take(MAX_BUILDS);
        Ok(builds.map(|b| TaggedBuild { tag: b.tag, digest: b.digest, size: b.size }).collect())
    }

    /// Returns the digest that the tag `reference` last had on a manager that is now gone.
    pub fn find_spare(&self, reference: &str) -> Option<String> {
        let managers = self.ready_managers();
        self.images.find_spare(reference, |id| managers.iter().all(|peer| peer.id != id))
    }

    /// Keeps the copies up to date, on the disk of `dir`. Never returns.
    pub async fn keep_spares(self, node_id: IdBuf<Node>, dir: PathBuf) {
        let mut failures = Failures::new();
        loop {
            sleep(POLL_INTERVAL).await;
            failures.retain(|_, failed_at| failed_at.elapsed() < RETRY_DELAY);
            if !self.session.borrow().is_manager(&node_id) {
                continue;
            }

            let mut managers = self.ready_managers();
            managers.retain(|peer| peer.id != node_id.as_str());
            for peer in &managers {
                let share = managers.len() as u64;
                if let Err(error) = self.copy_builds(peer, &dir, share, &mut failures).await {
                    tracing::warn!(%error, node = %peer.hostname, "failed to keep spare builds");
                }
            }
        }
    }

    /// Copies the newest builds of `peer` that fit in one of `shares` parts of the budget.
    async fn copy_builds(
        &self,
        peer: &PeerAssignment,
        dir: &Path,
        shares: u64,
        failures: &mut Failures,
    ) -> Result<(), FetchError> {
        // The copies of a manager that does not respond remain, because they may be the last ones.
        let Some(mut builds) = self.builds_of(peer).await else { return Ok(()) };
        let Some(space) = measure(dir).await else { return Ok(()) };
        retain_within(&mut builds, space.total_bytes / 100 * BUDGET_PERCENT / shares);

        // From here on, a tag that has moved no longer selects its old image.
        let digests = builds.iter().map(|build| (build.tag.clone(), build.digest.clone()));
        self.images.set_spares(&peer.id, BTreeMap::from_iter(digests)).await?;

        for build in builds {
            let reference = format!("{}@{}", strip_tag(&build.tag), build.digest);
            let request = ImageRequest { reference: &reference, task_id: None, restriction: None };
            if failures.contains_key(&reference) || self.images.has_image(&reference) {
                continue;
            }

            let space = measure(dir).await;
            if space.is_some_and(|space| space.check(Level::Warning, build.size).is_ok())
                && let Err(error) = self.get_from_cluster(&request, &drop).await
            {
                tracing::warn!(%error, image = build.tag, "failed to copy spare build");
                failures.insert(reference.clone(), Instant::now());
            }
        }
        Ok(())
    }

    async fn builds_of(&self, peer: &PeerAssignment) -> Option<Vec<TaggedBuild>> {
        let channel = self.credentials.peer_channel(&peer.listen_addr, &peer.id).ok()?;
        let mut client = PeerClient::new(channel);
        let call = client.list_tagged_builds(ListTaggedBuildsRequest {});
        Some(timeout(MANAGER_TIMEOUT, call).await.ok()?.ok()?.into_inner().builds)
    }

    fn ready_managers(&self) -> Vec<Arc<PeerAssignment>> {
        let Some(assignments) = self.assignments.borrow().clone() else { return Vec::new() };
        let session = self.session.borrow();
        let peers = assignments.peers.values();
        peers.filter(|peer| peer.ready && session.is_manager(peer.id())).cloned().collect()
    }
}

/// Keeps the first builds that fit in `budget` bytes, and at least one.
fn retain_within(builds: &mut Vec<TaggedBuild>, budget: u64) {
    let mut total = 0_u64;
    let fits = |build: &&TaggedBuild| {
        total = total.saturating_add(build.size);
        total <= budget
    };
    let count = builds.iter().take_while(fits).count();
    builds.truncate(count.clamp(1, MAX_BUILDS));
}

async fn measure(dir: &Path) -> Option<DiskSpace> {
    let dir = dir.to_owned();
    spawn_blocking(move || DiskSpace::measure(&dir)).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_builds_are_kept_within_the_budget() {
        for (budget, expected) in [(5, 1), (29, 1), (30, 3), (99, 4)] {
            let build = |size| TaggedBuild { size, ..TaggedBuild::default() };
            let mut builds: Vec<_> = [10, 20, 0, 40].map(build).into();
            retain_within(&mut builds, budget);
            assert_eq!(builds.len(), expected, "{budget}");
        }
    }
}
