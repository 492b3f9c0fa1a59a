//! Build entry point, which runs the required stages concurrently.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_dockerfile::{Dockerfile, Plan};
use swarm_engine::Engine;
use swarm_git::GitClient;
use swarm_image::{ImageStore, Platform};
use swarm_standalone::Containers;
use tokio::sync::{OnceCell, mpsc, watch};
use tokio::task::JoinSet;

use crate::cache::{Cache, EmptyStepCache, expire_steps_without_image, push_history, unix_now};
use crate::cache_key::CacheKey;
use crate::credentials::Credentials;
use crate::emulation::is_same_platform;
use crate::error::{BuildError, Result};
use crate::events::{self, Event, EventKind, Position, ProgressWriter};
use crate::image_state::ImageState;
use crate::request::{Context, Request};
use crate::result::BuildResult;
use crate::session::{BuildSession, BuilderState};
use crate::stage::Stage;
use crate::variables::GlobalArgs;

/// Maximum size in bytes of the layers that only the build cache references.
const MAX_CACHE_SIZE: u64 = 20 << 30;

/// Builds images on this node. Clones share the same state.
#[derive(Clone)]
pub struct Builder {
    pub(crate) inner: Arc<BuilderState>,
}

impl Builder {
    /// Creates a builder. `cache_mount_dir` holds the cache mounts, which persist across builds.
    pub fn new(
        engine: Engine,
        containers: Containers,
        git: GitClient,
        cache_mount_dir: PathBuf,
    ) -> Self {
        let (empty_steps, cache_mount_locks) = (EmptyStepCache::default(), Mutex::default());
        Self {
            inner: Arc::new(BuilderState {
                engine,
                containers,
                git,
                cache_mount_dir,
                empty_steps,
                cache_mount_locks,
            }),
        }
    }

    /// Returns the node's image store.
    pub fn images(&self) -> &ImageStore {
        self.inner.engine.images()
    }

    /// Fetches a context from the URL of a Git repository, an archive or a Dockerfile.
    pub async fn fetch_context(&self, url: &str) -> Result<Context> {
        Context::from_url(&self.inner.git, self.images(), url).await
    }

    /// Builds an image without adding it to the image list. The build is canceled if the receiver of `events` is dropped.
    pub async fn build(
        &self,
        request: Request,
        context: Context,
        credentials: Arc<dyn Credentials>,
        events: mpsc::Sender<Event>,
    ) -> Result<BuildResult> {
        tokio::select! {
            result = self.run(request, context, credentials, &events) => result,
            () = events.closed() => Err(BuildError::Interrupted),
        }
    }

    async fn run(
        &self,
        request: Request,
        context: Context,
        credentials: Arc<dyn Credentials>,
        events: &mpsc::Sender<Event>,
    ) -> Result<BuildResult> {
        request.check_restriction()?;
        let platform = target_platform(&request);
        let mut dockerfile = Dockerfile::parse(&request.dockerfile)?;
        override_stages_with_contexts(&mut dockerfile, &request);
        let global_args = GlobalArgs::new(&dockerfile, &request.build_args, &platform)?;
        let plan = plan_stages(&dockerfile, &request, &global_args)?;
        let source_date_epoch = global_args.source_date_epoch().map_err(BuildError::Rejected)?;
        let images = self.inner.engine.images();
        if images.check_disk_space().is_err() {
            // Free disk space for this build by clearing the build cache.
            self.trim_cache(0).await?;
            images.check_disk_space()?;
        }
        if request.dialect.is_classic() {
            expire_steps_without_image(images).await?;
        }
        let image_steps = || Cache::steps_from_images(images, &request.cache_from);
        let cache = match () {
            () if request.no_cache => Cache::Disabled,
            () if request.cache_from.is_empty() => Cache::Local,
            () if request.use_local_cache => Cache::ImagesAndLocal(image_steps().await),
            () => Cache::Images(image_steps().await),
        };
        let unused_args = global_args.unused_build_args(&dockerfile, &request.unset_build_args);
        let step_count = |index: usize| 1 + dockerfile.stages[index].steps.len();
        let stages: BTreeMap<usize, _> =
            plan.stages.iter().map(|stage| (stage.index, watch::Sender::new(None))).collect();
        let unplanned = (0..dockerfile.stages.len()).filter(|index| !stages.contains_key(index));
        let session = Arc::new(BuildSession {
            builder: self.inner.clone(),
            lease: Arc::new(images.create_lease()),
            source_date_epoch,
            started_at: unix_now(),
            total_steps: plan.stages.iter().map(|stage| step_count(stage.index)).sum(),
            target: plan.target,
            metadata_size: Mutex::default(),
            lazy_stages: unplanned.map(|index| (index, OnceCell::new())).collect(),
            stages,
            platform,
            request,
            context,
            credentials,
            global_args,
            cache,
            dockerfile,
        });
        let state = build_stages(&session, plan.stages, events).await?;
        if !unused_args.is_empty() {
            let message =
                format!("One or more build-args [{}] were not consumed", unused_args.join(" "));
            let (position, kind) =
                (Position { stage: plan.target, step: 0 }, EventKind::Warning(message));
            let _ = events.send(Event { position, kind }).await;
        }
        let result = finalize(&session, ImageState::clone(&state))?;
        drop(session);
        if let Err(error) = self.trim_cache(MAX_CACHE_SIZE).await {
            tracing::warn!(%error, "failed to trim build cache");
        }
        Ok(result)
    }
}

