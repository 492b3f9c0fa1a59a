//! State shared by the stages of one build, and by all builds on a node.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use swarm_dockerfile::Dockerfile;
use swarm_engine::Engine;
use swarm_git::GitClient;
use swarm_image::{ImageStore, LayerLease, Platform};
use swarm_standalone::Containers;
use tokio::sync::{OnceCell, watch};

use crate::cache::{Cache, EmptyStepCache};
use crate::cache_key::CacheKey;
use crate::credentials::Credentials;
use crate::error::{BuildError, Result};
use crate::image_state::ImageState;
use crate::request::{Context, NamedContext, Request};
use crate::result::BuildResult;
use crate::variables::GlobalArgs;

/// State shared by all builds on a node.
pub(crate) struct BuilderState {
    pub engine: Engine,
    pub containers: Containers,
    pub git: GitClient,
    /// Root directory of the cache mounts.
    pub cache_mount_dir: PathBuf,
    pub empty_steps: EmptyStepCache,
    /// Set once the daemon has started. The lock lets one collection run at a time.
    pub collector: tokio::sync::Mutex<Option<swarm_engine::image_gc::ImageCollector>>,
    /// Locks for exclusive use of a cache mount, or of a stack's quota.
    pub locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl BuilderState {
    pub fn named_lock(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(name).and_then(Weak::upgrade) {
            return lock;
        }

        let lock = Arc::default();
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

/// State of a single build.
pub(crate) struct BuildSession {
    pub builder: Arc<BuilderState>,
    /// Target platform.
    pub platform: Platform,
    pub request: Request,
    pub context: Context,
    pub credentials: Arc<dyn Credentials>,
    pub dockerfile: Dockerfile,
    pub global_args: GlobalArgs,
    pub cache: Cache,
    pub lease: Arc<LayerLease>,
    /// Value of `SOURCE_DATE_EPOCH`, in seconds since the Unix epoch.
    pub source_date_epoch: Option<u64>,
    /// Start time in seconds since the Unix epoch.
    pub started_at: u64,
    /// Index of the target stage.
    pub target: usize,
    /// Total number of steps.
    pub total_steps: usize,
    /// Total metadata size of all stages in bytes.
    pub metadata_size: Mutex<usize>,
    /// Results of the planned stages, set as each stage completes.
    pub stages: BTreeMap<usize, watch::Sender<Option<Arc<ImageState>>>>,
    /// Unplanned stages, which are built on demand if an `ONBUILD` trigger references them.
    pub lazy_stages: BTreeMap<usize, OnceCell<Arc<ImageState>>>,
}

impl BuildSession {
    pub fn images(&self) -> &ImageStore {
        self.builder.engine.images()
    }

    pub fn is_classic(&self) -> bool {
        self.request.dialect.is_classic()
    }

    /// Makes a key specific to the stack of a restricted build, which must neither read nor poison
    /// the caches of others.
    pub fn scope_key(&self, key: CacheKey) -> CacheKey {
        match &self.request.restriction {
            Some(restriction) => restriction.cache_scope().with(key.finish()),
            None => key,
        }
    }

    /// Turns a state into a result by setting its creation time and platform.
    pub fn result(&self, mut state: ImageState) -> BuildResult {
        if state.created.is_none() || self.source_date_epoch.is_some() {
            state.created = Some(self.layer_created_at());
        }
        state.platform = Some(self.platform.clone());

        // For a stage without steps, only the classic builder returns the base image itself, and
        // only if its creation time stays the same.
        if !self.is_classic() || self.source_date_epoch.is_some() {
            state.image_id = None;
        }

        BuildResult {
            images: self.images().clone(),
            lease: self.lease.clone(),
            state: Arc::new(state),
            dialect: self.request.dialect,
        }
    }

    /// Returns the named context that overrides the image `name`, if any.
    pub fn named_context(&self, name: &str) -> Option<&NamedContext> {
        self.request.contexts.get(name.strip_suffix(":latest").unwrap_or(name))
    }

    /// Returns the timestamp for new files, in seconds since the Unix epoch.
    pub fn file_mtime(&self) -> u64 {
        self.source_date_epoch.unwrap_or(self.started_at)
    }

    /// Returns the creation time for a new layer, in RFC 3339 format.
    pub fn layer_created_at(&self) -> String {
        match self.source_date_epoch.and_then(|epoch| i64::try_from(epoch).ok()) {
            Some(epoch) => jiff::Timestamp::from_second(epoch).unwrap_or_default().to_string(),
            None => jiff::Timestamp::now().to_string(),
        }
    }

    /// Waits for a stage to complete.
    pub async fn wait_for_stage(&self, index: usize) -> Result<Arc<ImageState>> {
        let Some(stage) = self.stages.get(&index) else {
            let message = format!("stage {index} is not part of the build for this target");
            return Err(BuildError::Rejected(message));
        };
        let mut stage = stage.subscribe();
        let state = stage.wait_for(Option::is_some).await.ok().and_then(|state| state.clone());
        state.ok_or(BuildError::Interrupted)
    }
}
