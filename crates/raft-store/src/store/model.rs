//! Model-based tests. Random single and batched transactions run against the store and a map-based
//! model. The results and state must match, including on another replica, for a subscriber, and
//! after a snapshot restore.

use std::collections::BTreeMap;

use proptest::prelude::*;
use prost::Message;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, ConfigReference, ContainerSpec, Kind, NetworkAttachmentConfig, Object,
    RaftCommand, Secret, SecretReference, SecretSpec, Service, ServiceSpec, Task, TaskSpec,
    TaskState,
};

use super::*;
use crate::disk::seal::Sealer;
use crate::raft::SnapshotMeta;
use crate::raft::snapshot::{SnapshotDecoder, SnapshotFile, encode_chunks, item_count};
use crate::raft::wire::SnapshotEnd;
use crate::tables::apply::{AppliedCommand, apply};
use crate::tables::state::State;
use crate::{Action, Change};

/// Source of the version that an update is based on.
#[derive(Debug, Clone, Copy)]
enum VersionSource {
    /// The transaction's current view.
    Current,
    /// The store before the command.
    Before,
    Missing,
}

/// Random operation. IDs and names come from small ranges to provoke conflicts.
#[derive(Debug, Clone)]
enum Step {
    CreateSecret { id: u8, name: u8 },
    RenameSecret { id: u8, name: u8, source: VersionSource },
    RemoveSecret { id: u8 },
    PutTask { id: u8, row: TaskRow },
    RemoveTask { id: u8 },
    PutService { id: u8, row: ServiceRow },
    RemoveService { id: u8 },
}

/// Service, node, slot and desired state of a task.
type TaskRow = (u8, u8, u8, u8);
/// Bit masks of the secrets, configs and networks that a service references.
type ServiceRow = (u8, u8, u8);

const DESIRED_STATES: [TaskState; 3] = [TaskState::Ready, TaskState::Running, TaskState::Shutdown];

fn step_strategy() -> impl Strategy<Value = Step> {
    let id_range = || 0..6_u8;
    let small_range = || 0..3_u8;
    let source = prop_oneof![
        8 => Just(VersionSource::Current),
        2 => Just(VersionSource::Before),
        1 => Just(VersionSource::Missing),
    ];
    prop_oneof![
        2 => (id_range(), id_range()).prop_map(|(id, name)| Step::CreateSecret { id, name }),
        2 => (id_range(), id_range(), source)
            .prop_map(|(id, name, source)| Step::RenameSecret { id, name, source }),
        1 => id_range().prop_map(|id| Step::RemoveSecret { id }),
        4 => (0..12_u8, (small_range(), small_range(), small_range(), small_range()))
            .prop_map(|(id, row)| Step::PutTask { id, row }),
        1 => (0..12_u8).prop_map(|id| Step::RemoveTask { id }),
        2 => (small_range(), (0..8_u8, 0..8_u8, 0..8_u8))
            .prop_map(|(id, row)| Step::PutService { id, row }),
        1 => small_range().prop_map(|id| Step::RemoveService { id }),
    ]
}

fn secret(id: u8, name: u8) -> Secret {
    let annotations = Annotations { name: format!("n{name}"), ..Annotations::default() };
    let spec =
        SecretSpec { annotations: Some(annotations), data: vec![name], ..Default::default() };
    Secret { id: format!("s{id}"), spec: Some(spec), ..Secret::default() }
}

fn task(id: u8, (service, node, slot, desired): TaskRow) -> Task {
    Task {
        id: format!("t{id:02}"),
        service_id: format!("v{service}"),
        node_id: format!("h{node}"),
        slot: slot.into(),
        desired_state: DESIRED_STATES[usize::from(desired)] as i32,
        ..Task::default()
    }
}

fn bit_indices(mask: u8) -> impl Iterator<Item = u8> {
    (0..3).filter(move |bit| mask & 1 << bit != 0)
}

fn service(id: u8, (secrets, configs, networks): ServiceRow) -> Service {
    let secrets = bit_indices(secrets)
        .map(|n| SecretReference { secret_id: format!("r{n}"), ..SecretReference::default() });
    let configs = bit_indices(configs)
        .map(|n| ConfigReference { config_id: format!("r{n}"), ..ConfigReference::default() });
    let networks = bit_indices(networks).map(|n| NetworkAttachmentConfig {
        target: format!("r{n}"),
        ..NetworkAttachmentConfig::default()
    });
    let (secrets, configs) = (secrets.collect(), configs.collect());
    let container = ContainerSpec { secrets, configs, ..ContainerSpec::default() };
    let networks = networks.collect();
    let task = TaskSpec { container: Some(container), networks, ..TaskSpec::default() };
    let spec = ServiceSpec { task: Some(task), ..ServiceSpec::default() };
    Service { id: format!("v{id}"), spec: Some(spec), ..Service::default() }
}

