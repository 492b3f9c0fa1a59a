//! Build requests and build contexts.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_build_context::Snapshot;
use swarm_dockerfile::Ignore;
use swarm_engine::{Resources, Ulimit};
use swarm_git::GitClient;
use swarm_image::{ImageStore, Platform, TempDir, Tree, is_archive};
use swarm_standalone::host_config::{ContainerSettings, NetworkMode};
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;

use crate::dialect::Dialect;
use crate::download;
use crate::entitlement::Entitlement;
use crate::error::{BuildError, Result};
use crate::git::{KEEP_GIT_DIR_ARG, Repository, parse_bool};
use crate::restriction::StackRestriction;
use crate::result::BuildResult;
use crate::source_tree::SourceTree;

/// File with the patterns to exclude from the context.
const DOCKERIGNORE: &str = ".dockerignore";
/// Prefix of the random name under which the Docker CLI sends a Dockerfile from outside the
/// context. The CLI also appends that name to `.dockerignore`.
const TEMP_DOCKERFILE_PREFIX: &str = ".dockerfile.";
/// Maximum size in bytes of a file that is read into memory.
const MAX_FILE_SIZE: u64 = 4 << 20;

/// A request to build an image.
#[derive(Clone, Default)]
pub struct Request {
    /// Contents of the Dockerfile.
    pub dockerfile: String,
    pub dialect: Dialect,
    /// Target stage. Defaults to the last stage.
    pub target: Option<String>,
    /// Build arguments.
    pub build_args: BTreeMap<String, String>,
    /// Names of the build arguments that the client specified without a value.
    pub unset_build_args: Vec<String>,
    pub labels: BTreeMap<String, String>,
    /// Named contexts, which override images and stages of the same name. Keys omit the `:latest`
    /// tag.
    pub contexts: BTreeMap<String, NamedContext>,
    /// Disables the cache for all steps.
    pub no_cache: bool,
    /// Stages for which the cache is disabled.
    pub no_cache_stages: Vec<String>,
    /// Always pulls base images.
    pub pull: bool,
    /// Images to use as cache sources.
    pub cache_from: Vec<String>,
    /// Whether to use the node's build cache in addition to [`Request::cache_from`]. Has no effect
    /// if `cache_from` is empty, because the node's cache is then used anyway.
    pub use_local_cache: bool,
    pub platform: Option<Platform>,
    /// Network and hosts configuration of `RUN` containers.
    pub network_settings: ContainerSettings,
    /// Hostname of `RUN` containers.
    pub hostname: Option<String>,
    /// Privileges that the client grants to the Dockerfile.
    pub entitlements: Vec<Entitlement>,
    /// Set if the operator of a stack controls the Dockerfile.
    pub restriction: Option<StackRestriction>,
    pub resources: Resources,
    /// Parent cgroup of `RUN` containers, or an empty string for the default.
    pub cgroup_parent: String,
    pub ulimits: Vec<Ulimit>,
    /// Size of `/dev/shm` in `RUN` containers, in bytes.
    pub shm_size: Option<u64>,
    /// Reports the events of all stages as they occur, rather than one stage at a time.
    pub interleave_events: bool,
}

impl Request {
    /// Rejects the options that a restricted build must not use.
    pub(crate) fn check_restriction(&self) -> Result<()> {
        if self.restriction.is_none() {
            return Ok(());
        }

        let network = &self.network_settings.network;
        let option = if !matches!(network, NetworkMode::Private | NetworkMode::None) {
            "the network of the host or of a container"
        } else if !self.entitlements.is_empty() {
            "entitlements"
        } else if !self.cache_from.is_empty() {
            "images as cache sources"
        } else if !self.contexts.is_empty() {
            "additional contexts"
        } else if self.sets_limits() {
            "its own resource limits, ulimits, shared memory size or parent cgroup"
        } else {
            return Ok(());
        };
        Err(BuildError::Rejected(format!("the build of a stack cannot use {option}")))
    }

    /// Returns whether the client has set any of the limits that a build request can have.
    fn sets_limits(&self) -> bool {
        let resources = &self.resources;
        let limits = [
            resources.memory.is_some(),
            resources.memory_swap.is_some(),
            resources.cpu_shares.is_some(),
            resources.cpu_period.is_some(),
            resources.cpu_quota.is_some(),
            resources.cpuset_cpus.is_some(),
            resources.cpuset_mems.is_some(),
            self.shm_size.is_some(),
        ];
        limits.contains(&true) || !self.ulimits.is_empty() || !self.cgroup_parent.is_empty()
    }

    /// Rejects a URL or Git repository as the source of `ADD` in a restricted build.
    pub(crate) fn check_remote_source(&self, url: &str) -> Result<()> {
        match self.restriction {
            Some(_) => Err(BuildError::Rejected(format!(
                "the build of a stack cannot ADD {url}, which would be requested from the host's \
                 network: download it in a RUN instruction"
            ))),
            None => Ok(()),
        }
    }

