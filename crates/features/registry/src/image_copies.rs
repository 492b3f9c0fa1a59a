//! Keeps each image that no registry has on two nodes, so that a service with `build:` survives the
//! loss of the node that built it.
//!
//! The leader asks nodes whether they have an image, and records the answers in
//! `Node.image_copies`. An image that any of them has pulled counts as available from a registry,
//! and is not recorded. The simulation of a node failure uses the same records.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_access::error::{ApiError, PeerCallError, call_peer};
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{ImageCopy, Node, NodeRole, Service, ServiceSpec, StackManifest};
use swarm_control::ControlContext;
use swarm_control::volume::reported::sanitize_error;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_orchestrator::meets_constraints;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::{Action, Change, StoreError, View};
use swarm_rpc::peer_client::PeerClient;
use swarm_rpc::{KeepImageRequest, KeepImageResponse};

/// Number of ready nodes that must have each image.
const COPIES: usize = 2;
/// Maximum number of nodes with tasks that are asked for an image, in addition to the managers.
const MAX_TASK_NODES: usize = 4;
/// Maximum number of nodes to which one run tries to copy an image.
const MAX_ATTEMPTS: usize = 3;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const COPY_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Interval between checks, which notice an image that was deleted from a node.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Interval between attempts while an image has too few copies.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Key of the job that removes the records of unused images. It is not a valid reference.
const CLEANUP_KEY: &str = "";

/// Has one job for each image, by reference.
pub(crate) struct ImageCopier(pub ControlContext);

/// Input of a job, whose change runs it again.
#[derive(Clone, PartialEq)]
pub(crate) enum Trigger {
    /// The number of ready nodes, and the nodes with a record of the image that are not ready.
    Image { ready_nodes: usize, lost: Vec<IdBuf<Node>> },
    /// The references that have records but no users.
    Cleanup(BTreeSet<String>),
}

impl Controller for ImageCopier {
    type Input = Trigger;
    const NAME: &'static str = "image-copies";
    const CONCURRENCY: usize = 2;
    const TIMEOUT: Duration = Duration::from_secs(2 * 3600);

    fn is_relevant(change: &Change) -> bool {
        if let Some(service) = change.object::<Service>() {
            let old = change.old::<Service>().filter(|_| change.action == Action::Updated);
            return old.is_none_or(|old| pinned_images(old) != pinned_images(service));
        }

        let Some(node) = change.object::<Node>() else {
            return change.object::<StackManifest>().is_some();
        };
        let old = change.old::<Node>().filter(|_| change.action == Action::Updated);
        old.is_none_or(|old| old.is_ready() != node.is_ready())
    }

    fn inputs(&self, view: &View) -> Jobs<Trigger> {
        let used: BTreeSet<&str> = services_and_revisions(view).flat_map(pinned_images).collect();
        let (ready, lost): (Vec<&Node>, Vec<&Node>) =
            view.all::<Node>().partition(|n| n.is_ready());

        let recorded = view.all::<Node>().flat_map(|node| &node.image_copies);
        let unused = recorded.filter(|copy| !used.contains(copy.reference.as_str()));
        let unused = unused.map(|copy| copy.reference.clone()).collect();
        let mut jobs = vec![(CLEANUP_KEY.to_owned(), Trigger::Cleanup(unused))];

        // A manager without credentials, as in a simulation, cannot contact nodes.
        for reference in used.into_iter().filter(|_| self.0.credentials.is_some()) {
            let holders = lost.iter().filter(|node| node.has_image_copy(reference));
            let lost = holders.map(|node| node.id().to_owned()).collect();
            let ready_nodes = ready.len().min(COPIES);
            jobs.push((reference.to_owned(), Trigger::Image { ready_nodes, lost }));
        }
        jobs.into_iter().collect()
    }

    async fn run(&self, reference: &str, trigger: Trigger) -> Result<Next, JobError> {
        if let Trigger::Cleanup(unused) = trigger {
            for reference in &unused {
                self.forget(reference).await?;
            }
            return Ok(Next::on_change());
        }

        let is_safe = self.replicate(reference).await?;
        Ok(Next::after(if is_safe { CHECK_INTERVAL } else { RETRY_INTERVAL }))
    }
}

