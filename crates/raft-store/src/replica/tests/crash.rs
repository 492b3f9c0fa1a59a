//! Crash tests: kill a process at random times under load and verify that acknowledged writes
//! survive.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use swarm_api::id::Id;
use swarm_api::time::UnixTime;

use super::*;

/// Environment variable that makes the test binary run as the child process, with its store in the
/// given directory.
const DIR_ENV: &str = "SWARM_RAFT_STORE_CRASH_DIR";
const BACKEND_ENV: &str = "SWARM_RAFT_STORE_CRASH_BACKEND";
/// Number of concurrent writers in the child process.
const WRITERS: usize = 6;
/// Default number of crash cycles. `cargo xtask crash` runs more.
const CYCLES: u64 = 100;
/// Number of stores tested in parallel, because a cycle mostly waits.
const WORKERS: u64 = 4;
/// Kill delays in milliseconds. Early kills hit startup and recovery; late kills follow the first
/// write.
const EARLY_KILL_MS: std::ops::Range<u64> = 0..160;
const LATE_KILL_MS: std::ops::Range<u64> = 0..40;

/// Returns the number of crash cycles and the seeded random number generator.
pub(super) fn crash_params(default_cycles: u64) -> (u64, StdRng) {
    let env_number = |name: &str| std::env::var(name).ok().map(|n| n.parse::<u64>().unwrap());
    let scale = |total: u64| total * default_cycles / CYCLES;
    let cycles = env_number("SWARM_CRASH_CYCLES").map_or(default_cycles, scale).max(1);
    (cycles, StdRng::seed_from_u64(env_number("SWARM_CRASH_SEED").unwrap_or(1)))
}

/// Child process that is killed and reaped on drop, even if the test fails.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn read_counter(replica: &Replica, name: &str) -> u64 {
    let view = replica.store().view();
    let object = view.by_name::<Secret>(name);
    object.map_or(0, |s| u64::from_be_bytes(s.spec.as_ref().unwrap().data[..8].try_into().unwrap()))
}

/// Returns a writer's counter and asserts that its last transaction was applied atomically.
fn writer_progress(replica: &Replica, writer: usize) -> u64 {
    let (count, twin) = (read_counter(replica, &format!("w{writer}")), format!("twin{writer}"));
    assert_eq!(count, read_counter(replica, &twin), "partial transaction from writer {writer}");
    let newest = (count > 0).then(|| format!("w{writer}-{count}"));
    assert!(
        newest.is_none_or(|name| has_secret(replica, &name)),
        "writer {writer} is missing write {count}"
    );
    count
}

fn print_line(line: &str) {
    // Use a single write, so that lines from different writers do not interleave.
    std::io::stdout().write_all(format!("\n{line}\n").as_bytes()).unwrap();
    std::io::stdout().flush().unwrap();
}

async fn write_next(store: Store, writer: usize, n: u64) {
    let put_counter = |tx: &mut crate::Transaction, name: String| {
        let mut object = secret(&name);
        object.spec.as_mut().unwrap().data = n.to_be_bytes().to_vec();
        match tx.view().by_name::<Secret>(&name).map(|s| s.meta) {
            Some(meta) => tx.update(Secret { meta, ..object }),
            None => tx.create(object),
        }
    };
    let step = store.transact(UnixTime::from_nanos(1), |tx| {
        put_counter(tx, format!("w{writer}"))?;
        put_counter(tx, format!("twin{writer}"))?;
        tx.create(secret(&format!("w{writer}-{n}")))?;
        match n.checked_sub(20).map(|old| format!("id-w{writer}-{old}")) {
            Some(old) if tx.view().get::<Secret>(Id::new(&old)).is_some() => {
                tx.remove::<Secret>(Id::new(&old))
            }
            _ => Ok(()),
        }
    });
    step.await.unwrap();
}

fn backend() -> Backend {
    match std::env::var(BACKEND_ENV).as_deref() {
        #[cfg(feature = "sled")]
        Ok("sled") => Backend::Sled,
        _ => Backend::Redb,
    }
}

async fn reopen(dir: &Path, backend: Backend) -> Replica {
    let transport = Arc::new(TestTransport { network: Arc::default(), from: 1 });
    let mut config = test_config(dir, 1);
    config.backend = backend;
    config.snapshot_interval = 40;
    config.retained_entries = 5;
    let replica = Replica::open(config, transport).await.unwrap();
    if !replica.is_initialized() {
        replica.bootstrap(1).await.unwrap();
    }
    wait_until("the replica is the leader", async || replica.watch_leadership().borrow().is_leader)
        .await;
    replica
}

