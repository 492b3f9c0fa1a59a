//! Simulated clients that perform sequential register operations and record the results.
//!
//! A register is a secret with a fixed name and the value in its data. Like the manager API,
//! clients follow leader redirects, and retry with the same request ID. Like the Docker API, they
//! also read from followers.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use swarm_api::id::Id;
use swarm_api::{Annotations, Config, ConfigSpec, Secret, SecretSpec};
use swarm_raft_store::{StoreError, Transaction};
use tokio_util::sync::CancellationToken;

use crate::history::{Op, Recorder, Value};
use crate::host::{Instance, index_from_node_id};
use crate::world::World;

pub const REGISTER_COUNT: usize = 3;
/// Number of config names that clients contend for.
const CONTENDED_NAME_COUNT: usize = 4;
/// Maximum number of attempts per operation.
const MAX_ATTEMPTS: usize = 4;

/// Reason why a write transaction was aborted.
enum WriteError {
    /// The register has a different value.
    Mismatch,
    Failed(StoreError),
}

impl From<StoreError> for WriteError {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// Result of a write from the client's point of view.
enum Outcome {
    Done,
    /// The register had a different value.
    Mismatch,
    /// The write was definitely not applied.
    NotApplied(StoreError),
    /// The write may have been applied, or may still be applied later.
    Unknown,
}

pub struct Client {
    pub world: Arc<World>,
    pub recorder: Arc<Recorder>,
    pub number: usize,
    /// Host that the client assumes to be the leader.
    target_host: usize,
    value_counter: u64,
}

impl Client {
    pub fn new(world: &Arc<World>, recorder: &Arc<Recorder>, number: usize) -> Self {
        Self {
            world: Arc::clone(world),
            recorder: Arc::clone(recorder),
            number,
            target_host: 0,
            value_counter: 0,
        }
    }

    /// Runs until `stop` is cancelled. An operation in progress is always completed.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut last_values: [Value; REGISTER_COUNT] = [None; REGISTER_COUNT];
        while !stop.is_cancelled() {
            let delay = self.world.random_millis(5..250);
            stop.run_until_cancelled(tokio::time::sleep(delay)).await;

            let register = self.world.with_rng(|rng| rng.random_range(0..REGISTER_COUNT));
            match self.world.with_rng(|rng| rng.random_range(0..10)) {
                0..4 => {
                    if let Some(value) = self.read(register).await {
                        last_values[register] = value;
                    }
                }
                4..8 => {
                    let from = last_values[register];
                    let removes = from.is_some() && self.world.chance(0.1);
                    let to = if removes { None } else { Some(self.unique_value()) };
                    if let Outcome::Done = self.swap(register, from, to).await {
                        last_values[register] = to;
                    }
                }
                _ => self.toggle_contended_config().await,
            }
        }
    }

    /// Returns a value that is unique across all clients.
    fn unique_value(&mut self) -> u64 {
        self.value_counter += 1;
        self.number as u64 * 1_000_000 + self.value_counter
    }

    /// Selects the target manager: the last known leader if it is running, otherwise a random one.
    fn pick_manager(&mut self) -> Option<(usize, Instance)> {
        if let Some(instance) = self.world.instance(self.target_host) {
            return Some((self.target_host, instance));
        }

        let running = self.world.running_hosts();
        let index = self.world.with_rng(|rng| rng.random_range(0..running.len().max(1)));
        self.target_host = *running.get(index)?;
        Some((self.target_host, self.world.instance(self.target_host)?))
    }

    /// Selects the manager for a read: any one in half of the cases, and otherwise the leader.
    fn pick_reader(&mut self) -> Option<Instance> {
        if self.world.chance(0.5) {
            return self.pick_manager().map(|(_, instance)| instance);
        }
        let hosts = self.world.settings.host_count;
        self.world.instance(self.world.with_rng(|rng| rng.random_range(0..hosts)))
    }

    /// Switches to the leader named in `error`, or to a random host.
    fn redirect(&mut self, error: &StoreError) {
        let leader_hint = match error {
            StoreError::NotLeader { leader: Some(leader) } => index_from_node_id(&leader.node_id),
            _ => None,
        };

        let hosts = self.world.settings.host_count;
        self.target_host =
            leader_hint.unwrap_or_else(|| self.world.with_rng(|rng| rng.random_range(0..hosts)));
    }

    /// Reads a register. Returns `None` if all attempts fail.
    pub async fn read(&mut self, register: usize) -> Option<Value> {
        let pending = self.recorder.begin(register, None);

        for _ in 0..MAX_ATTEMPTS {
            if let Some(instance) = self.pick_reader() {
                let barrier = instance.replica.catch_up();
                match instance.terminated.run_until_cancelled(barrier).await {
                    Some(Ok(())) => {
                        let view = instance.replica.store().view();
                        let value = view
                            .by_name::<Secret>(&register_name(register))
                            .and_then(register_value);
                        self.log(format!("reads register {register}: {value:?}"));
                        self.recorder.end(pending, Op::Read(value));
                        return Some(value);
                    }
                    Some(Err(error)) => self.redirect(&error),
                    None => {}
                }
            }
            tokio::time::sleep(self.world.random_millis(20..200)).await;
        }

        None
    }

