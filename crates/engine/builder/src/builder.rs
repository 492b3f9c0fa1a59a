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

use crate::cache::{EmptyStepCache, expire_steps_without_image, push_history, unix_now};
use crate::cache_import::CacheImport;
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

/// Build argument that replaces the `check` directive.
const CHECK_ARG: &str = "BUILDKIT_DOCKERFILE_CHECK";
/// Build argument that replaces the `syntax` directive.
const SYNTAX_ARG: &str = "BUILDKIT_SYNTAX";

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
        Self {
            inner: Arc::new(BuilderState {
                engine,
                containers,
                git,
                cache_mount_dir,
                empty_steps: EmptyStepCache::default(),
                collector: tokio::sync::Mutex::default(),
                locks: Mutex::default(),
            }),
        }
    }

    /// Returns the node's image store.
    pub fn images(&self) -> &ImageStore {
        self.inner.engine.images()
    }

    /// Fetches a context from the URL of a Git repository, an archive or a Dockerfile.
    /// `build_args` can keep the `.git` directory.
    pub async fn fetch_context(
        &self,
        url: &str,
        build_args: &BTreeMap<String, String>,
    ) -> Result<Context> {
        Context::from_url(&self.inner.git, self.images(), url, build_args).await
    }

    /// Builds an image without adding it to the image list. The build is canceled if the receiver
    /// of `events` is dropped.
    pub async fn build(
        &self,
        request: Request,
        context: Context,
        credentials: Arc<dyn Credentials>,
        events: mpsc::Sender<Event>,
    ) -> Result<BuildResult> {
        let result = tokio::select! {
            result = self.run(request, context, credentials, &events) => result,
            () = events.closed() => Err(BuildError::Interrupted),
        };

        self.clean_up_after_build(result.as_ref().err()).await;
        result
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
        let global_args = GlobalArgs::new(
            &dockerfile,
            &request.build_args,
            &platform,
            request.target.as_deref(),
        )?;
        let plan = plan_stages(&dockerfile, &request, &global_args)?;
        let source_date_epoch = global_args.source_date_epoch().map_err(BuildError::rejected)?;

        self.ensure_disk_space().await?;

        let images = self.inner.engine.images();
        if request.dialect.is_classic() {
            expire_steps_without_image(images).await?;
        }

        let lease = Arc::new(images.create_lease());
        let import = CacheImport {
            images,
            request: &request,
            platform: &platform,
            credentials: &*credentials,
            lease: &lease,
        };
        // The future of a pull is large, and every caller would grow by its size.
        let (cache, warnings) = Box::pin(import.run()).await;
        for message in warnings {
            warn(events, plan.target, message).await;
        }

        let unused_args = global_args.unused_build_args(&dockerfile, &request.unset_build_args);
        let total_steps =
            plan.stages.iter().map(|stage| step_count(&dockerfile, stage.index)).sum();
        let stages: BTreeMap<usize, _> =
            plan.stages.iter().map(|stage| (stage.index, watch::Sender::new(None))).collect();
        let unplanned = (0..dockerfile.stages.len()).filter(|index| !stages.contains_key(index));
        let session = Arc::new(BuildSession {
            builder: self.inner.clone(),
            lease,
            source_date_epoch,
            started_at: unix_now(),
            total_steps,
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
            warn(events, plan.target, message).await;
        }

        finalize(&session, ImageState::clone(&state))
    }
}

/// Reports a warning about the whole build.
async fn warn(events: &mpsc::Sender<Event>, target: usize, message: String) {
    let position = Position { stage: target, step: 0 };
    let _ = events.send(Event { position, kind: EventKind::Warning(message) }).await;
}

/// Returns the number of steps of a stage, including its `FROM`.
fn step_count(file: &Dockerfile, stage: usize) -> usize {
    1 + file.stages[stage].steps.len()
}

fn plan_stages(file: &Dockerfile, request: &Request, args: &GlobalArgs) -> Result<Plan> {
    let target = request.target.as_deref();
    let lookup = |name: &str| args.get(name);
    if request.dialect.is_classic() {
        return Ok(file.plan_through(target, &lookup)?);
    }

    if let Some(image) = request.build_args.get(SYNTAX_ARG)
        && !["", "dockerfile.v0"].contains(&image.as_str())
        && !swarm_dockerfile::is_supported_frontend(image)
    {
        return Err(BuildError::Rejected(format!(
            "{SYNTAX_ARG}={image} is not supported: only docker/dockerfile is built in"
        )));
    }

    let plan = file.plan(target, &lookup)?;
    let options = request.build_args.get(CHECK_ARG).map(String::as_str);
    swarm_dockerfile::check(file, &request.dockerfile, &plan, options)?;
    Ok(plan)
}

/// Returns the target platform. The host needs to support it only if the build has a `RUN`
/// instruction.
fn target_platform(request: &Request) -> Platform {
    let host = Platform::host();
    let foreign = request.platform.clone().filter(|requested| !is_same_platform(requested, &host));
    foreign.unwrap_or(host)
}

/// Replaces each stage that has the name of a build context with an empty stage based on that
/// context.
fn override_stages_with_contexts(file: &mut Dockerfile, request: &Request) {
    for stage in &mut file.stages {
        if let Some(name) = &stage.name
            && request.contexts.contains_key(name)
        {
            stage.base.clone_from(name);
            stage.steps.clear();
        }
    }
}

/// Builds all planned stages and returns the last one.
async fn build_stages(
    session: &Arc<BuildSession>,
    planned: Vec<swarm_dockerfile::PlannedStage>,
    events: &mpsc::Sender<Event>,
) -> Result<Arc<ImageState>> {
    let mut stages = JoinSet::new();
    let mut buffers = Vec::new();
    let mut next_step = 1;
    let mut previous = None;
    for planned in planned {
        let index = planned.index;
        let position = Position { stage: index, step: 0 };
        let progress = if session.request.interleave_events {
            ProgressWriter { sender: events.clone(), output_budget: None, position }
        } else {
            let (progress, buffer) = ProgressWriter::buffered(position);
            buffers.push(buffer);
            progress
        };

        // The classic builder runs one stage at a time, even if they are independent.
        let predecessor = if session.is_classic() { previous } else { None };
        let stage = Stage::new(session.clone(), &planned, next_step, progress);
        stages.spawn(build_stage(stage, planned, predecessor));

        next_step += step_count(&session.dockerfile, index);
        previous = Some(index);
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

/// Builds a stage once its dependencies and `predecessor` are complete, and publishes the result.
async fn build_stage(
    stage: Stage,
    planned: swarm_dockerfile::PlannedStage,
    predecessor: Option<usize>,
) -> Result<()> {
    let session = stage.session.clone();
    for dependency in planned.dependencies.iter().chain(&predecessor) {
        session.wait_for_stage(*dependency).await?;
    }

    let output = stage.build(&planned).await?;
    if let Some(result) = session.stages.get(&planned.index) {
        result.send_replace(Some(Arc::new(output)));
    }
    Ok(())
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