impl ImageCopier {
    /// Updates the records of the image, and copies it if necessary. Returns whether it would
    /// survive the loss of a node.
    async fn replicate(&self, reference: &str) -> Result<bool, StoreError> {
        let view = self.0.store.view();
        let mut holders = Vec::new();
        for node in possible_holders(&view, reference) {
            match self.ask(node, reference, false).await {
                Ok(response) if response.was_pulled => {
                    self.forget(reference).await?;
                    return Ok(true);
                }
                Ok(response) if response.is_present => holders.push(node.id()),
                Ok(_) if node.has_image_copy(reference) => {
                    self.record(node.id(), reference, None).await?;
                }
                // A node that does not respond keeps its record, but does not count.
                Ok(_) | Err(_) => {}
            }
        }

        for id in &holders {
            self.record(id, reference, Some(present(reference))).await?;
        }

        // Without any holder, the image is in a registry and still being pulled, or it is lost.
        if holders.is_empty() {
            return Ok(false);
        }

        let mut count = holders.len();
        for node in destinations(&view, reference, &holders).into_iter().take(MAX_ATTEMPTS) {
            if count < COPIES && self.copy_to(node, reference).await? {
                count += 1;
            }
        }
        Ok(count >= COPIES)
    }

    /// Copies the image to the node, and returns whether that succeeded.
    async fn copy_to(&self, node: &Node, reference: &str) -> Result<bool, StoreError> {
        // This record authorizes a worker to fetch the image.
        let wanted = ImageCopy { reference: reference.to_owned(), ..ImageCopy::default() };
        if node.image_copy(reference).is_none_or(|copy| copy.is_present) {
            self.record(node.id(), reference, Some(wanted.clone())).await?;
        }

        let result = match self.ask(node, reference, true).await {
            Ok(_) => present(reference),
            Err(error) => ImageCopy { error: sanitize_error(&error.to_string()), ..wanted },
        };
        let is_present = result.is_present;
        self.record(node.id(), reference, Some(result)).await?;
        Ok(is_present)
    }

    async fn ask(
        &self,
        node: &Node,
        reference: &str,
        copy: bool,
    ) -> Result<KeepImageResponse, AskError> {
        let credentials = self.0.credentials.as_ref().ok_or_else(ApiError::initializing)?;
        let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);
        let channel = credentials.peer_channel(addr, &node.id).map_err(PeerCallError::Channel)?;

        let request = KeepImageRequest { reference: reference.to_owned(), copy };
        let timeout = if copy { COPY_TIMEOUT } else { LOOKUP_TIMEOUT };
        let mut client = PeerClient::new(channel);
        Ok(call_peer(timeout, client.keep_image(request)).await?)
    }

    /// Replaces or removes the node's record of the image.
    async fn record(
        &self,
        node_id: &Id<Node>,
        reference: &str,
        copy: Option<ImageCopy>,
    ) -> Result<(), StoreError> {
        let write = self.0.store.transact(self.0.clock.now(), |tx| {
            let Some(node) = tx.view().get::<Node>(node_id) else { return Ok(()) };
            if node.image_copy(reference) == copy.as_ref() {
                return Ok(());
            }

            let mut node = node.clone();
            node.image_copies.retain(|other| other.reference != reference);
            node.image_copies.extend(copy.clone());
            tx.update(node)
        });
        write.await
    }

    /// Removes all records of the image. The nodes' copies can then be pruned.
    async fn forget(&self, reference: &str) -> Result<(), StoreError> {
        let view = self.0.store.view();
        let nodes: Vec<&Node> =
            view.all::<Node>().filter(|node| node.image_copy(reference).is_some()).collect();
        for node in nodes {
            self.record(node.id(), reference, None).await?;
        }
        Ok(())
    }
}

