//! State shared by all calls and clients.

use std::sync::Arc;

use crate::Builder;

use crate::buildkit::context_cache::ContextCache;
use crate::buildkit::job::Job;
use crate::buildkit::rendezvous::WaitingRegistry;
use crate::buildkit::session::Session;

/// Callback that receives the ID and repository name of each tagged image.
pub type TagCallback = Box<dyn Fn(&str, &str) + Send + Sync>;

/// Shared state of the BuildKit API server.
pub struct Service {
    pub builder: Builder,
    pub on_tag: TagCallback,
    pub sessions: Arc<WaitingRegistry<Arc<Session>>>,
    pub jobs: Arc<WaitingRegistry<Arc<Job>>>,
    pub context_cache: ContextCache,
}
