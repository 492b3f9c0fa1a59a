//! What people see of a build while it goes on: a list of things that are done, each with its output.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use swarm_engine::LogStream;
use tokio::sync::mpsc;

use crate::proto::Timestamp;
use crate::proto::control::{StatusResponse, Vertex, VertexLog, VertexStatus, VertexWarning};

/// Messages that wait for the client. Then the build waits too.
const STATUS_QUEUE_SIZE: usize = 1024;

/// Most bytes of a thing's output: clients keep all of it. BuildKit has the same limit, and says so in the same words.
const MAX_OUTPUT: usize = 2 << 20;
const CLIPPED: &[u8] = b"\n[output clipped, log limit 2MiB reached]\n";

/// What is told of one build, to whoever asks first.
#[derive(Debug)]
pub struct Progress {
    /// Tells things of one build from those of another.
    build: String,
    sender: Mutex<Option<mpsc::Sender<StatusResponse>>>,
    receiver: Mutex<Option<mpsc::Receiver<StatusResponse>>>,
}

impl Progress {
    pub fn new(build: &str) -> Self {
        let (sender, receiver) = mpsc::channel(STATUS_QUEUE_SIZE);
        let (sender, receiver) = (Mutex::new(Some(sender)), Mutex::new(Some(receiver)));
        Self { build: build.to_owned(), sender, receiver }
    }

    /// All that is told from the beginning to the end. `None` if somebody listens already.
    pub fn subscribe(&self) -> Option<mpsc::Receiver<StatusResponse>> {
        self.receiver.lock().take()
    }

    /// Ends it: clients wait for that.
    pub fn close(&self) {
        self.sender.lock().take();
    }

    /// Begins something that people know by this name.
    pub async fn start(&self, name: &str) -> Task<'_> {
        let vertex = Vertex {
            digest: self.id(name),
            name: name.to_owned(),
            started: now(),
            ..Vertex::default()
        };
        let task = Task { progress: self, vertex, remaining: MAX_OUTPUT };
        task.publish().await;
        task
    }

    /// Warns people of what has been done by this name.
    pub async fn warn(&self, name: &str, text: String) {
        let vertex = self.id(name);
        let warning =
            VertexWarning { vertex, level: 1, short: text.into(), ..VertexWarning::default() };
        let warnings = vec![warning];
        self.send(StatusResponse { warnings, ..StatusResponse::default() }).await;
    }

    /// The digest by which clients know something.
    fn id(&self, name: &str) -> String {
        let hash = digest(&SHA256, format!("{}\n{name}", self.build).as_bytes());
        format!("sha256:{}", hex::encode(hash))
    }

    async fn send(&self, message: StatusResponse) {
        let Some(sender) = self.sender.lock().clone() else { return };
        let is_subscribed = self.receiver.lock().is_none();
        // A client that does not listen does not hold the build up, neither before nor after it has.
        if is_subscribed {
            let _ = sender.send(message).await;
        } else {
            let _ = sender.try_send(message);
        }
    }
}

/// Something that is being done.
#[derive(Debug)]
pub struct Task<'a> {
    progress: &'a Progress,
    vertex: Vertex,
    /// Bytes of output that are still told.
    remaining: usize,
}

impl Task<'_> {
    async fn publish(&self) {
        let vertexes = vec![self.vertex.clone()];
        self.progress.send(StatusResponse { vertexes, ..StatusResponse::default() }).await;
    }

    /// Notes that it was done before.
    pub fn set_cached(&mut self) {
        self.vertex.cached = true;
    }

    /// Adds to its output, up to a limit.
    pub async fn log(&mut self, stream: LogStream, mut msg: Vec<u8>) {
        if self.remaining == 0 {
            return;
        }
        if msg.len() >= self.remaining {
            msg.truncate(self.remaining);
            msg.extend(CLIPPED);
        }
        self.remaining = self.remaining.saturating_sub(msg.len());
        let stream = if stream == LogStream::Stderr { 2 } else { 1 };
        let log = VertexLog { vertex: self.vertex.digest.clone(), timestamp: now(), stream, msg };
        self.progress.send(StatusResponse { logs: vec![log], ..StatusResponse::default() }).await;
    }

    /// Says that a part of it is done; `current` are the bytes that this has taken.
    pub async fn report_status(&self, name: String, current: u64) {
        let status = VertexStatus {
            id: name,
            vertex: self.vertex.digest.clone(),
            current: i64::try_from(current).unwrap_or(i64::MAX),
            timestamp: now(),
            started: now(),
            completed: now(),
            ..VertexStatus::default()
        };
        let statuses = vec![status];
        self.progress.send(StatusResponse { statuses, ..StatusResponse::default() }).await;
    }

    /// Ends it, and hands on what has come of it.
    pub async fn finish<T, E: std::fmt::Display>(mut self, result: Result<T, E>) -> Result<T, E> {
        self.vertex.completed = now();
        self.vertex.error = result.as_ref().err().map(E::to_string).unwrap_or_default();
        self.publish().await;
        result
    }
}

fn now() -> Option<Timestamp> {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    Some(Timestamp { seconds, nanos: time.subsec_nanos().cast_signed() })
}
