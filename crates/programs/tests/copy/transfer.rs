//! A sender and a receiver with a relay that counts bytes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swarm_volume::job::{Command, Event, Job, JobError};
use swarm_volume::worker::Worker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_swarmd-volume");
pub const MIB: u64 = 1 << 20;
const DEADLINE: Duration = Duration::from_secs(90);

pub struct Transfer {
    pub sender: Worker,
    pub receiver: Worker,
    sent: Arc<AtomicU64>,
    returned: Arc<AtomicU64>,
}

impl Transfer {
    pub async fn start(source: &Path, destination: &Path) -> Self {
        Self::with_limits(source, destination, 0, 0).await
    }

    pub async fn with_limits(from: &Path, to: &Path, bandwidth: u64, min_free_bytes: u64) -> Self {
        let job = Job::Send { source: from.into(), bandwidth_limit: bandwidth };
        Self::with_sender(&job, to, min_free_bytes).await
    }

    pub async fn with_sender(job: &Job, to: &Path, min_free_bytes: u64) -> Self {
        let (sender, left) = start(job).await;
        let (receiver, right) =
            start(&Job::Receive { destination: to.into(), min_free_bytes }).await;
        let ((left_in, left_out), (right_in, right_out)) = (left.into_split(), right.into_split());
        let (sent, returned) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
        tokio::spawn(relay(left_in, right_out, sent.clone()));
        tokio::spawn(relay(right_in, left_out, returned.clone()));
        Self { sender, receiver, sent, returned }
    }

    /// Returns the number of bytes from the sender.
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::SeqCst)
    }

    /// Returns the number of bytes from the receiver.
    pub fn returned(&self) -> u64 {
        self.returned.load(Ordering::SeqCst)
    }

    pub async fn converge(&mut self) {
        assert_eq!(outcome(&mut self.receiver).await, Event::Converged);
    }

    pub async fn finalize(&mut self) {
        self.sender.send(Command::Finalize).await;
        let mut event = outcome(&mut self.receiver).await;
        if event == Event::Converged {
            event = outcome(&mut self.receiver).await;
        }
        assert_eq!(event, Event::Finished(Vec::new()));
        assert_eq!(outcome(&mut self.sender).await, Event::Finished(Vec::new()));
    }

    pub async fn complete(&mut self) {
        self.converge().await;
        self.finalize().await;
    }
}

pub async fn start(job: &Job) -> (Worker, UnixStream) {
    Worker::start_transfer(Path::new(PROGRAM), job).await.unwrap()
}

async fn relay(mut input: OwnedReadHalf, mut output: OwnedWriteHalf, count: Arc<AtomicU64>) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(len @ 1..) = input.read(&mut buffer).await {
        count.fetch_add(len as u64, Ordering::SeqCst);
        if output.write_all(&buffer[..len]).await.is_err() {
            return;
        }
    }
}

/// Returns the next event other than progress.
pub async fn outcome(worker: &mut Worker) -> Event {
    loop {
        match tokio::time::timeout(DEADLINE, worker.next_event()).await.unwrap() {
            Event::Progress { done_bytes, total_bytes } => assert!(done_bytes <= total_bytes),
            event => return event,
        }
    }
}

pub async fn failure(worker: &mut Worker) -> JobError {
    match outcome(worker).await {
        Event::Failed(error) => error,
        event => panic!("expected a failure, got {event:?}"),
    }
}

pub async fn wait_until(condition: impl Fn() -> bool) {
    let mut interval = tokio::time::interval(Duration::from_millis(10));
    let wait = async {
        while !condition() {
            interval.tick().await;
        }
    };
    tokio::time::timeout(DEADLINE, wait).await.unwrap();
}
