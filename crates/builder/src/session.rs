//! One build, as all its stages share it, and what all builds of a node share.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use swarm_dockerfile::Dockerfile;
use swarm_engine::Engine;
use swarm_engine::image::{ImageStore, LayerLease, Platform};
use swarm_standalone::Containers;
use tokio::sync::{OnceCell, watch};

use crate::cache::{Cache, EmptyStepCache};
use crate::credentials::Credentials;
use crate::error::{BuildError, Result};
use crate::image_state::ImageState;
use crate::request::{Context, NamedContext, Request};
use crate::variables::GlobalArgs;

/// What all builds of a node share.
pub(crate) struct Inner {
    pub engine: Engine,
    pub containers: Containers,
    /// The folder of what `RUN --mount=type=cache` keeps.
    pub caches: PathBuf,
    pub empty_steps: EmptyStepCache,
    /// Who uses which of these caches alone.
    pub locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Inner {
    pub fn cache_lock(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let existing = locks.get(name).and_then(Weak::upgrade);
        existing.unwrap_or_else(|| {
            let lock = Arc::default();
            locks.insert(name.to_owned(), Arc::downgrade(&lock));
            lock
        })
    }
}

/// One build.
pub(crate) struct BuildSession {
    pub builder: Arc<Inner>,
    /// What the image is for.
    pub platform: Platform,
    pub request: Request,
    pub context: Context,
    pub credentials: Arc<dyn Credentials>,
    pub file: Dockerfile,
    pub global: GlobalArgs,
    pub cache: Cache,
    pub lease: Arc<LayerLease>,
    /// The time that everything is to have, in seconds since 1970.
    pub epoch: Option<u64>,
    /// When the build began, in seconds since 1970.
    pub started_at: u64,
    /// The number of all steps.
    pub total_steps: usize,
    /// Bytes of the texts of all stages.
    pub metadata_size: Mutex<usize>,
    /// The stages that are made, once they are there.
    pub stages: BTreeMap<usize, watch::Sender<Option<Arc<ImageState>>>>,
    /// The other stages. What a base image has for those that are built on it may turn out to need one.
    pub lazy_stages: BTreeMap<usize, OnceCell<Arc<ImageState>>>,
}

impl BuildSession {
    pub fn images(&self) -> &ImageStore {
        self.builder.engine.images()
    }

    /// What the client means by a name of an image, if it has said so.
    pub fn named_context(&self, name: &str) -> Option<&NamedContext> {
        self.request.contexts.get(name.strip_suffix(":latest").unwrap_or(name))
    }

    /// Seconds since 1970 for new files.
    pub fn time(&self) -> u64 {
        self.epoch.unwrap_or(self.started_at)
    }

    /// The time in RFC 3339 for what is made now.
    pub fn created(&self) -> String {
        match self.epoch.and_then(|epoch| i64::try_from(epoch).ok()) {
            Some(epoch) => jiff::Timestamp::from_second(epoch).unwrap_or_default().to_string(),
            None => jiff::Timestamp::now().to_string(),
        }
    }

    /// Waits for a stage.
    pub async fn stage(&self, index: usize) -> Result<Arc<ImageState>> {
        let Some(stage) = self.stages.get(&index) else {
            let message = format!("stage {index} is not made for this target");
            return Err(BuildError::Rejected(message));
        };
        let mut stage = stage.subscribe();
        let state = stage.wait_for(Option::is_some).await.ok().and_then(|state| state.clone());
        state.ok_or(BuildError::Interrupted)
    }
}