/// Expected rows with their versions.
#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    secrets: BTreeMap<u8, (u8, u64)>,
    tasks: BTreeMap<u8, (TaskRow, u64)>,
    services: BTreeMap<u8, (ServiceRow, u64)>,
}

/// Transaction on the model that writes at version `index`.
struct ModelTransaction<'a> {
    before: &'a Model,
    current: Model,
    index: u64,
    /// Additional valid base versions for secrets written by this transaction.
    base_versions: BTreeMap<u8, u64>,
}

fn already_exists(name: String) -> Result<(), StoreError> {
    Err(StoreError::AlreadyExists { kind: "secret", name })
}

fn require_found<T>(row: Option<T>, kind: &'static str, id: String) -> Result<(), StoreError> {
    row.map(|_| ()).ok_or(StoreError::NotFound { kind, id })
}

impl ModelTransaction<'_> {
    fn apply(&mut self, step: &Step) -> Result<(), StoreError> {
        let current = &mut self.current;
        match *step {
            Step::CreateSecret { id, .. } if current.secrets.contains_key(&id) => {
                return already_exists(format!("s{id}"));
            }
            Step::CreateSecret { name, .. } if current.secret_with_name(name).is_some() => {
                return already_exists(format!("n{name}"));
            }
            Step::CreateSecret { id, name } => {
                self.base_versions.insert(id, 0);
                current.secrets.insert(id, (name, self.index));
            }
            Step::RenameSecret { id, name, source } => return self.rename(id, name, source),
            Step::RemoveSecret { id } => {
                return require_found(current.secrets.remove(&id), "secret", format!("s{id}"));
            }
            Step::PutTask { id, row } => drop(current.tasks.insert(id, (row, self.index))),
            Step::RemoveTask { id } => {
                return require_found(current.tasks.remove(&id), "task", format!("t{id:02}"));
            }
            Step::PutService { id, row } => drop(current.services.insert(id, (row, self.index))),
            Step::RemoveService { id } => {
                return require_found(current.services.remove(&id), "service", format!("v{id}"));
            }
        }
        Ok(())
    }

    fn rename(&mut self, id: u8, name: u8, source: VersionSource) -> Result<(), StoreError> {
        let stored = self.current.secrets.get(&id).map(|row| row.1);
        let Some(actual) = stored else { return require_found(stored, "secret", format!("s{id}")) };
        let expected = match source {
            VersionSource::Current => actual,
            VersionSource::Before => self.before.secrets.get(&id).map_or(0, |row| row.1),
            VersionSource::Missing => 0,
        };
        if expected != actual && self.base_versions.get(&id) != Some(&expected) {
            let id = format!("s{id}");
            return Err(StoreError::OutOfSequence { kind: "secret", id, expected, actual });
        }
        if self.current.secret_with_name(name).is_some_and(|owner| owner != id) {
            return already_exists(format!("n{name}"));
        }
        self.base_versions.entry(id).or_insert(actual);
        self.current.secrets.insert(id, (name, self.index));
        Ok(())
    }
}

fn execute(tx: &mut Transaction, before: &View, step: &Step) -> Result<(), StoreError> {
    fn put<T: Stored>(tx: &mut Transaction, mut object: T) -> Result<(), StoreError> {
        match tx.view().get::<T>(object.id()).map(|existing| existing.meta().copied()) {
            Some(meta) => {
                *object.meta_mut() = meta;
                tx.update(object)
            }
            None => tx.create(object),
        }
    }
    match *step {
        Step::CreateSecret { id, name } => tx.create(secret(id, name)),
        Step::RenameSecret { id, name, source } => {
            let existing = match source {
                VersionSource::Current => tx.view().get::<Secret>(Id::new(&format!("s{id}"))),
                VersionSource::Before => before.get(Id::new(&format!("s{id}"))),
                VersionSource::Missing => None,
            };
            let meta = existing.and_then(|s| s.meta);
            tx.update(Secret { meta, ..secret(id, name) })
        }
        Step::RemoveSecret { id } => tx.remove::<Secret>(Id::new(&format!("s{id}"))),
        Step::PutTask { id, row } => put(tx, task(id, row)),
        Step::RemoveTask { id } => tx.remove::<Task>(Id::new(&format!("t{id:02}"))),
        Step::PutService { id, row } => put(tx, service(id, row)),
        Step::RemoveService { id } => tx.remove::<Service>(Id::new(&format!("v{id}"))),
    }
}

fn split_version<T: Stored>(mut object: T) -> (T, u64) {
    let version = object.version();
    *object.meta_mut() = None;
    (object, version)
}

