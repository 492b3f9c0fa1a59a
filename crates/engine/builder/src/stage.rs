//! Executes the steps of one Dockerfile stage.

mod admission;

use std::io::{self, PipeWriter};
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_dockerfile::{Base, Budget, Command, Instruction, PlannedStage, Step, parse_trigger};
use swarm_image::{
    CachedStep, Image, ImageError, Layer, Node, Platform, PullOptions, Restriction, Tree,
};
use swarm_reference::ImageRef;
use tokio::task::spawn_blocking;

use crate::cache::{self, Cache, push_history};
use crate::cache_key::CacheKey;
use crate::chown;
use crate::emulation::is_same_platform;
use crate::entries::{LayerEntries, check_path_length};
use crate::error::{BuildError, Result};
use crate::events::{EventKind, Position, ProgressWriter};
use crate::image_state::ImageState;
use crate::request::{Context, NamedContext};
use crate::session::BuildSession;
use crate::source_tree::SourceTree;

/// Maximum total size in bytes of the configuration and history of all stages. Large builds use a
/// few megabytes.
const MAX_METADATA_SIZE: usize = 256 << 20;

/// Minimum length at which a base image may be an image ID. Shorter strings are always names, even
/// if they are valid hexadecimal, as in `FROM ada`.
const MIN_ID_LEN: usize = 12;

/// A stage being built.
pub(crate) struct Stage {
    pub session: Arc<BuildSession>,
    /// Index of the stage in the Dockerfile.
    pub index: usize,
    /// Indexes of the stages that this stage references.
    pub dependencies: Vec<usize>,
    /// Build-wide number of the next step.
    pub next_step: usize,
    pub state: ImageState,
    /// Metadata size in bytes at the last measurement.
    pub metadata_size: usize,
    pub progress: ProgressWriter,
}

impl Stage {
    /// Creates a stage whose first step has the build-wide number `next_step`.
    pub fn new(
        session: Arc<BuildSession>,
        planned: &PlannedStage,
        next_step: usize,
        progress: ProgressWriter,
    ) -> Self {
        Self {
            session,
            index: planned.index,
            dependencies: planned.dependencies.clone(),
            next_step,
            state: ImageState::default(),
            metadata_size: 0,
            progress,
        }
    }

    /// Builds the stage and returns the resulting image state.
    pub async fn build(mut self, planned: &PlannedStage) -> Result<ImageState> {
        let session = self.session.clone();
        let stage = &session.dockerfile.stages[self.index];
        self.start_step(0, &stage.text).await;
        let result = self.load_base(planned).await;
        self.progress.finish_step(result, (stage.line, stage.line)).await?;

        for (index, step) in stage.steps.iter().enumerate() {
            self.start_step(index + 1, &step.text).await;
            let result = self.execute_step(step, session.dockerfile.escape).await;
            self.progress.finish_step(result, step.lines).await?;
        }

        if session.is_classic() && self.index != session.target {
            self.store_stage().await?;
        }
        Ok(self.state)
    }

    /// Returns the result of another stage, building it on demand if it was not planned.
    async fn dependency_state(&self, index: usize) -> Result<Arc<ImageState>> {
        match self.session.lazy_stages.get(&index) {
            None => self.session.wait_for_stage(index).await,
            Some(cell) => cell.get_or_try_init(|| self.build_lazily(index)).await.cloned(),
        }
    }

