//! One build of a client. Its calls find it by its name.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use swarm_builder::{BuildResult, Entitlement};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::progress::Progress;
use crate::proto::rpc;

/// Most results of one build. Clients ask for one of each platform.
const MAX_RESULTS: usize = 64;

/// What the client has decided: an image for each platform, nothing, or an error.
pub type JobResult = Result<Vec<BuildResult>, rpc::Status>;

pub struct Job {
    pub id: String,
    /// The session of the client.
    pub session: String,
    /// Granted by the control request, and applied to every build of the gateway.
    pub entitlements: Vec<Entitlement>,
    pub progress: Progress,
    /// Cancelled when nobody waits for the build any more.
    pub cancel: CancellationToken,
    /// Whether the client has requested a build step. Clients also open jobs only to read the capabilities.
    pub has_started: AtomicBool,
    results: Mutex<BTreeMap<String, BuildResult>>,
    returned: watch::Sender<Option<JobResult>>,
}

impl Job {
    pub fn new(id: &str, session: &str, entitlements: Vec<Entitlement>) -> Self {
        Self {
            id: id.to_owned(),
            session: session.to_owned(),
            entitlements,
            progress: Progress::new(id),
            cancel: CancellationToken::new(),
            has_started: AtomicBool::new(false),
            results: Mutex::default(),
            returned: watch::Sender::new(None),
        }
    }

    /// Keeps a result until the build ends, and gives the name by which the client knows it. `None` if there are too many.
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

    /// Notes what the client has decided.
    pub fn set_returned(&self, returned: JobResult) {
        self.returned.send_replace(Some(returned));
    }

    /// Waits until the client has decided.
    pub async fn wait_returned(&self) -> Option<JobResult> {
        let mut returned = self.returned.subscribe();
        returned.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Ends what goes on, and lets the results go.
    pub fn finish(&self) {
        self.cancel.cancel();
        self.results.lock().clear();
        self.returned.send_replace(None);
        self.progress.close();
    }
}