fn stored_objects<T: Stored>(view: &View) -> Vec<(T, u64)> {
    view.all::<T>().cloned().map(split_version).collect()
}

fn ids<'a, T: Stored>(objects: impl Iterator<Item = &'a T>) -> Vec<String> {
    objects.map(|object| object.id().into()).collect()
}

impl Model {
    fn secret_with_name(&self, name: u8) -> Option<u8> {
        self.secrets.iter().find(|(_, row)| row.0 == name).map(|(id, _)| *id)
    }

    fn check(&self, view: &View) {
        let secrets =
            self.secrets.iter().map(|(id, (name, version))| (secret(*id, *name), *version));
        assert_eq!(stored_objects::<Secret>(view), secrets.collect::<Vec<_>>());
        let tasks = self.tasks.iter().map(|(id, (row, version))| (task(*id, *row), *version));
        assert_eq!(stored_objects::<Task>(view), tasks.collect::<Vec<_>>());
        let services =
            self.services.iter().map(|(id, (row, version))| (service(*id, *row), *version));
        assert_eq!(stored_objects::<Service>(view), services.collect::<Vec<_>>());
        for name in 0..6 {
            let owner = view.by_name::<Secret>(&format!("n{name}")).map(|s| s.id.clone());
            assert_eq!(owner, self.secret_with_name(name).map(|id| format!("s{id}")));
        }
        for n in 0..3_u8 {
            self.check_tasks(view, n);
            self.check_services(view, n);
        }
        let prefixed =
            view.0.table(Kind::Task).by_prefix("t1").map(|o| crate::tables::object::id(o));
        let expected = self.tasks.keys().filter(|id| **id >= 10).map(|id| format!("t{id}"));
        assert_eq!(prefixed.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }

    /// Compares each index with a full scan.
    fn check_tasks(&self, view: &View, n: u8) {
        let scan = |predicate: &dyn Fn(&TaskRow) -> bool| -> Vec<String> {
            let matching = self.tasks.iter().filter(|(_, (row, _))| predicate(row));
            matching.map(|(id, _)| format!("t{id:02}")).collect()
        };
        let (service, node) = (format!("v{n}"), format!("h{n}"));
        assert_eq!(ids(view.tasks_by_service(Id::new(&service))), scan(&|row| row.0 == n));
        assert_eq!(ids(view.tasks_by_node(Id::new(&node))), scan(&|row| row.1 == n));
        let desired = view.tasks_by_desired_state(DESIRED_STATES[usize::from(n)]);
        assert_eq!(ids(desired), scan(&|row| row.3 == n));
        let is_stopping = |row: &TaskRow| DESIRED_STATES[usize::from(row.3)] >= TaskState::Shutdown;
        assert_eq!(ids(view.tasks_desired_to_stop()), scan(&is_stopping));
    }

    fn check_services(&self, view: &View, n: u8) {
        let scan = |reference_mask: &dyn Fn(&ServiceRow) -> u8| -> Vec<String> {
            let matching =
                self.services.iter().filter(|(_, (row, _))| reference_mask(row) & 1 << n != 0);
            matching.map(|(id, _)| format!("v{id}")).collect()
        };
        let id = format!("r{n}");
        assert_eq!(ids(view.services_using_secret(Id::new(&id))), scan(&|row| row.0));
        assert_eq!(ids(view.services_using_config(Id::new(&id))), scan(&|row| row.1));
        assert_eq!(ids(view.services_using_network(Id::new(&id))), scan(&|row| row.2));
    }
}

fn assert_same_state(a: &State, b: &State) {
    let encoded = |state: &State| encode_chunks(state).collect::<Vec<_>>();
    assert_eq!(encoded(a), encoded(b));
    assert_eq!(a.version, b.version);
    assert!(a.requests().eq(b.requests()));
}

fn assert_same_changes(a: &AppliedCommand, b: &AppliedCommand) {
    let comparable = |c: &Change| (c.action, Object::clone(&c.object), c.old.as_deref().cloned());
    let all = |applied: &AppliedCommand| applied.changes.iter().map(comparable).collect::<Vec<_>>();
    assert_eq!(all(a), all(b));
}

fn check_snapshot(state: &State, model: &Model) {
    let mut decoder = SnapshotDecoder::default();
    encode_chunks(state).for_each(|chunk| decoder.add_chunk(&chunk).unwrap());
    let end = SnapshotEnd { item_count: item_count(state) };
    let restored = decoder.finish(state.version, end).unwrap();
    assert_same_state(state, &restored);
    model.check(&View(Arc::new(restored)));
    let dir = tempfile::tempdir().unwrap();
    let file = SnapshotFile::new(dir.path(), Arc::new(Sealer::new(&[7; 32].into()).unwrap()));
    file.write(&SnapshotMeta::default(), state).unwrap();
    assert_same_state(state, &file.read().unwrap().unwrap().1);
}

/// Store under test, its model and a subscriber.
struct Harness {
    publisher: Arc<Publisher>,
    model: Model,
    subscription: Subscription,
    mirror: BTreeMap<(Kind, String), Arc<Object>>,
    commits: Vec<Arc<Commit>>,
}

impl Harness {
    fn new() -> Self {
        let publisher = Publisher::new();
        let subscription = publisher.subscribe();
        let (mirror, commits) = (BTreeMap::new(), Vec::new());
        Self { publisher, model: Model::default(), subscription, mirror, commits }
    }

