//! Each invariant must report a deliberate violation and accept valid states.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, Secret, SecretSpec, Task, TaskState, TaskStatus};
use swarm_raft_store::{Store, StoreError, Transaction};

use super::*;

mod placement;

type LogPosition = (u64, u64);
type Write = Box<dyn Fn(&mut Transaction) -> Result<(), StoreError> + Sync>;

/// Builder for an observation of one replica.
#[derive(Default)]
struct Fixture {
    host: usize,
    before: ObservedState,
    status: ReplicaStatus,
    new_entries: Vec<EntrySummary>,
    view: View,
    digest: Option<u64>,
}

impl Fixture {
    fn on_host(host: usize) -> Self {
        let status = ReplicaStatus { raft_id: host as u64 + 1, ..ReplicaStatus::default() };
        Self { host, status, ..Self::default() }
    }

    /// Sets the log to new entries with these terms, starting at index 1. Digests are derived from
    /// the term and index.
    fn with_log(mut self, terms: &[u64]) -> Self {
        let entry = |(offset, term): (usize, &u64)| EntrySummary {
            term: *term,
            index: offset as u64 + 1,
            digest: *term * 100 + offset as u64,
        };
        self.new_entries = terms.iter().enumerate().map(entry).collect();
        self.before.log = self.new_entries.clone();
        self.status.last = self.new_entries.last().map(|e| (e.term, e.index));
        self
    }

    fn with_commit(mut self, position: LogPosition) -> Self {
        self.status.committed = Some(position);
        self
    }

    fn leader_in_term(mut self, term: u64) -> Self {
        (self.status.is_leader, self.status.current_term) = (true, term);
        self
    }

    fn with_store(mut self, view: View, digest: u64) -> Self {
        (self.view, self.digest) = (view, Some(digest));
        self
    }

    fn check(&self, invariant: &mut impl Invariant) -> Result<(), String> {
        invariant.check(&Observation {
            host: self.host,
            previous: &self.before,
            status: &self.status,
            new_entries: &self.new_entries,
            view: &self.view,
            store_digest: self.digest,
        })
    }

    /// Asserts that `invariant` fails with a message that starts with `name`.
    fn assert_violates(&self, invariant: &mut impl Invariant, name: &str) {
        let message = self.check(invariant).unwrap_err();
        assert!(message.starts_with(name), "{message}");
    }
}

/// Returns the store view after each transaction.
fn views(writes: Vec<Write>) -> Vec<View> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let store = Store::standalone();
    let after = writes.into_iter().map(|write| {
        runtime.block_on(store.transact(UnixTime::EPOCH, |tx| write(tx))).unwrap();
        store.view()
    });
    after.collect()
}

fn secret(id: &str, name: &str) -> Secret {
    let annotations = Some(Annotations { name: name.into(), ..Annotations::default() });
    let spec = Some(SecretSpec { annotations, ..SecretSpec::default() });
    Secret { id: id.into(), spec, ..Secret::default() }
}

#[test]
fn detects_two_leaders_in_state_or_rpcs() {
    let mut invariant = election_safety::ElectionSafety::default();
    Fixture::on_host(0).leader_in_term(3).check(&mut invariant).unwrap();
    Fixture::on_host(0).leader_in_term(3).check(&mut invariant).unwrap();
    Fixture::on_host(1).leader_in_term(4).check(&mut invariant).unwrap();
    Fixture::on_host(1).leader_in_term(3).assert_violates(&mut invariant, "election safety");
    let rpc = |leader| RpcSummary {
        target: 1,
        term: 4,
        leader: Some(leader),
        description: String::new(),
    };
    invariant.observe_rpc(&rpc(2)).unwrap();
    assert!(invariant.observe_rpc(&rpc(3)).is_err());
}

#[test]
fn detects_mismatched_logs() {
    let mut invariant = log_matching::LogMatching::default();
    Fixture::on_host(0).with_log(&[1, 1, 2]).check(&mut invariant).unwrap();
    Fixture::on_host(1).with_log(&[1, 1, 3]).check(&mut invariant).unwrap();
    Fixture::on_host(2).with_log(&[1, 3, 3]).assert_violates(&mut invariant, "log matching");
    let mut other = Fixture::on_host(2).with_log(&[1, 1, 2]);
    other.new_entries[2].digest = 7;
    other.assert_violates(&mut invariant, "log matching");
}

#[test]
fn detects_leader_missing_committed_entry() {
    let mut invariant = leader_completeness::LeaderCompleteness::default();
    Fixture::on_host(0)
        .with_log(&[1, 2])
        .with_commit((2, 2))
        .leader_in_term(2)
        .check(&mut invariant)
        .unwrap();
    Fixture::on_host(1).with_log(&[1, 2, 3]).leader_in_term(3).check(&mut invariant).unwrap();
    Fixture::on_host(2)
        .with_log(&[1])
        .leader_in_term(4)
        .assert_violates(&mut invariant, "leader completeness");
}

