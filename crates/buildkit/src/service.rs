//! What all calls of all clients share.

use std::sync::Arc;

use swarm_builder::Builder;

use crate::context_cache::ContextCache;
use crate::job::Job;
use crate::rendezvous::Rendezvous;
use crate::session::Session;

/// Is told the id of each image that gets a name, and that name without its tag.
pub type TagCallback = Box<dyn Fn(&str, &str) + Send + Sync>;

pub struct Service {
    pub builder: Builder,
    pub on_tag: TagCallback,
    pub sessions: Arc<Rendezvous<Arc<Session>>>,
    pub jobs: Arc<Rendezvous<Arc<Job>>>,
    pub context_cache: ContextCache,
}
