//! Runs the stored upgrade: starts each batch, checks its nodes, and records their outcomes.
//!
//! A batch is stored before any node learns of it, and each call is idempotent, so a new leader
//! simply repeats the calls. It loses the timers, which extends the deadlines, and tries the
//! workers that have failed to roll back once more.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use swarm_access::error::call_peer;
use swarm_api::cluster::restart_deadline::RESTART_TIMEOUT;
use swarm_api::id::{Id, random_id};
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, ClusterUpgrade, Node, NodeInstall, Task, UpgradeState, Volume};
use swarm_control::ControlContext;
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Replica, StoreError, View};
use swarm_rpc::node_upgrade_client::NodeUpgradeClient;
use swarm_rpc::{InstallPhase, InstallReleaseRequest, InstallReleaseResponse, InstallVerdict};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::control::stored_upgrade;
use crate::plan::{self, Circumstances, Member, Step};
use crate::stopwatch::Stopwatch;
use crate::{health, remote};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a node counts as lost. It exceeds the deadlines of the node's installer.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Time in which every node with a singleton renews its lease. Its heartbeats are at most five
/// seconds apart.
const LEASE_RENEWAL_TIME: Duration = Duration::from_secs(6);
/// Time after the end of an upgrade by which its extended leases have expired, with a margin.
const LEASE_EXPIRY_TIME: Duration = RESTART_TIMEOUT.saturating_add(Duration::from_secs(2));
/// Interval between the checks for that expiry.
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The state of an install after one poll.
enum Progress {
    Finished(Result<(), String>),
    /// The reason is reported if the install times out.
    Pending(String),
}

/// The controller of one leadership term.
pub(crate) struct Rollout {
    context: ControlContext,
    replica: Replica,
    last_change: Stopwatch<ClusterUpgrade>,
    /// For each attempt: whether its node is healthy, and since when.
    health: Mutex<BTreeMap<String, (bool, Instant)>>,
    /// See [`Circumstances::skipped`].
    skipped: Mutex<BTreeMap<String, String>>,
}

impl Controller for Rollout {
    type Input = ClusterUpgrade;
    const NAME: &'static str = "upgrade";
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<ClusterUpgrade> {
        let unfinished = stored_upgrade(view).filter(|upgrade| {
            upgrade.state() == UpgradeState::Running || upgrade.restart_deadline.is_some()
        });
        Jobs::with_input(unfinished.cloned())
    }

    async fn run(&self, _: &str, upgrade: ClusterUpgrade) -> Result<Next, JobError> {
        if upgrade.state() != UpgradeState::Running {
            self.remove_expired_deadline(&upgrade).await?;
            return Ok(Next::after(EXPIRY_POLL_INTERVAL));
        }

        // A leader that was cut off must neither start nor accept an install.
        self.context.managers.read_barrier().await?;
        let view = self.context.store.view();
        if stored_upgrade(&view) != Some(&upgrade) {
            return Ok(Next::after(POLL_INTERVAL));
        }

        let members = plan::members(&view, &self.context.managers.statuses());
        let stalled_for = self.time_since_change(&upgrade);
        let updated = if upgrade.installs.is_empty() {
            let skipped = self.skipped.lock().clone();
            let started_at = upgrade.started_at.map(UnixTime::from);
            let failed_over = plan::failed_over_volumes(view.all(), started_at);
            let circumstances = Circumstances { stalled_for, skipped, failed_over };
            self.take_step(&upgrade, plan::next_step(&upgrade, &members, &circumstances)).await?
        } else if stalled_for < LEASE_RENEWAL_TIME && has_singletons(&view) {
            // No daemon may stop before the leases have been extended to the restart deadline.
            upgrade.clone()
        } else {
            self.poll_batch(&view, &upgrade, &members, stalled_for).await
        };

        if updated != upgrade {
            self.save(&upgrade, &updated).await?;
        }
        Ok(Next::after(POLL_INTERVAL))
    }
}

fn has_singletons(view: &View) -> bool {
    view.all::<Task>().any(|task| task.spec.as_ref().is_some_and(|spec| spec.singleton))
}

fn has_volume_on_down_node(view: &View) -> bool {
    let mut owners = view.all::<Volume>().filter_map(|v| view.get::<Node>(Id::new(&v.node_id)));
    owners.any(Node::is_down)
}

impl Rollout {
    pub fn new(context: ControlContext, replica: Replica) -> Self {
        let last_change = Stopwatch::new();
        Self { context, replica, last_change, health: Mutex::default(), skipped: Mutex::default() }
    }

