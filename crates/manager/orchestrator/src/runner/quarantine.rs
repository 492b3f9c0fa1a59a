//! Keeps objects whose pass panics from holding up the others.
//!
//! A pass is pure, so after a panic it can be repeated for each object alone, without committing
//! anything. An object for which this *trial* panics is left out of the passes and reported. Its
//! trial is repeated with backoff until it succeeds, usually because the object was updated or
//! removed.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;
use swarm_api::{Node, Service, Volume};
use swarm_controller::{Supervisor, panic_message};
use swarm_raft_store::View;

use super::Runner;
use crate::Scope;

/// A part of a scope that can be reconciled alone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// The allocation of subnets, which covers all networks.
    Networks,
    Service(IdBuf<Service>),
    Volume(IdBuf<Volume>),
    Node(IdBuf<Node>),
}

impl Subject {
    fn all_in(scope: &Scope, view: &View) -> Vec<Subject> {
        let mut subjects = Vec::new();
        if scope.full || scope.allocate_networks {
            subjects.push(Subject::Networks);
        }
        subjects.extend(scope.services(view).into_iter().map(Subject::Service));
        subjects.extend(scope.volumes(view).into_iter().map(Subject::Volume));
        subjects.extend(scope.nodes(view).into_iter().map(Subject::Node));
        subjects
    }

    fn add_to(&self, scope: &mut Scope) {
        match self {
            Subject::Networks => {
                scope.allocate_networks = true;
                scope.retry_waiting = true;
            }
            Subject::Service(id) => {
                scope.services.insert(id.clone());
            }
            Subject::Volume(id) => scope.add_volume(id),
            Subject::Node(id) => {
                scope.nodes_to_enforce.insert(id.clone());
            }
        }
    }

    /// Removes the subject from a scope that is not full.
    fn remove_from(&self, scope: &mut Scope, view: &View) {
        match self {
            Subject::Networks => scope.allocate_networks = false,
            Subject::Service(id) => {
                scope.skipped_services.insert(id.clone());
            }
            Subject::Volume(id) => {
                scope.volumes = scope.volumes(view);
                scope.all_volumes = false;
                scope.volumes.remove(id);
            }
            Subject::Node(id) => {
                scope.nodes.remove(id);
                scope.nodes_to_enforce.remove(id);
            }
        }
    }

    /// Returns the name under which the subject is reported.
    fn job_key(&self) -> String {
        match self {
            Subject::Networks => "networks".to_owned(),
            Subject::Service(id) => format!("service/{id}"),
            Subject::Volume(id) => format!("volume/{id}"),
            Subject::Node(id) => format!("node/{id}"),
        }
    }
}

/// The subjects that passes leave out.
#[derive(Default)]
pub(super) struct Quarantine {
    retry_times: BTreeMap<Subject, UnixTime>,
}

impl Quarantine {
    /// Removes the quarantined subjects from a scope that is not full.
    pub(super) fn exclude_from(&self, scope: &mut Scope, view: &View) {
        // The scope of a failed pass is used again, and its services may have recovered since.
        scope.skipped_services.clear();

        for subject in self.retry_times.keys() {
            subject.remove_from(scope, view);
        }
    }

    pub(super) fn next_retry(&self) -> Option<UnixTime> {
        self.retry_times.values().min().copied()
    }
}

impl Runner {
    /// Quarantines the subjects that made the last pass panic. Returns whether it found any.
    pub(super) async fn quarantine_culprits(&mut self, supervisor: &Supervisor) -> bool {
        // If a pass over nothing panics, every trial would, and no subject is to blame.
        if self.run_trial(Scope::default()).is_err() {
            return false;
        }

        // A pass also reconciles the services whose tasks it evicts, so the culprit can be outside
        // its scope.
        for scope in [self.scope.clone(), Scope::full()] {
            let mut has_culprit = false;
            for subject in Subject::all_in(&scope, &self.store.view()) {
                if !self.quarantine.retry_times.contains_key(&subject) {
                    has_culprit |= self.quarantine_if_panics(&subject, supervisor).await;
                }
            }

            if has_culprit {
                return true;
            }
        }
        false
    }

    /// Repeats the trials that are due, and requests a full pass if a subject has recovered.
    pub(super) async fn retry_quarantined(&mut self, supervisor: &Supervisor) {
        if self.quarantine.retry_times.is_empty() {
            return;
        }

        let now = self.clock.now();
        let due = self.quarantine.retry_times.extract_if(.., |_, time| *time <= now);
        let due: Vec<Subject> = due.map(|(subject, _)| subject).collect();

        for subject in due {
            if !self.quarantine_if_panics(&subject, supervisor).await {
                supervisor.record_success(&subject.job_key());

                // Its tasks may have been exempt from eviction, on any node.
                self.scope.full = true;
            }
        }
    }

    /// Runs the subject's trial. Returns whether it panicked.
    async fn quarantine_if_panics(&mut self, subject: &Subject, supervisor: &Supervisor) -> bool {
        // Thousands of trials in a row must not occupy this thread.
        tokio::task::yield_now().await;

        let mut scope = Scope::default();
        subject.add_to(&mut scope);
        let Err(panic) = self.run_trial(scope) else { return false };

        let delay = supervisor.record_panic(&subject.job_key(), panic_message(&*panic));
        self.quarantine.retry_times.insert(subject.clone(), self.clock.now() + delay);

        // Only a pass over the subject resets its timer, so an expired one would fire continuously.
        match subject {
            Subject::Service(id) => {
                self.wakeup_times.remove(id);
            }
            Subject::Volume(id) => {
                self.volume_wakeup_times.remove(id);
            }
            Subject::Networks | Subject::Node(_) => {}
        }
        true
    }

    /// Computes a plan for exactly this scope and discards it. Fails with the payload of a panic.
    fn run_trial(&mut self, scope: Scope) -> std::thread::Result<()> {
        let scope = Scope { is_isolated: true, ..scope };
        let now = self.clock.now();
        self.cache.update(&self.store.view());

        let trial = AssertUnwindSafe(|| (self.planner)(&self.cache, now, &scope));
        let Err(panic) = catch_unwind(trial) else { return Ok(()) };

        self.discard_cache();
        Err(panic)
    }
}