    /// Returns whether `RUN --network=host` is allowed. `--network host` implies the entitlement.
    pub(crate) fn allows_host_network(&self) -> bool {
        self.network_settings.network == NetworkMode::Host
            || self.entitlements.contains(&Entitlement::NetworkHost)
    }
}

/// An additional build context, which a Dockerfile references like an image.
#[derive(Clone)]
pub enum NamedContext {
    /// A different image.
    Image(String),
    Files(Context),
    /// The result of another build.
    Build(BuildResult),
}

/// A build context.
#[derive(Debug, Clone)]
pub struct Context {
    storage: Storage,
    /// Root of the context within the storage.
    root: PathBuf,
    /// The Dockerfile, if it was provided separately from the files.
    pub(crate) dockerfile: Option<String>,
    /// Makes the next upload of a restricted client wait until this context's listing is freed.
    _upload_lock: Option<Arc<OwnedMutexGuard<()>>>,
}

/// Keeps the files of a context on the disk.
#[derive(Debug, Clone)]
enum Storage {
    /// An archive or a repository, which is deleted after the build.
    Temporary { _dir: Arc<TempDir> },
    /// Files that other builds can share.
    Cached(Snapshot),
}

impl Context {
    /// Creates a context from a directory that is no longer modified.
    pub fn new(dir: Arc<TempDir>) -> Self {
        let root = dir.path().to_owned();
        let storage = Storage::Temporary { _dir: dir };
        Self { storage, root, dockerfile: None, _upload_lock: None }
    }

    pub(crate) fn from_snapshot(snapshot: Snapshot) -> Self {
        let root = snapshot.root().to_owned();
        Self { storage: Storage::Cached(snapshot), root, dockerfile: None, _upload_lock: None }
    }

    /// Holds `lock` until all clones of the context are dropped.
    pub(crate) fn with_upload_lock(self, lock: Option<OwnedMutexGuard<()>>) -> Self {
        Self { _upload_lock: lock.map(Arc::new), ..self }
    }

    /// Fetches a context from the URL of a Git repository, an archive or a Dockerfile.
    pub(crate) async fn from_url(
        git: &GitClient,
        images: &ImageStore,
        url: &str,
        build_args: &BTreeMap<String, String>,
    ) -> Result<Self> {
        let dir = images.create_temp_dir()?;
        if !Repository::is_git_url(url) {
            let name = download::fetch(images, url, None, dir.path()).await?;
            return Self::from_download(images, Self::new(Arc::new(dir)), &name).await;
        }

        let repository = Repository::parse(url)?;
        let keep_git_dir = match build_args.get(KEEP_GIT_DIR_ARG) {
            Some(value) if !value.is_empty() => parse_bool(KEEP_GIT_DIR_ARG, value)?,
            _ => false,
        };
        repository.fetch(git, images, dir.path(), keep_git_dir).await?;
        Self::new(Arc::new(dir)).subdir(&repository.subdir).await
    }

    /// Creates a context from the file `name` in `download`, which is an archive or a Dockerfile.
    async fn from_download(images: &ImageStore, download: Self, name: &str) -> Result<Self> {
        let path = download.root.join(name);
        let open_archive =
            move || is_archive(File::open(&path)?).then(|| File::open(&path)).transpose();
        match spawn_blocking(open_archive).await?.map_err(BuildError::io("open downloaded file"))? {
            Some(archive) => Self::unpack(images, archive).await,
            None => {
                let dockerfile = download.read_text(name).await?;
                Ok(Self { dockerfile, ..Self::new(Arc::new(images.create_temp_dir()?)) })
            }
        }
    }

    /// Returns the context that consists of a subdirectory.
    pub(crate) async fn subdir(self, path: &str) -> Result<Self> {
        let tree = self.tree();
        let path = PathBuf::from(path);
        let root = spawn_blocking(move || find_dir(&tree, &path)).await??;
        Ok(Self { root, ..self })
    }