#[test]
fn detects_overwritten_or_truncated_committed_entry() {
    let mut invariant = committed_is_immutable::CommittedIsImmutable::default();
    Fixture::on_host(0).with_log(&[1, 2]).with_commit((2, 2)).check(&mut invariant).unwrap();
    Fixture::on_host(1).with_log(&[1, 3]).with_commit((1, 1)).check(&mut invariant).unwrap();
    Fixture::on_host(1)
        .with_log(&[1, 3])
        .with_commit((3, 2))
        .assert_violates(&mut invariant, "committed is immutable");
    Fixture::on_host(2)
        .with_log(&[1])
        .with_commit((2, 2))
        .assert_violates(&mut invariant, "committed is immutable");
}

#[test]
fn detects_term_regression_and_double_vote_unless_wiped() {
    let vote = |term, voted_for, vote_won| {
        let mut fixture = Fixture::on_host(0);
        let status = &mut fixture.status;
        (status.vote_term, status.voted_for, status.vote_committed) = (term, voted_for, vote_won);
        fixture
    };
    let mut invariant = monotonic_term::MonotonicTerm::default();
    vote(3, 1, false).check(&mut invariant).unwrap();
    vote(3, 2, true).check(&mut invariant).unwrap();
    vote(3, 1, true).assert_violates(&mut invariant, "monotonic term");
    vote(2, 1, false).assert_violates(&mut invariant, "monotonic term");
    invariant.reset_host(0);
    vote(1, 2, false).check(&mut invariant).unwrap();
}

#[test]
fn detects_progress_regression() {
    let mut invariant = monotonic_progress::MonotonicProgress;
    let mut fixture = Fixture::on_host(0).with_commit((2, 5));
    fixture.before.status.committed = Some((2, 4));
    fixture.check(&mut invariant).unwrap();
    fixture.before.status.committed = Some((2, 6));
    fixture.assert_violates(&mut invariant, "monotonic commit");
    let mut fixture = Fixture::on_host(0);
    fixture.before.status.applied = Some((1, 1));
    fixture.assert_violates(&mut invariant, "monotonic apply");
    let mut fixture = Fixture::on_host(0);
    fixture.before.version = 1;
    fixture.assert_violates(&mut invariant, "monotonic apply");
}

#[test]
fn detects_diverging_stores() {
    let mut invariant = state_machine_safety::StateMachineSafety::default();
    Fixture::on_host(0).with_store(View::default(), 1).check(&mut invariant).unwrap();
    Fixture::on_host(1).with_store(View::default(), 1).check(&mut invariant).unwrap();
    Fixture::on_host(2)
        .with_store(View::default(), 2)
        .assert_violates(&mut invariant, "state machine safety");
}

#[test]
fn detects_version_regression_until_restart() {
    let change = |tx: &mut Transaction| {
        let mut changed = tx.view().get::<Secret>(Id::new("a")).cloned().unwrap_or_default();
        changed.spec.get_or_insert_default().data = b"new".to_vec();
        tx.update(changed)
    };
    let snapshots = views(vec![Box::new(|tx| tx.create(secret("a", "x"))), Box::new(change)]);
    let [old, new] = &snapshots[..] else { panic!("expected two views") };
    let mut invariant = version_monotonic::VersionMonotonic::default();
    Fixture::on_host(0).with_store(new.clone(), 2).check(&mut invariant).unwrap();
    Fixture::on_host(1).with_store(old.clone(), 1).check(&mut invariant).unwrap();
    Fixture::on_host(0)
        .with_store(old.clone(), 1)
        .assert_violates(&mut invariant, "version monotonic");
    let mut restarted = Fixture::on_host(0).with_store(old.clone(), 1);
    restarted.before.generation = 1;
    restarted.check(&mut invariant).unwrap();
}

#[test]
fn detects_task_state_regression_or_node_change() {
    let task = |state: TaskState, node: &str| Task {
        id: "t".into(),
        node_id: node.into(),
        status: Some(TaskStatus { state: state as i32, ..TaskStatus::default() }),
        ..Task::default()
    };
    let view_with = |task: Task| views(vec![Box::new(move |tx| tx.create(task.clone()))]).remove(0);
    let mut invariant = task_states::TaskStates::default();
    Fixture::on_host(0)
        .with_store(view_with(task(TaskState::Pending, "")), 1)
        .check(&mut invariant)
        .unwrap();
    Fixture::on_host(0)
        .with_store(view_with(task(TaskState::Running, "n1")), 2)
        .check(&mut invariant)
        .unwrap();
    Fixture::on_host(0)
        .with_store(view_with(task(TaskState::Running, "n2")), 3)
        .assert_violates(&mut invariant, "task states");
    let mut invariant = task_states::TaskStates::default();
    Fixture::on_host(0)
        .with_store(view_with(task(TaskState::Running, "n1")), 1)
        .check(&mut invariant)
        .unwrap();
    Fixture::on_host(0)
        .with_store(view_with(task(TaskState::Assigned, "n1")), 2)
        .assert_violates(&mut invariant, "task states");
}

#[test]
fn accepts_unique_names() {
    // The store rejects duplicate names, so a violation cannot be constructed here. See the store's
    // model test.
    let snapshots = views(vec![Box::new(|tx| {
        tx.create(secret("a", "x"))?;
        tx.create(secret("b", "y"))
    })]);
    let mut invariant = unique_names::UniqueNames;
    Fixture::on_host(0).with_store(snapshots[0].clone(), 1).check(&mut invariant).unwrap();
}
