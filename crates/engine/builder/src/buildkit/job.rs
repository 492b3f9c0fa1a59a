//! State of one client build, which its calls look up by ID.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::{BuildResult, Entitlement, StaticCredentials};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::buildkit::progress::Progress;
use crate::buildkit::proto::rpc;

/// Maximum number of results per build. Clients request one per platform.
const MAX_RESULTS: usize = 64;

/// The result returned by the client: one image per platform, no images, or an error.
pub type JobResult = Result<Vec<BuildResult>, rpc::Status>;

/// A build started by a client's `Solve` call.
pub struct Job {
    pub id: String,
    /// ID of the client's session, or an empty string if it has none.
    pub session_id: String,
    /// Credentials from the request, which apply if the session provides none.
    pub credentials: Arc<StaticCredentials>,
    /// Entitlements granted in the `Solve` request of the `Control` service. They apply to every
    /// build that the client starts through the gateway.
    pub entitlements: Vec<Entitlement>,
    /// Whether the client offers to evaluate a source policy.
    pub offers_policy: bool,
    pub progress: Progress,
    /// Canceled when the client stops waiting for the build.
    pub cancel: CancellationToken,
    /// Whether the client has requested a build step. Clients also open jobs only to read the
    /// capabilities.
    pub has_started: AtomicBool,
    results: Mutex<BTreeMap<String, BuildResult>>,
    returned_result: watch::Sender<Option<JobResult>>,
}

impl Job {
    pub fn new(id: &str, session_id: &str, entitlements: Vec<Entitlement>) -> Self {
        Self {
            id: id.to_owned(),
            session_id: session_id.to_owned(),
            credentials: Arc::default(),
            entitlements,
            offers_policy: false,
            progress: Progress::new(id),
            cancel: CancellationToken::new(),
            has_started: AtomicBool::new(false),
            results: Mutex::default(),
            returned_result: watch::Sender::new(None),
        }
    }

    /// Stores a result until the job finishes and returns its reference ID. Returns `None` if the
    /// limit is reached or the job has finished.
    pub fn add_result(&self, result: BuildResult) -> Option<String> {
        let mut results = self.results.lock();
        if results.len() >= MAX_RESULTS || self.cancel.is_cancelled() {
            return None;
        }
        let id = hex::encode(rand::random::<[u8; 16]>());
        results.insert(id.clone(), result);
        Some(id)
    }

    pub fn result(&self, id: &str) -> Option<BuildResult> {
        self.results.lock().get(id).cloned()
    }

    /// Records the result returned by the client.
    pub fn set_returned(&self, returned: JobResult) {
        self.returned_result.send_replace(Some(returned));
    }

    /// Waits for the client to return a result.
    pub async fn wait_returned(&self) -> Option<JobResult> {
        let mut returned = self.returned_result.subscribe();
        returned.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Cancels running work and releases the results.
    pub fn finish(&self) {
        self.cancel.cancel();
        self.results.lock().clear();
        self.returned_result.send_replace(None);
        self.progress.close();
    }
}
