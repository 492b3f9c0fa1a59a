//! Power loss tests, in which unsynced writes are dropped or torn.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;

use super::memory_disk::MemoryDisk;
use crate::disk::database::{LogBackend, WriteOp};
use crate::disk::redb::Redb;

/// Expected database contents.
#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    log: BTreeMap<u64, Vec<u8>>,
    vote: Option<Vec<u8>>,
}

enum Step {
    Append(u64, Vec<Vec<u8>>),
    Truncate(u64),
    Purge(u64),
    Vote(Vec<u8>),
}

impl Model {
    fn random_step(&self, rng: &mut StdRng) -> Step {
        let first = self.log.first_key_value().map_or(1, |(index, _)| *index);
        let next = self.log.last_key_value().map_or(first, |(index, _)| index + 1);
        let mut random_bytes = |max_len| {
            let length = rng.random_range(1..max_len);
            (0..length).map(|_| rng.random()).collect::<Vec<u8>>()
        };
        let records: Vec<_> =
            (0..8).map(|n| random_bytes(if n == 0 { 6000 } else { 400 })).collect();
        let vote = random_bytes(30);
        let index = rng.random_range(first..=next);
        match rng.random_range(0..20) {
            0 => Step::Truncate(index),
            1 => Step::Purge(index),
            2 => Step::Vote(vote),
            n => Step::Append(next, records[..1 + n % 8].to_vec()),
        }
    }

    fn with_step(&self, step: &Step) -> Self {
        let mut next = self.clone();
        match step {
            Step::Append(from, records) => next.log.extend((*from..).zip(records.iter().cloned())),
            Step::Truncate(index) => next.log.retain(|key, _| key < index),
            Step::Purge(index) => next.log.retain(|key, _| key > index),
            Step::Vote(vote) => next.vote = Some(vote.clone()),
        }
        next
    }

    fn read(backend: &Redb) -> Self {
        let log = backend.read(0, u64::MAX, usize::MAX).unwrap().into_iter().collect();
        Self { log, vote: backend.get_named("vote").unwrap() }
    }
}

fn to_writes(step: &Step) -> Vec<WriteOp> {
    match step {
        Step::Append(from, records) => (*from..)
            .zip(records.iter().cloned())
            .map(|(index, record)| WriteOp::Put { index, record })
            .collect(),
        Step::Truncate(index) => vec![WriteOp::TruncateFrom(*index)],
        Step::Purge(index) => vec![WriteOp::PurgeTo(*index)],
        Step::Vote(vote) => vec![WriteOp::PutNamed { name: "vote", record: vote.clone() }],
    }
}

/// Commits random steps until the power fails. Returns the acknowledged state, the state including
/// the interrupted commit, and the number of commits. Returns `None` if the power failed while
/// opening the database.
fn run_until_power_loss(
    disk: MemoryDisk,
    initial: Model,
    rng: &mut StdRng,
) -> Option<(Model, Model, u64)> {
    let mut acknowledged = 0;
    let mut model = initial;
    let backend = Redb::open_or_init_storage(disk).ok()?;
    assert_eq!(Model::read(&backend), model);
    loop {
        let step = model.random_step(rng);
        let next = model.with_step(&step);
        if backend.commit(to_writes(&step)).is_err() {
            return Some((model, next, acknowledged));
        }
        (model, acknowledged) = (next, acknowledged + 1);
    }
}

#[test]
fn acknowledged_commits_survive_power_loss() {
    let (cycles, mut rng) = super::crash::crash_params(50);
    let (mut image, mut model, mut acknowledged) = (Vec::new(), Model::default(), 0);
    for cycle in 0..cycles {
        // Start over regularly to cover power loss during database creation.
        if cycle % 10 == 0 {
            (image, model) = (Vec::new(), Model::default());
        }
        let is_new = image.is_empty();
        let disk = MemoryDisk::new(image.clone(), rng.random_range(0..400));
        let outcome = run_until_power_loss(disk.clone(), model.clone(), &mut rng);
        if outcome.is_none() && is_new {
            // A new database is only renamed into position once complete, so no file remains.
            continue;
        }
        let (before, after, commit_count) = outcome.unwrap_or((model.clone(), model, 0));
        image = disk.crash_image(&mut rng);
        let reopened = MemoryDisk::new(image, u64::MAX);
        let backend = Redb::open_or_init_storage(reopened.clone());
        let actual = Model::read(&backend.unwrap_or_else(|e| panic!("cycle {cycle}: {e}")));
        let allowed = actual == before || actual == after;
        assert!(allowed, "cycle {cycle}: after {commit_count} commits");
        (image, model, acknowledged) =
            (reopened.synced_content(), actual, acknowledged + commit_count);
    }
    println!("{cycles} power losses, {acknowledged} acknowledged commits, none lost");
}