    /// Runs transactions that share one command.
    fn run_command(&mut self, transactions: &[Vec<Step>]) {
        let base = self.publisher.view();
        let index = base.version() + 1;
        let now = UnixTime::from_nanos(i64::try_from(index).unwrap());
        let mut batch = Batch::new(base.clone(), index, now);
        let before = self.model.clone();
        let mut requests = Vec::new();
        for (n, steps) in transactions.iter().enumerate() {
            let (current, base_versions) = (self.model.clone(), BTreeMap::new());
            let mut model_tx = ModelTransaction { before: &before, current, index, base_versions };
            let expected = steps.iter().try_for_each(|step| model_tx.apply(step));
            let mut tx = batch.begin().unwrap();
            let result = steps.iter().try_for_each(|step| execute(&mut tx, &base, step));
            assert_eq!(result, expected, "{steps:?}");
            match tx.encoded_size().filter(|_| result.is_ok()) {
                Some(bytes) => {
                    let request = format!("r{index}-{n}");
                    batch.commit(tx, bytes, Some(&request));
                    requests.push(request);
                    self.model = model_tx.current;
                }
                None => batch.rollback(tx),
            }
            let probe = batch.begin().unwrap();
            self.model.check(probe.view());
            batch.rollback(probe);
        }
        if let Some(finished) = batch.finish() {
            let command = RaftCommand::decode(finished.encode_command()).unwrap();
            let replayed = apply(&base.0, command, index).unwrap();
            assert_same_state(&replayed.state, &finished.applied.state);
            assert_same_changes(&replayed, &finished.applied);
            let AppliedCommand { state, changes } = finished.applied;
            self.publisher.commit(state, Commit { version: index, changes });
        }
        let view = self.publisher.view();
        self.model.check(&view);
        let is_recorded = |request: &String| view.request_version(request) == Some(index);
        assert!(requests.iter().all(is_recorded));
    }

    /// Verifies that the subscriber receives every change with the correct previous object.
    fn check_subscription(&mut self, runtime: &tokio::runtime::Runtime) {
        let view = self.publisher.view();
        while self.subscription.version() < view.version() {
            let commit = runtime.block_on(self.subscription.next()).unwrap();
            for change in &commit.changes {
                let (kind, id) = crate::tables::apply::validated_key(&change.object).unwrap();
                let before = match change.action {
                    Action::Removed => self.mirror.remove(&(kind, id)),
                    _ => self.mirror.insert((kind, id), Arc::clone(&change.object)),
                };
                assert_eq!(before, change.old);
            }
            self.commits.push(commit);
        }
        let total: usize =
            [Kind::Secret, Kind::Task, Kind::Service].map(|k| view.0.table(k).len()).iter().sum();
        assert_eq!(self.mirror.len(), total);
        for ((kind, id), object) in &self.mirror {
            assert_eq!(view.0.table(*kind).get(&**id), Some(object));
        }
    }

    /// Verifies that a resumed subscription yields exactly the commits after its version.
    fn check_resumed(&self, runtime: &tokio::runtime::Runtime) {
        let middle = self.commits.len() / 2;
        let Some(version) = self.commits.get(middle).map(|commit| commit.version) else { return };
        let mut resumed = self.publisher.subscribe_after(version, Vec::new()).unwrap();
        for commit in &self.commits[middle + 1..] {
            assert!(Arc::ptr_eq(&runtime.block_on(resumed.next()).unwrap(), commit));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 96,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]
    #[test]
    fn store_and_snapshot_match_model(
        commands in prop::collection::vec(
            prop::collection::vec(prop::collection::vec(step_strategy(), 1..6), 1..4),
            1..16,
        )
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut harness = Harness::new();
        for transactions in &commands {
            harness.run_command(transactions);
            harness.check_subscription(&runtime);
        }
        harness.check_resumed(&runtime);
        check_snapshot(&harness.publisher.view().0, &harness.model);
    }
}