/// Runs the child process. Prints the recovered counters, then writes and prints acknowledgments
/// until it is killed.
#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn write_until_killed(dir: &Path) {
    let replica = reopen(dir, backend()).await;
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let recovered = writer_progress(&replica, writer);
        print_line(&format!("found {writer} {recovered}"));
        let store = replica.store();
        writers.spawn(async move {
            for n in recovered + 1..u64::MAX {
                write_next(store.clone(), writer, n).await;
                print_line(&format!("acknowledged {writer} {n}"));
            }
        });
    }
    writers.join_next().await.unwrap().unwrap();
}

fn spawn_writer_process(dir: &Path, backend: Backend) -> ChildGuard {
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "replica::tests::crash::acknowledged_writes_survive_sigkill"])
        .arg("--nocapture")
        .env(DIR_ENV, dir)
        .env(BACKEND_ENV, format!("{backend:?}").to_lowercase())
        .stdout(Stdio::piped())
        .spawn();
    ChildGuard(child.unwrap())
}

/// Highest acknowledged counter per writer, across all child processes.
#[derive(Default)]
struct AckTracker {
    acknowledged: [u64; WRITERS],
    writes: u64,
}

impl AckTracker {
    fn record_line(&mut self, line: &str) {
        let fields: Vec<&str> = line.split(' ').collect();
        let [event @ ("found" | "acknowledged"), writer, n] = fields[..] else { return };
        let (writer, n): (usize, u64) = (writer.parse().unwrap(), n.parse().unwrap());
        let last_acked = &mut self.acknowledged[writer];
        assert!(
            n >= *last_acked,
            "writer {writer}: {last_acked} was acknowledged, {n} was {event}"
        );
        self.writes += n - *last_acked;
        *last_acked = n;
    }

    /// Starts a child process and kills it after a random delay, measured either from startup (to
    /// hit recovery) or from its first write.
    fn run_and_kill(&mut self, dir: &Path, backend: Backend, rng: &mut StdRng) {
        let early = rng.random_bool(0.5);
        let delay = rng.random_range(if early { EARLY_KILL_MS } else { LATE_KILL_MS });
        let mut deadline = early.then(|| Instant::now() + Duration::from_millis(delay));
        let mut child = spawn_writer_process(dir, backend);
        let out = BufReader::new(child.0.stdout.take().unwrap());
        let (lines, receiver) = mpsc::channel();
        let reader = std::thread::spawn(move || {
            out.lines().map_while(Result::ok).for_each(|line| drop(lines.send(line)));
        });
        loop {
            let wait_deadline = deadline.unwrap_or(Instant::now() + Duration::from_secs(20));
            match receiver.recv_timeout(wait_deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    if line.starts_with("acknowledged") && deadline.is_none() {
                        deadline = Some(Instant::now() + Duration::from_millis(delay));
                    }
                    self.record_line(&line);
                }
                Err(RecvTimeoutError::Timeout) if deadline.is_some() => break,
                Err(_) => panic!("child process exited unexpectedly or hung"),
            }
        }
        drop(child);
        reader.join().unwrap();
        receiver.iter().for_each(|line| self.record_line(&line));
    }
}

/// Crashes one store `cycles` times and verifies the final state. Returns the number of
/// acknowledged writes.
fn run_worker(cycles: u64, mut rng: StdRng, backend: Backend) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let mut tracker = AckTracker::default();
    for _ in 0..cycles {
        tracker.run_and_kill(dir.path(), backend, &mut rng);
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let replica = reopen(dir.path(), backend).await;
        for (writer, &acknowledged) in tracker.acknowledged.iter().enumerate() {
            let recovered = writer_progress(&replica, writer);
            assert!(
                recovered >= acknowledged,
                "writer {writer}: recovered {recovered}, acknowledged {acknowledged}"
            );
        }
        replica.shutdown().await;
    });
    tracker.writes
}

fn run_crash_test(backend: Backend) {
    let (cycles, mut rng) = crash_params(CYCLES);
    let cycles_per_worker = cycles.div_ceil(WORKERS);
    let start_time = Instant::now();
    let writes: u64 = std::thread::scope(|scope| {
        let start = |_| {
            let rng = StdRng::from_rng(&mut rng);
            scope.spawn(move || run_worker(cycles_per_worker, rng, backend))
        };
        let workers: Vec<_> = (0..WORKERS).map(start).collect();
        workers.into_iter().map(|worker| worker.join().unwrap()).sum()
    });
    let kill_count = cycles_per_worker * WORKERS;
    assert!(writes > kill_count, "only {writes} writes");
    let seconds = start_time.elapsed().as_secs();
    println!("killed {kill_count} times in {seconds} s, {writes} acknowledged writes, none lost");
}

#[test]
fn acknowledged_writes_survive_sigkill() {
    match std::env::var_os(DIR_ENV) {
        Some(dir) => write_until_killed(Path::new(&dir)),
        None => run_crash_test(Backend::Redb),
    }
}

#[cfg(feature = "sled")]
#[test]
fn acknowledged_writes_over_sled_survive_sigkill() {
    run_crash_test(Backend::Sled);
}