/// Failure of a request to a node.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error(transparent)]
    Manager(#[from] ApiError),
    #[error(transparent)]
    Call(#[from] PeerCallError),
}

fn present(reference: &str) -> ImageCopy {
    ImageCopy { reference: reference.to_owned(), is_present: true, error: String::new() }
}

/// Returns the references with a digest in the service's spec and in those of its revisions.
fn pinned_images(service: &Service) -> Vec<&str> {
    let revisions = service.history.iter().filter_map(|revision| revision.spec.as_ref());
    let specs = service.spec.iter().chain(&service.previous_spec).chain(revisions);

    let mut images = Vec::new();
    for container in specs.filter_map(ServiceSpec::container) {
        images.extend(container.images().filter(|image| image.contains('@')));
    }
    images
}

/// Returns the services, and those in the revisions of stacks, which a rollback can create again.
fn services_and_revisions(view: &View) -> impl Iterator<Item = &Service> {
    let revisions = view.all::<StackManifest>().flat_map(|manifest| &manifest.services);
    view.all::<Service>().chain(revisions)
}

fn users<'v>(view: &'v View, reference: &str) -> Vec<&'v Service> {
    services_and_revisions(view)
        .filter(|service| pinned_images(service).contains(&reference))
        .collect()
}

/// Returns the ready nodes that probably have the image: the managers, the nodes with a record, and
/// some of those that run its tasks.
fn possible_holders<'v>(view: &'v View, reference: &str) -> Vec<&'v Node> {
    let mut task_nodes: BTreeSet<&Id<Node>> = BTreeSet::new();
    for service in users(view, reference).into_iter().filter(|service| !service.id.is_empty()) {
        for task in view.tasks_by_service(service.id()).filter(|task| task.should_run()) {
            if task_nodes.len() < MAX_TASK_NODES {
                task_nodes.extend(task.node_id());
            }
        }
    }

    let may_have_image = |node: &Node| {
        node.role() == NodeRole::Manager
            || node.image_copy(reference).is_some()
            || task_nodes.contains(node.id())
    };
    view.all::<Node>().filter(|node| node.is_ready() && may_have_image(node)).collect()
}

/// Returns the nodes that may receive a copy, best first. Managers can read all images anyway. A
/// worker gets an image only if a service could run it there.
fn destinations<'v>(view: &'v View, reference: &str, holders: &[&Id<Node>]) -> Vec<&'v Node> {
    // The constraints of a stack's revision count only if no service has the image any more.
    let mut users = users(view, reference);
    if users.iter().any(|service| !service.id.is_empty()) {
        users.retain(|service| !service.id.is_empty());
    }
    let specs: Vec<_> = users.into_iter().filter_map(Service::task_spec).collect();
    let mut nodes: Vec<&Node> = view.all::<Node>().collect();
    nodes.retain(|node| {
        let is_allowed = node.role() == NodeRole::Manager
            || specs.iter().any(|spec| meets_constraints(node, spec));
        is_allowed && node.is_ready() && node.full_disk().is_none() && !holders.contains(&node.id())
    });

    nodes.sort_by_key(|node| {
        let has_failed = node.image_copy(reference).is_some_and(|copy| !copy.error.is_empty());
        (has_failed, node.role() != NodeRole::Manager, node.image_copies.len())
    });
    nodes
}

const IMAGE_SINGLE_COPY: Kind = Kind::new(
    "image-single-copy",
    Severity::Warning,
    "An image that no registry has could not be copied to a second node.",
);

/// Reports the services whose image would be lost with one node.
pub(crate) struct SingleCopies;

impl Check<View> for SingleCopies {
    fn kinds(&self) -> &'static [Kind] {
        &[IMAGE_SINGLE_COPY]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for node in view.all::<Node>() {
            for copy in node.image_copies.iter().filter(|copy| !copy.error.is_empty()) {
                let reference = &copy.reference;
                let holders = view.all::<Node>().filter(|other| other.has_image_copy(reference));
                let holders: Vec<&Node> = holders.filter(|holder| holder.is_ready()).collect();
                let [holder] = holders[..] else { continue };

                let cause = format!(
                    "it exists only on node {}, and the copy to {} failed: {}",
                    holder.hostname(),
                    node.hostname(),
                    copy.error
                );
                let remedy = "resolve the cause, or push the image to a registry";
                report.add(&IMAGE_SINGLE_COPY, Object::named("image", reference), cause, remedy);
            }
        }
    }
}