    /// Returns the time for which `upgrade` has been unchanged, and forgets any previous one.
    fn time_since_change(&self, upgrade: &ClusterUpgrade) -> Duration {
        if self.last_change.value().is_some_and(|previous| previous.id != upgrade.id) {
            self.skipped.lock().clear();
        }
        self.last_change.observe(upgrade)
    }

    /// Removes the restart deadline of an upgrade that has ended, once the monotonic clock shows
    /// that its leases have expired. A new leader then waits only for a regular lease.
    async fn remove_expired_deadline(&self, upgrade: &ClusterUpgrade) -> Result<(), StoreError> {
        // A failover needs the deadline to estimate for how long an isolated node has kept writing.
        if self.time_since_change(upgrade) < LEASE_EXPIRY_TIME
            || has_volume_on_down_node(&self.context.store.view())
        {
            return Ok(());
        }

        let updated = ClusterUpgrade { restart_deadline: None, ..upgrade.clone() };
        self.save(upgrade, &updated).await
    }

    /// Carries out `step`, and returns the upgrade to store.
    async fn take_step(
        &self,
        upgrade: &ClusterUpgrade,
        step: Step,
    ) -> Result<ClusterUpgrade, JobError> {
        let mut upgrade = upgrade.clone();
        self.health.lock().clear();

        match step {
            Step::Wait => {}
            Step::Complete => upgrade.set_state(UpgradeState::Completed),
            Step::Fail(error) => {
                upgrade.set_state(UpgradeState::Failed);
                upgrade.error = error;
            }
            Step::Install(node_ids) => {
                let previous = upgrade.restart_deadline.map_or(UnixTime::EPOCH, UnixTime::from);
                let deadline = previous.max(self.context.clock.now() + RESTART_TIMEOUT);
                upgrade.restart_deadline = Some(deadline.into());

                for node_id in node_ids {
                    upgrade.installs.push(NodeInstall {
                        node_id,
                        attempt_id: random_id(),
                        version: upgrade.to_version.clone(),
                        is_rollback: upgrade.is_rollback,
                        started_at: Some(self.context.clock.now().into()),
                    });
                }
            }
            Step::TransferLeadership(node_ids) => {
                let is_eligible = move |manager: &swarm_raft_store::Member| {
                    node_ids.iter().any(|id| id == manager.node_id.as_str())
                };
                self.replica.transfer_leadership_to(is_eligible).await?;
            }
        }
        Ok(upgrade)
    }

    /// Stores `updated`, unless a rollback has replaced `expected` in the meantime.
    async fn save(
        &self,
        expected: &ClusterUpgrade,
        updated: &ClusterUpgrade,
    ) -> Result<(), StoreError> {
        let write = self.context.store.transact(self.context.clock.now(), |tx| {
            let Some(cluster) = tx.view().cluster() else { return Ok(()) };
            if cluster.upgrade.as_ref() != Some(expected) {
                return Ok(());
            }

            let cluster = Cluster { upgrade: Some(updated.clone()), ..cluster.clone() };
            tx.update(cluster)
        });
        write.await
    }

    /// Polls the nodes of the current batch, and returns the upgrade without the finished ones.
    async fn poll_batch(
        &self,
        view: &View,
        upgrade: &ClusterUpgrade,
        members: &[Member],
        stalled_for: Duration,
    ) -> ClusterUpgrade {
        // The other nodes of the batch may be restarting, or be the ones that are broken.
        let mut peers = members.to_vec();
        peers.retain(|peer| upgrade.installs.iter().all(|install| install.node_id != peer.id));

        let mut installs = Vec::new();
        let mut polls = Vec::new();
        let mut updated = upgrade.clone();
        for install in &upgrade.installs {
            let node = view.get::<Node>(Id::new(&install.node_id));
            let member = members.iter().find(|member| member.id == install.node_id);
            let (Some(node), Some(member)) = (node, member) else {
                // The admin has removed the node.
                plan::finish_install(&mut updated, install, &Ok(()));
                continue;
            };
            installs.push((install, member));
            polls.push(self.poll(Subject { view, install, node, member, peers: &peers }));
        }

        let results = join_all(polls).await;
        for ((install, member), progress) in installs.into_iter().zip(results) {
            let outcome = match progress {
                Progress::Finished(outcome) => outcome,
                Progress::Pending(_) if stalled_for < INSTALL_TIMEOUT => continue,
                Progress::Pending(reason) => Err(format!("timed out: {reason}")),
            };
            let outcome = match outcome.map_err(|error| format!("{}: {error}", member.name)) {
                Err(error) if install.is_rollback && !member.is_manager() => {
                    self.skipped.lock().insert(member.id.clone(), error);
                    Ok(())
                }
                outcome => outcome,
            };
            plan::finish_install(&mut updated, install, &outcome);
        }
        updated
    }