    /// Extracts a context from a tar archive, which may be compressed.
    pub async fn unpack(
        images: &ImageStore,
        archive: impl std::io::Read + Send + 'static,
    ) -> Result<Self> {
        let dir = images.create_temp_dir()?;
        let dir = images.unpack(archive, dir, false).await?;
        // Use a standard mode for the root, regardless of its mode on the client.
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755))
            .map_err(BuildError::io("set permissions of the build context"))?;
        Ok(Self::new(Arc::new(dir)))
    }

    /// Reads a text file. Returns `None` if it does not exist.
    pub async fn read_text(&self, path: &str) -> Result<Option<String>> {
        let tree = self.tree();
        let path = path.to_owned();
        let data = spawn_blocking(move || read_file(&tree, Path::new(&path))).await??;
        Ok(data.map(|data| swarm_text::decode_lossy(&data).into_owned()))
    }

    /// Reads the Dockerfile at `path`, and removes it from the context if `.dockerignore` excludes
    /// it.
    pub async fn take_dockerfile(&self, path: &str) -> Result<String> {
        if let Some(text) = &self.dockerfile {
            return Ok(text.clone());
        }
        if let Storage::Cached(_) = self.storage {
            // These files are shared, and their client has already applied `.dockerignore`.
            return Err(BuildError::NoDockerfile(path.to_owned()));
        }

        let tree = self.tree();
        let path = path.to_owned();
        spawn_blocking(move || {
            let (path, text) = find_dockerfile(&tree, path)?;
            let patterns = read_file(&tree, Path::new(DOCKERIGNORE))?.unwrap_or_default();
            let ignore = Ignore::parse(&swarm_text::decode_lossy(&patterns));
            let ignore = ignore.map_err(BuildError::rejected)?;

            // The random name that the CLI has appended would make `COPY . .` miss the cache.
            let appended = format!("\n{path}\n");
            if path.starts_with(TEMP_DOCKERFILE_PREFIX)
                && let Some(original) = patterns.strip_suffix(appended.as_bytes())
            {
                restore_file(&tree, Path::new(DOCKERIGNORE), original)?;
            }

            for path in [path.as_str(), DOCKERIGNORE] {
                if ignore.is_ignored(path) {
                    remove_file(&tree, Path::new(path))?;
                }
            }
            Ok(text)
        })
        .await?
    }

    fn tree(&self) -> Tree {
        Tree::new(vec![self.root.clone()])
    }

    pub(crate) fn source_tree(&self) -> SourceTree {
        let snapshot = match &self.storage {
            Storage::Temporary { .. } => None,
            Storage::Cached(snapshot) => Some(snapshot.clone()),
        };
        SourceTree::for_context(self.root.clone(), snapshot)
    }
}

/// Returns the display name of the Dockerfile at `path`.
pub fn dockerfile_display_name(path: &str) -> &str {
    if path.starts_with(TEMP_DOCKERFILE_PREFIX) { "Dockerfile" } else { path }
}

/// Returns the host path of the directory at `path`.
fn find_dir(tree: &Tree, path: &Path) -> Result<PathBuf> {
    let context = format!("find {}", path.display());
    let walk = tree.resolve(path, true).map_err(BuildError::io(context))?;
    match walk.target() {
        Some(node) if node.is_dir() => Ok(node.host_path().to_owned()),
        _ => Err(BuildError::Rejected(format!(
            "directory {} not found in the build context",
            path.display()
        ))),
    }
}

/// Returns the path and contents of the Dockerfile. The default name may also be in lowercase.
fn find_dockerfile(tree: &Tree, path: String) -> Result<(String, String)> {
    let lowercase = (path == "Dockerfile").then(|| path.to_lowercase());
    for candidate in [path.clone()].into_iter().chain(lowercase) {
        match read_file(tree, Path::new(&candidate))? {
            Some(data) if data.is_empty() => {
                let name = dockerfile_display_name(&candidate);
                let message = format!("the Dockerfile ({name}) cannot be empty");
                return Err(BuildError::Rejected(message));
            }
            Some(data) => return Ok((candidate, swarm_text::decode_lossy(&data).into_owned())),
            None => {}
        }
    }
    Err(BuildError::NoDockerfile(path))
}

fn read_file(tree: &Tree, path: &Path) -> Result<Option<Vec<u8>>> {
    let context = || format!("read {}", path.display());
    let walk = tree.resolve(path, true).map_err(BuildError::io(context()))?;
    let Some(file) = walk.target().filter(|node| node.meta.is_file()) else { return Ok(None) };
    if file.meta.len() > MAX_FILE_SIZE {
        let message = format!("{} is larger than {MAX_FILE_SIZE} bytes", path.display());
        return Err(BuildError::Rejected(message));
    }

    std::fs::read(file.host_path()).map(Some).map_err(BuildError::io(context()))
}

/// Restores a file's original contents and modification time, so that it does not differ between
/// builds.
fn restore_file(tree: &Tree, path: &Path, data: &[u8]) -> Result<()> {
    let context = || format!("write {}", path.display());
    let walk = tree.resolve(path, true).map_err(BuildError::io(context()))?;
    let Some(file) = walk.target() else { return Ok(()) };
    let write = || {
        std::fs::write(file.host_path(), data)?;
        File::options().write(true).open(file.host_path())?.set_modified(file.meta.modified()?)
    };
    write().map_err(BuildError::io(context()))
}

fn remove_file(tree: &Tree, path: &Path) -> Result<()> {
    let context = format!("remove {} from the context", path.display());
    let walk = tree.resolve(path, false).map_err(BuildError::io(context.clone()))?;
    let Some(file) = walk.target() else { return Ok(()) };
    std::fs::remove_file(file.host_path()).map_err(BuildError::io(context))
}
