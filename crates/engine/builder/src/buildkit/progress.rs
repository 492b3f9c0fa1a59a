//! Build progress, reported to clients as a list of vertices with their output. A vertex is
//! BuildKit's term for one displayed step.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use swarm_engine::LogStream;
use tokio::sync::mpsc;

use crate::buildkit::proto::Timestamp;
use crate::buildkit::proto::control::{
    StatusResponse, Vertex, VertexLog, VertexStatus, VertexWarning,
};

/// Capacity of the status queue. A full queue blocks the build.
const STATUS_QUEUE_SIZE: usize = 1024;

/// Maximum output per vertex in bytes, because clients retain all of it. The limit and message
/// match BuildKit.
const MAX_OUTPUT: usize = 2 << 20;
const CLIPPED_NOTICE: &[u8] = b"\n[output clipped, log limit 2MiB reached]\n";

/// Progress stream of one build, delivered to the first subscriber.
#[derive(Debug)]
pub struct Progress {
    /// Build ID, included in vertex digests so that they are unique across builds.
    build_id: String,
    sender: Mutex<Option<mpsc::Sender<StatusResponse>>>,
    receiver: Mutex<Option<mpsc::Receiver<StatusResponse>>>,
}

impl Progress {
    pub fn new(build_id: &str) -> Self {
        let (sender, receiver) = mpsc::channel(STATUS_QUEUE_SIZE);
        Self {
            build_id: build_id.to_owned(),
            sender: Mutex::new(Some(sender)),
            receiver: Mutex::new(Some(receiver)),
        }
    }

    /// Returns the complete stream of updates, or `None` if there is already a subscriber.
    pub fn subscribe(&self) -> Option<mpsc::Receiver<StatusResponse>> {
        self.receiver.lock().take()
    }

    /// Closes the stream. Clients wait for this before they exit.
    pub fn close(&self) {
        self.sender.lock().take();
    }

    /// Starts a vertex with the display name `name`.
    pub async fn start_vertex(&self, name: &str) -> RunningVertex<'_> {
        let vertex = Vertex {
            digest: self.vertex_digest(name),
            name: name.to_owned(),
            started: now(),
            ..Vertex::default()
        };
        let task = RunningVertex { progress: self, vertex, remaining_output: MAX_OUTPUT };
        task.publish().await;
        task
    }

    /// Attaches a warning to the vertex `name`.
    pub async fn warn(&self, name: &str, text: String) {
        let vertex = self.vertex_digest(name);
        let warning =
            VertexWarning { vertex, level: 1, short: text.into(), ..VertexWarning::default() };
        let warnings = vec![warning];
        self.send(StatusResponse { warnings, ..StatusResponse::default() }).await;
    }

    /// Returns the digest that identifies a vertex.
    fn vertex_digest(&self, name: &str) -> String {
        let hash = digest(&SHA256, format!("{}\n{name}", self.build_id).as_bytes());
        format!("sha256:{}", hex::encode(hash))
    }

    async fn send(&self, message: StatusResponse) {
        let Some(sender) = self.sender.lock().clone() else { return };
        let is_subscribed = self.receiver.lock().is_none();
        // Only an active subscriber applies backpressure to the build.
        if is_subscribed {
            let _ = sender.send(message).await;
        } else {
            let _ = sender.try_send(message);
        }
    }
}

/// A running vertex.
#[derive(Debug)]
pub struct RunningVertex<'a> {
    progress: &'a Progress,
    vertex: Vertex,
    /// Remaining output budget in bytes.
    remaining_output: usize,
}

impl RunningVertex<'_> {
    async fn publish(&self) {
        let vertexes = vec![self.vertex.clone()];
        self.progress.send(StatusResponse { vertexes, ..StatusResponse::default() }).await;
    }

    /// Marks the vertex as cached.
    pub fn set_cached(&mut self) {
        self.vertex.cached = true;
    }

    /// Appends output, up to [`MAX_OUTPUT`].
    pub async fn log(&mut self, stream: LogStream, mut msg: Vec<u8>) {
        if self.remaining_output == 0 {
            return;
        }
        if msg.len() >= self.remaining_output {
            msg.truncate(self.remaining_output);
            msg.extend(CLIPPED_NOTICE);
        }
        self.remaining_output = self.remaining_output.saturating_sub(msg.len());

        let stream = if stream == LogStream::Stderr { 2 } else { 1 };
        let log = VertexLog { vertex: self.vertex.digest.clone(), timestamp: now(), stream, msg };
        self.progress.send(StatusResponse { logs: vec![log], ..StatusResponse::default() }).await;
    }

    /// Reports a completed subtask that processed `current` bytes.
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

    /// Completes the vertex with `result` and returns it.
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