    fn build_lazily(&self, index: usize) -> BoxFuture<'_, Result<Arc<ImageState>>> {
        Box::pin(async move {
            let session = self.session.clone();
            let planned =
                session.dockerfile.plan_stage(index, &|name| session.global_args.get(name))?;
            let position = Position { stage: index, step: 0 };
            let progress = ProgressWriter { position, ..self.progress.clone() };
            Stage::new(session, &planned, 1, progress).build(&planned).await.map(Arc::new)
        })
    }

    async fn start_step(&mut self, step: usize, text: &str) {
        self.progress.position.step = step;
        let number = self.next_step;
        self.next_step += 1;
        let total = self.session.total_steps;
        self.progress.emit(EventKind::Started { number, total, text: text.to_owned() }).await;
    }

    async fn load_base(&mut self, planned: &PlannedStage) -> Result<()> {
        let session = self.session.clone();
        let stage = &session.dockerfile.stages[self.index];
        match &planned.base {
            Base::Scratch => {
                self.progress.emit(EventKind::BaseImage(String::new())).await;
                self.state = ImageState::scratch();
                if session.is_classic() {
                    self.state.config.working_dir.clear();
                }
            }
            Base::Stage(index) if session.is_classic() => {
                self.state = ImageState::from_result(&*self.dependency_state(*index).await?);
                let id = self.state.image_id.clone().unwrap_or_default();
                self.progress.emit(EventKind::BaseImage(id)).await;
            }
            Base::Stage(index) => {
                self.state = ImageState::from_stage(&*self.dependency_state(*index).await?)
            }
            Base::Image(name) => match session.named_context(name) {
                Some(NamedContext::Files(files)) => {
                    self.use_context_as_base(files, &stage.text).await?
                }
                Some(NamedContext::Build(result)) => {
                    session.lease.add(&result.state.layers);
                    self.state = ImageState::from_result(&result.state);
                }
                _ if self.is_scratch(name) => self.state = ImageState::scratch(),
                _ => {
                    let platform = match &planned.platform {
                        Some(text) => text.parse()?,
                        None => session.platform.clone(),
                    };
                    let image = self.resolve_image(name, &platform).await?;
                    self.progress.emit(EventKind::BaseImage(image.id.clone())).await;
                    self.state = ImageState::from_image(image);
                }
            },
        }

        self.update_metadata_size()?;
        self.run_triggers(stage.line).await
    }

    /// Updates the build's metadata size and enforces the limit. All stages remain in memory until
    /// the build finishes, and a few lines can inflate each one.
    fn update_metadata_size(&mut self) -> Result<()> {
        let size = self.state.metadata_size();
        let previous_size = std::mem::replace(&mut self.metadata_size, size);

        let mut total = self.session.metadata_size.lock();
        *total = *total + size - previous_size;
        if *total > MAX_METADATA_SIZE {
            let message =
                format!("total image metadata of all stages exceeds {MAX_METADATA_SIZE} bytes");
            return Err(BuildError::Rejected(message));
        }
        Ok(())
    }

    /// Executes the `ONBUILD` triggers of the base image.
    async fn run_triggers(&mut self, line: usize) -> Result<()> {
        let triggers = std::mem::take(&mut self.state.config.on_build);
        if !triggers.is_empty() {
            self.progress.emit(EventKind::OnbuildTriggers(triggers.len())).await;
        }
        for text in triggers {
            self.execute_step(&parse_trigger(&text, line)?, '\\').await?;
        }
        Ok(())
    }

    /// Uses the files of a named context as the base layer.
    async fn use_context_as_base(&mut self, files: &Context, created_by: &str) -> Result<()> {
        let source = files.source_tree();
        let now = self.session.file_mtime();
        let (entries, key, source) = spawn_blocking(move || -> Result<_> {
            let mut entries = LayerEntries::new(Tree::default(), now);
            if let Some(root) = source.tree.root().map_err(BuildError::io("read build context"))? {
                entries.add_dir_contents(&root, Path::new("/"))?;
            }
            let mut key = CacheKey::new("files");
            source.with_digests(|digests| entries.hash_into(&mut key, digests))?;
            Ok((entries, key, source))
        })
        .await??;

        let max_mtime = self.session.source_date_epoch;
        let write = move |output| {
            let _source = source;
            entries.write(output, max_mtime)
        };
        self.add_layer(key, created_by.to_owned(), write).await.map(drop)
    }

    /// Returns an image from the local store, pulling it if necessary.
    async fn resolve_image(&self, name: &str, platform: &Platform) -> Result<Image> {
        let session = &self.session;
        let name = match session.named_context(name) {
            Some(NamedContext::Image(replacement)) => replacement.as_str(),
            _ => name,
        };
        let reference = if name.len() < MIN_ID_LEN {
            ImageRef::parse(name)?.tagged_name()
        } else {
            name.to_owned()
        };

        let restriction = match &session.request.restriction {
            Some(restriction) => Some(restriction.for_image(&ImageRef::parse(name)?)),
            None => None,
        };

        let image = match self.find_local_image(&reference, platform, restriction.as_ref()).await? {
            Some(image) => image,
            None => self.pull_image(name, platform, restriction.clone()).await?,
        };

        session.lease.add(&image.layers);
        self.admit(&reference, &image, restriction).await?;
        Ok(image)
    }

    /// Returns `None` if the image must be pulled.
    async fn find_local_image(
        &self,
        reference: &str,
        platform: &Platform,
        restriction: Option<&Restriction>,
    ) -> Result<Option<Image>> {
        if self.session.request.pull {
            return Ok(None);
        }

        let images = self.session.images();
        let result = match restriction {
            Some(_) => images.get_allowed(reference, restriction).await,
            None => images.get_for_platform(reference, platform).await,
        };
        match result {
            // `get_allowed` does not select by platform.
            Ok(image) if restriction.is_some() && !image.platform.is_compatible_with(platform) => {
                Ok(None)
            }
            Ok(image) => Ok(Some(image)),
            Err(ImageError::NotFound(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn pull_image(
        &self,
        name: &str,
        platform: &Platform,
        restriction: Option<Restriction>,
    ) -> Result<Image> {
        self.progress.emit(EventKind::Pulling(name.to_owned())).await;
        let auth = self.session.credentials.registry_auth(&ImageRef::parse(name)?.registry).await;

        // Do not tag a foreign-platform image, so that the name keeps referring to the native
        // image. A restricted pull creates no tag.
        let unnamed = restriction.is_none() && !is_same_platform(platform, &Platform::host());
        let platform = Some(platform.clone());
        let options =
            PullOptions { auth, platform, unnamed, restriction, ..PullOptions::default() };
        Ok(self.session.images().pull(name, options, |_| {}).await?)
    }

    /// Returns the cache to use for this stage.
    fn cache(&self) -> &Cache {
        let name = self.session.dockerfile.stages[self.index].name.as_ref();
        let mut uncached = self.session.request.no_cache_stages.iter();
        let is_disabled =
            name.is_some_and(|name| uncached.any(|stage| stage.eq_ignore_ascii_case(name)));
        if is_disabled { &Cache::Disabled } else { &self.session.cache }
    }

    async fn execute_step(&mut self, step: &Step, escape: char) -> Result<()> {
        let lookup = |name: &str| self.state.variable(name);
        let instruction =
            step.instruction.clone().expand(escape, &lookup).map_err(BuildError::rejected)?;

        let created_by = step.text.clone();
        let is_cached = match instruction {
            Instruction::Add(copy) => self.copy(copy, true, created_by).await?,
            Instruction::Copy(copy) => self.copy(copy, false, created_by).await?,
            Instruction::Run(run) if run.command != Command::Exec(Vec::new()) => {
                self.run(run).await?
            }
            Instruction::Workdir(path) if !self.has_dir(&path).await? => {
                let is_cached = self.create_dir(&path, created_by).await?;
                self.state.apply(Instruction::Workdir(path)).map_err(BuildError::rejected)?;
                is_cached
            }
            other if self.session.is_classic() => {
                self.apply_classic_config(other, escape, &created_by).await?
            }
            other => {
                let key = self.apply_config(other, escape)?.finish();
                push_history(&mut self.state, &key, created_by, false);
                self.cache().record_empty_step(&self.session.builder.empty_steps, &key)
            }
        };

        if is_cached {
            self.progress.emit(EventKind::Cached).await;
        }
        if self.session.is_classic() {
            self.progress.emit(EventKind::StepKey(self.state.last_step.clone())).await;
        }
        self.update_metadata_size()
    }

    /// Applies an instruction that changes no files as a step with its own creation time. Returns
    /// whether it was cached.
    async fn apply_classic_config(
        &mut self,
        mut instruction: Instruction,
        escape: char,
        source: &str,
    ) -> Result<bool> {
        match &mut instruction {
            Instruction::Expose(ports) => ports.sort(),
            Instruction::Volume(paths) => self.check_volumes(paths.clone()).await?,
            _ => {}
        }

        let created_by = cache::history_text(&instruction, source);
        let key = self.apply_config(instruction, escape)?;
        let key = self.finish_key(key);
        let is_cached = self.apply_cached(&key, &created_by).await?;
        if !is_cached {
            self.commit_step(key, created_by, None).await?;
        }
        Ok(is_cached)
    }

    /// Applies an instruction that changes no files, and returns its cache key.
    fn apply_config(&mut self, instruction: Instruction, escape: char) -> Result<CacheKey> {
        let previous = self.state.history.last().map_or("", |entry| &entry.comment);
        let mut key = CacheKey::new("change").with(self.state.chain_id()).with(previous);
        if let Instruction::Arg(arguments) = &instruction {
            let budget = Budget::default();
            for argument in arguments {
                // In the classic dialect, `ENV` overrides `ARG`.
                if self.session.is_classic() && self.state.has_env(&argument.name) {
                    continue;
                }
                let lookup = |name: &str| self.state.variable(name);
                // A default such as `${B:?}` must not fail if the client replaces it.
                let default = if self.session.request.build_args.contains_key(&argument.name) {
                    None
                } else {
                    argument
                        .expand_default(escape, &lookup, &budget)
                        .map_err(BuildError::rejected)?
                };
                if let Some(value) = self.session.global_args.stage_arg_value(argument, default) {
                    key.add(&value);
                    self.state.build_args.insert(argument.name.clone(), value);
                }
            }
        }

        key.add(format!("{instruction:?}"));
        self.state.apply(instruction).map_err(BuildError::rejected)?;
        Ok(key)
    }

    async fn has_dir(&self, path: &str) -> Result<bool> {
        let tree = self.tree().await?;
        let path = self.state.resolve_path(path);
        spawn_blocking(move || {
            let walk = tree.resolve(&path, true);
            let context = format!("find {} in the image", path.display());
            Ok(walk.map_err(BuildError::io(context))?.target().is_some_and(Node::is_dir))
        })
        .await?
    }

    /// Creates a directory owned by the image's user.
    async fn create_dir(&mut self, path: &str, created_by: String) -> Result<bool> {
        let tree = self.tree().await?;
        let path = self.state.resolve_path(path);
        let now = self.session.file_mtime();
        let user = self.state.config.user.clone();
        let key = CacheKey::new("dir").with(self.state.chain_id()).with(&user);
        let key = key.with(path.as_os_str().as_encoded_bytes());

        let write = move |output: PipeWriter| {
            let owner =
                if user.is_empty() { Ok((0, 0)) } else { chown::resolve_owner(&tree, &user) };
            let mut entries = LayerEntries::new(tree, now);
            entries.owner = Some(owner.map_err(io::Error::other)?);
            entries.ensure_dir(&path).map_err(io::Error::other)?;
            entries.write(output, None)
        };
        self.add_layer(key, created_by, write).await
    }

    /// Adds the cached layer for `key`, or creates a layer with `write`. Returns whether it was
    /// cached.
    pub async fn add_layer(
        &mut self,
        key: CacheKey,
        created_by: String,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<bool> {
        let key = self.finish_key(key);
        if self.apply_cached(&key, &created_by).await? {
            return Ok(true);
        }

        let images = self.session.images();
        let layer = if self.is_read_later() {
            images.add_unpacked_layer(&self.state.layers, &self.session.lease, write).await?
        } else {
            images.add_layer(&self.state.layers, &self.session.lease, write).await?
        };
        self.commit_step(key, created_by, layer).await?;
        Ok(false)
    }

    /// Returns whether a later step of this stage reads the files of the current one. Other layers
    /// stay packed, because the image may never run on this node.
    fn is_read_later(&self) -> bool {
        // The position counts `FROM` too, so it is the index of the next step.
        let steps = &self.session.dockerfile.stages[self.index].steps;
        steps.iter().skip(self.progress.position.step).any(|step| {
            matches!(
                step.instruction,
                Instruction::Add(_)
                    | Instruction::Copy(_)
                    | Instruction::Run(_)
                    | Instruction::Workdir(_)
            )
        })
    }

    /// Finalizes the cache key of a step that is recorded in the build cache.
    pub fn finish_key(&self, key: CacheKey) -> String {
        let key = self.session.scope_key(key);
        let mut key = key.with(format!("{:?}", self.session.source_date_epoch));
        if self.session.is_classic() {
            // The creation time distinguishes the results of a previous step that was run again
            // without the cache.
            key.add(&self.state.last_step);
            key.add(self.state.created.as_deref().unwrap_or_default());
        }
        // Leave the host platform out of the key, so that builds for different target platforms
        // share the stages that run natively.
        match self.state.platform.as_ref().unwrap_or(&self.session.platform) {
            platform if is_same_platform(platform, &Platform::host()) => key.finish(),
            other => key.with(other.to_string()).finish(),
        }
    }

    /// Applies the cached step for `key`. Returns whether there was one.
    pub async fn apply_cached(&mut self, key: &str, created_by: &str) -> Result<bool> {
        let Some(cached) = self.cache().find(self.session.images(), key).await? else {
            return Ok(false);
        };

        if cached.has_layer
            && let Some(layer) = cached.layers.last()
        {
            // The layer may have been built on different parents.
            let parent = self.state.layers.last().map(|layer| layer.chain_id.as_str());
            let chain_id = Layer::compute_chain_id(parent, &layer.diff_id);
            self.state.layers.push(Layer { chain_id, ..layer.clone() });
        }

        if cached.has_layer || self.session.is_classic() {
            self.state.created = cached.created;
        }
        self.session.lease.add(&self.state.layers);
        push_history(&mut self.state, key, created_by.to_owned(), cached.has_layer);
        Ok(true)
    }

    /// Adds a newly built layer and records the step in the build cache.
    pub async fn commit_step(
        &mut self,
        key: String,
        created_by: String,
        layer: Option<Layer>,
    ) -> Result<()> {
        let has_layer = layer.is_some();
        if has_layer || self.session.is_classic() {
            self.state.created = Some(self.session.layer_created_at());
        }
        self.state.layers.extend(layer);
        push_history(&mut self.state, &key, created_by.clone(), has_layer);

        let now = cache::unix_now();
        let step = CachedStep {
            key,
            layers: self.state.layers.clone(),
            has_layer,
            created: self.state.created.clone(),
            created_by: cache::truncate_created_by(created_by),
            created_at: now,
            used_at: now,
            uses: 1,
            is_bound_to_images: false,
        };
        Ok(self.session.images().add_cached_step(step).await?)
    }

    /// Returns the current filesystem of the stage.
    pub async fn tree(&self) -> Result<Tree> {
        Ok(Tree::new(self.session.images().unpack_layers(&self.state.layers).await?))
    }

    /// Returns the filesystem of another stage, a named context or an image.
    pub async fn source_tree(&self, name: &str) -> Result<SourceTree> {
        let file = &self.session.dockerfile;
        // An `ONBUILD` trigger may reference a later stage, which could depend on this stage and
        // deadlock. Only allow planned dependencies.
        let stage = file.find_stage(name, self.index).or_else(|| {
            file.find_source_stage(name, self.index)
                .filter(|index| self.dependencies.contains(index))
        });

        let layers = match (stage, self.session.named_context(name)) {
            (Some(index), _) => self.dependency_state(index).await?.layers.clone(),
            (None, Some(NamedContext::Files(files))) => return Ok(files.source_tree()),
            (None, Some(NamedContext::Build(result))) => result.state.layers.clone(),
            (None, _) if self.is_scratch(name) => Vec::new(),
            (None, _) => {
                let image = self.resolve_image(name, &self.session.platform).await;
                image
                    .map_err(|error| BuildError::InvalidFrom {
                        name: name.to_owned(),
                        source: Box::new(error),
                    })?
                    .layers
            }
        };

        if layers.is_empty() {
            return Ok(SourceTree::for_scratch(self.session.images().create_temp_dir()?));
        }
        Ok(SourceTree::for_layers(self.session.images().unpack_layers(&layers).await?))
    }

    /// Returns whether `name`, or the image that a named context replaces it with, is `scratch`.
    fn is_scratch(&self, name: &str) -> bool {
        match self.session.named_context(name) {
            Some(NamedContext::Image(replacement)) => replacement == "scratch",
            _ => name == "scratch",
        }
    }
}

/// Returns `path` and its ancestors that do not exist in `tree`.
pub(crate) fn missing_paths(tree: &Tree, path: &Path) -> Result<Vec<std::path::PathBuf>> {
    let context = format!("find {} in the image", path.display());
    let walk = tree.resolve(path, true).map_err(BuildError::io(context))?;

    let mut current = walk.resolved.last().map_or("/".into(), |node| node.path.clone());
    let mut missing = Vec::new();
    for name in &walk.missing {
        current.push(name);
        check_path_length(&current)?;
        missing.push(current.clone());
    }
    Ok(missing)
}
