//! Fetches the images of a rolling update before this node's task is replaced.
//!
//! A prefetch is an ordinary fetch on behalf of the outdated task, with the restriction of the new
//! image. It is tried once. If it fails, the replacement fetches the image and reports the error.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_api::{ImagePrefetch, PullPolicy, RegistryAuth, Task, stack};

use super::{FetchError, Fetcher, ImageRequest};
use crate::assignment::Assignments;
use crate::images::restriction;

impl Fetcher {
    /// Serves the prefetch requests in the assignments, one at a time.
    pub(crate) async fn run_prefetches(self) {
        let mut receiver = self.assignments.clone();
        let mut attempted: BTreeSet<String> = BTreeSet::new();

        loop {
            let assignments = receiver.borrow_and_update().clone().unwrap_or_default();
            attempted.retain(|reference| is_wanted(&assignments, reference));

            let next = next_request(&assignments, &attempted);
            let Some((task, image)) = next else {
                // The assignments contain secrets, which must not outlive their revocation.
                drop(assignments);
                if receiver.changed().await.is_err() {
                    return;
                }
                continue;
            };

            let auth = assignments.registry_auths.get(task.service_id()).cloned();
            drop(assignments);
            attempted.insert(image.reference.clone());

            tokio::select! {
                () = self.wait_until_unwanted(&image.reference) => {}
                result = self.prefetch(&task, &image, auth.as_deref()) => {
                    if let Err(error) = result {
                        tracing::info!(image = %image.reference, %error, "failed to prefetch image");
                    }
                }
            }
        }
    }

    async fn prefetch(
        &self,
        task: &Task,
        image: &ImagePrefetch,
        auth: Option<&RegistryAuth>,
    ) -> Result<(), FetchError> {
        let stack = stack::namespace(task.service_annotations.as_ref());
        let restriction = restriction::from_access(image.allowed_sources(), stack);
        let request =
            ImageRequest { reference: &image.reference, task_id: Some(task.id()), restriction };

        let fetched = match image.pull_policy() {
            PullPolicy::Never => self.get_from_cluster(&request, &drop).await?,
            PullPolicy::Always | PullPolicy::Missing => {
                self.get_or_fetch(&request, auth, &drop).await?
            }
        };

        // The node that built or loaded the image may not have unpacked it yet.
        self.images.unpack_layers(&fetched.layers).await?;
        Ok(())
    }

    async fn wait_until_unwanted(&self, reference: &str) {
        let mut receiver = self.assignments.clone();
        let unwanted = receiver.wait_for(|latest| {
            latest.as_ref().is_none_or(|assignments| !is_wanted(assignments, reference))
        });
        // An error means that the agent is stopping.
        let _ = unwanted.await;
    }
}

/// Returns a request for an image that is not in `attempted`, and the task that has it.
fn next_request(
    assignments: &Assignments,
    attempted: &BTreeSet<String>,
) -> Option<(Arc<Task>, ImagePrefetch)> {
    for task in assignments.tasks.values().filter(|task| task.should_run()) {
        for image in &task.prefetch_images {
            if !attempted.contains(&image.reference) {
                return Some((task.clone(), image.clone()));
            }
        }
    }
    None
}

/// Returns whether a task requests a prefetch of the image. An update that is paused, rolled back
/// or superseded withdraws its requests.
fn is_wanted(assignments: &Assignments, reference: &str) -> bool {
    let mut tasks = assignments.tasks.values();
    tasks.any(|task| task.should_run() && task.image_prefetch(reference).is_some())
}