    async fn poll(&self, subject: Subject<'_>) -> Progress {
        let channel = match remote::channel(&self.context, subject.node) {
            Ok(channel) => channel,
            Err(error) => return Progress::Pending(error),
        };

        let mut client = NodeUpgradeClient::new(channel.clone());
        let request = InstallReleaseRequest { install: Some(subject.install.clone()) };
        let response = match call_peer(remote::CALL_TIMEOUT, client.install_release(request)).await
        {
            Ok(response) => response,
            Err(error) if remote::is_rejection(&error) => {
                return Progress::Finished(Err(remote::describe(&error)));
            }
            Err(error) => return Progress::Pending(remote::describe(&error)),
        };

        let job = response.job.clone().unwrap_or_default();
        let error = remote::sanitized(&job.error);
        match job.phase() {
            // The plan would select the node again until its new version is in the store.
            InstallPhase::Installed if subject.member.runs(&subject.install.version) => {
                Progress::Finished(Ok(()))
            }
            InstallPhase::RolledBack => {
                let running = remote::sanitized(&response.running_version);
                Progress::Finished(Err(format!("{error}; the node has returned to {running}")))
            }
            InstallPhase::RollbackFailed => {
                Progress::Finished(Err(format!("{error}; reinstall swarmd on the node manually")))
            }
            InstallPhase::Verifying => {
                Progress::Pending(self.verify(channel, &subject, &response).await)
            }
            InstallPhase::Installing | InstallPhase::Installed | InstallPhase::RollingBack => {
                Progress::Pending("the installation did not finish".into())
            }
        }
    }

    /// Checks a node's health, and sends it the verdict once that is conclusive. Returns the reason
    /// why the install has not finished.
    async fn verify(
        &self,
        channel: Channel,
        subject: &Subject<'_>,
        response: &InstallReleaseResponse,
    ) -> String {
        let attempt_id = subject.install.attempt_id.clone();
        let health = subject.check_health(&channel, response).await;
        let lasted = self.record_health(&attempt_id, health.is_ok());
        if !health::is_conclusive(health.is_ok(), lasted) {
            return "the node did not become healthy".into();
        }

        let verdict = InstallVerdict { attempt_id, error: health.err().unwrap_or_default() };
        let mut client = NodeUpgradeClient::new(channel);
        match call_peer(remote::CALL_TIMEOUT, client.conclude_install(verdict)).await {
            Ok(_) => "the installer did not finish".into(),
            Err(error) => remote::describe(&error),
        }
    }

    /// Returns the time for which the checks of an attempt have had this result.
    fn record_health(&self, attempt_id: &str, is_healthy: bool) -> Duration {
        let now = (is_healthy, Instant::now());
        let mut health = self.health.lock();
        let entry = health.entry(attempt_id.to_owned()).or_insert(now);
        if entry.0 != is_healthy {
            *entry = now;
        }
        entry.1.elapsed()
    }
}

/// A node that is installing, and its surroundings.
struct Subject<'a> {
    view: &'a View,
    install: &'a NodeInstall,
    node: &'a Node,
    member: &'a Member,
    /// The nodes with which it must exchange traffic.
    peers: &'a [Member],
}

impl Subject<'_> {
    async fn check_health(
        &self,
        channel: &Channel,
        response: &InstallReleaseResponse,
    ) -> Result<(), String> {
        // A node stays ready while its daemon restarts. The stored version shows that it is the new
        // daemon that has registered.
        let version = &self.install.version;
        if !(self.member.runs(version) && self.member.is_healthy && response.has_session) {
            return Err(format!("the node did not become ready with version {version}"));
        }

        // The peers of a rollback run the version that is suspected to be broken.
        if self.install.is_rollback {
            return Ok(());
        }

        if !response.self_test_error.is_empty() {
            return Err(remote::sanitized(&response.self_test_error));
        }

        // A reboot ends all tasks, whichever version runs afterward.
        let was_interrupted = response.job.as_ref().is_some_and(|job| job.starts > 1);
        if !was_interrupted && let Some(task) = self.find_failed_task() {
            return Err(health::describe_failure(task));
        }
        remote::check_traffic(channel, self.view, self.node, self.peers).await
    }

    fn find_failed_task(&self) -> Option<&Task> {
        let started_at = self.install.started_at.map_or(UnixTime::EPOCH, UnixTime::from);
        let mut tasks = self.view.tasks_by_node(Id::new(&self.node.id));
        tasks.find(|task| health::has_failed_since(task, started_at))
    }
}