    /// Sets the register to `to` if its value is `from`, retrying with the same request ID, and
    /// records the outcome.
    async fn swap(&mut self, register: usize, from: Value, to: Value) -> Outcome {
        let request_id = format!("c-{}", self.unique_value());
        let id = self.world.with_rng(swarm_api::id::new_id);
        let pending = self.recorder.begin(register, Some(Op::Unknown(from, to)));

        let mut maybe_applied = false;
        for _ in 0..MAX_ATTEMPTS {
            let outcome = match self.pick_manager() {
                Some((host, instance)) => {
                    let change = |tx: &mut Transaction| {
                        compare_and_swap(tx, &register_name(register), from, to, &id)
                    };
                    self.write(host, &instance, &request_id, change).await
                }
                None => Outcome::NotApplied(StoreError::NotLeader { leader: None }),
            };

            match outcome {
                Outcome::Done => {
                    self.log(format!("register {register}: swapped {from:?} for {to:?}"));
                    self.recorder.end(pending, Op::Swapped(from, to));
                    return Outcome::Done;
                }
                // An earlier attempt may still be in flight.
                Outcome::Mismatch if maybe_applied => break,
                Outcome::Mismatch => {
                    self.log(format!("register {register} is not {from:?}"));
                    self.recorder.end(pending, Op::Rejected(from));
                    return Outcome::Mismatch;
                }
                Outcome::Unknown => maybe_applied = true,
                Outcome::NotApplied(error) => self.redirect(&error),
            }
            tokio::time::sleep(self.world.random_millis(20..200)).await;
        }

        self.log(format!(
            "register {register}: outcome of swapping {from:?} for {to:?} is unknown"
        ));
        if maybe_applied {
            self.recorder.end(pending, Op::Unknown(from, to));
        } else {
            self.recorder.discard(pending);
        }
        Outcome::Unknown
    }

    async fn write(
        &self,
        host: usize,
        instance: &Instance,
        request_id: &str,
        change: impl FnMut(&mut Transaction) -> Result<(), WriteError> + Send,
    ) -> Outcome {
        let store = instance.replica.store();
        let transaction = store.transact_idempotent(self.world.now(host), Some(request_id), change);
        let result = instance.terminated.run_until_cancelled(transaction).await;
        self.world.observe(host);

        match result {
            Some(Ok(()) | Err(WriteError::Failed(StoreError::DuplicateRequest { .. }))) => {
                Outcome::Done
            }
            Some(Err(WriteError::Mismatch)) => Outcome::Mismatch,
            None
            | Some(Err(WriteError::Failed(StoreError::Timeout { .. } | StoreError::Fatal(_)))) => {
                Outcome::Unknown
            }
            Some(Err(WriteError::Failed(error))) => Outcome::NotApplied(error),
        }
    }

    /// Creates or removes a config with a name that other clients also use.
    async fn toggle_contended_config(&mut self) {
        let name =
            format!("u{}", self.world.with_rng(|rng| rng.random_range(0..CONTENDED_NAME_COUNT)));
        let id = self.world.with_rng(swarm_api::id::new_id);
        let Some((host, instance)) = self.pick_manager() else { return };

        let change = |tx: &mut Transaction| {
            let existing_id = tx.view().by_name::<Config>(&name).map(|config| config.id.clone());
            match existing_id {
                Some(existing_id) => tx.remove::<Config>(Id::new(&existing_id))?,
                None => tx.create(config(&id, &name))?,
            }
            Ok(())
        };

        if let Outcome::NotApplied(error) = self.write(host, &instance, "", change).await {
            self.redirect(&error);
        }
    }

    fn log(&self, message: String) {
        self.world.trace.record(format!("client {} {message}", self.number));
    }

    /// Retries a write until it is acknowledged, and returns the elapsed time. Fails after
    /// `timeout`.
    pub async fn wait_for_write(&mut self, timeout: Duration) -> Result<Duration, String> {
        let start = tokio::time::Instant::now();
        while start.elapsed() < timeout && !self.world.aborted.is_cancelled() {
            let to = self.unique_value();
            let Some((host, instance)) = self.pick_manager() else { continue };

            let id = format!("progress-{to}");
            let change = |tx: &mut Transaction| Ok(tx.create(config(&id, &id))?);
            match self.write(host, &instance, &id, change).await {
                Outcome::Done => return Ok(start.elapsed()),
                Outcome::NotApplied(error) => self.redirect(&error),
                Outcome::Unknown | Outcome::Mismatch => {}
            }

            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        Err(format!("progress: no write was acknowledged within {timeout:?}"))
    }
}

fn register_name(register: usize) -> String {
    format!("r{register}")
}

fn register_value(secret: &Secret) -> Value {
    let data = secret.spec.as_ref()?.data.as_slice();
    data.try_into().ok().map(u64::from_be_bytes)
}

fn annotations(name: &str) -> Option<Annotations> {
    Some(Annotations { name: name.to_owned(), ..Annotations::default() })
}

fn config(id: &str, name: &str) -> Config {
    let spec = ConfigSpec { annotations: annotations(name), ..ConfigSpec::default() };
    Config { id: id.to_owned(), spec: Some(spec), ..Config::default() }
}

fn compare_and_swap(
    tx: &mut Transaction,
    name: &str,
    from: Value,
    to: Value,
    id: &str,
) -> Result<(), WriteError> {
    let existing = tx.view().by_name::<Secret>(name).cloned();
    if existing.as_ref().and_then(register_value) != from {
        return Err(WriteError::Mismatch);
    }

    let spec = to.map(|value| SecretSpec {
        annotations: annotations(name),
        data: value.to_be_bytes().to_vec(),
        ..SecretSpec::default()
    });

    match (existing, spec) {
        (Some(secret), Some(spec)) => tx.update(Secret { spec: Some(spec), ..secret })?,
        (Some(secret), None) => tx.remove::<Secret>(secret.id())?,
        (None, Some(spec)) => {
            let id = id.to_owned();
            tx.create(Secret { id, spec: Some(spec), ..Secret::default() })?;
        }
        (None, None) => {}
    }
    Ok(())
}