fn plan_stages(file: &Dockerfile, request: &Request, args: &GlobalArgs) -> Result<Plan> {
    let (target, lookup) = (request.target.as_deref(), |name: &str| args.get(name));
    Ok(match request.dialect.is_classic() {
        true => file.plan_through(target, &lookup)?,
        false => file.plan(target, &lookup)?,
    })
}

/// Returns the target platform. The host needs to support it only if the build has a `RUN` instruction.
fn target_platform(request: &Request) -> Platform {
    let host = Platform::host();
    let foreign = request.platform.clone().filter(|requested| !is_same_platform(requested, &host));
    foreign.unwrap_or(host)
}

/// Replaces each stage that has the name of a build context with an empty stage based on that context.
fn override_stages_with_contexts(file: &mut Dockerfile, request: &Request) {
    for stage in &mut file.stages {
        let name = stage.name.clone().filter(|name| request.contexts.contains_key(name));
        if let Some(name) = name {
            (stage.base, stage.steps) = (name, Vec::new());
        }
    }
}

/// Builds all planned stages and returns the last one.
async fn build_stages(
    session: &Arc<BuildSession>,
    planned: Vec<swarm_dockerfile::PlannedStage>,
    events: &mpsc::Sender<Event>,
) -> Result<Arc<ImageState>> {
    let (mut stages, mut buffers, mut next_step) = (JoinSet::new(), Vec::new(), 1);
    let mut previous = None;
    for planned in planned {
        let (session, index) = (session.clone(), planned.index);
        let predecessor = previous.replace(index).filter(|_| session.is_classic());
        let position = Position { stage: index, step: 0 };
        let progress = match session.request.interleave_events {
            true => ProgressWriter { sender: events.clone(), output_budget: None, position },
            false => {
                let (progress, buffer) = ProgressWriter::buffered(position);
                buffers.push(buffer);
                progress
            }
        };
        let steps = 1 + session.dockerfile.stages[index].steps.len();
        stages.spawn(async move {
            for dependency in planned.dependencies.iter().chain(&predecessor) {
                session.wait_for_stage(*dependency).await?;
            }
            let (dependencies, state, metadata_size) =
                (planned.dependencies.clone(), ImageState::default(), 0);
            let stage = Stage {
                session: session.clone(),
                index,
                dependencies,
                next_step,
                state,
                metadata_size,
                progress,
            };
            let output = stage.build(&planned).await?;
            if let Some(stage) = session.stages.get(&index) {
                stage.send_replace(Some(Arc::new(output)));
            }
            Ok(())
        });
        next_step += steps;
    }
    // The first failure aborts the other stages, after which buffered events are flushed.
    let join_all = async move {
        while let Some(result) = stages.join_next().await {
            result.unwrap_or(Err(BuildError::Interrupted))?;
        }
        Ok(())
    };
    let (result, ()): (Result<()>, ()) = tokio::join!(join_all, events::forward(buffers, events));
    result?;
    session.wait_for_stage(session.target).await
}

/// Applies the requested labels and creates the result.
fn finalize(session: &BuildSession, mut state: ImageState) -> Result<BuildResult> {
    let labels = &session.request.labels;
    if !labels.is_empty() {
        let pairs = labels.iter().map(|(name, value)| format!("{name}={value}"));
        let text = format!("LABEL {}", pairs.collect::<Vec<_>>().join(" "));
        state.config.labels.extend(labels.clone());
        let key = CacheKey::new("label").with(state.chain_id()).with(&text).finish();
        push_history(&mut state, &key, text, false);
    }
    if session.is_classic() && state.is_empty() {
        let message = "No image was generated. Is your Dockerfile empty?";
        return Err(BuildError::Rejected(message.to_owned()));
    }
    Ok(session.result(state))
}
