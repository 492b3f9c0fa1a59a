//! What to build.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_dockerfile::Ignore;
use swarm_engine::image::{ImageStore, Platform, TempDir, Tree};
use swarm_engine::{Resources, Ulimit};
use swarm_standalone::host_config::{NetworkMode, Settings};

use crate::download;
use crate::entitlement::Entitlement;
use crate::error::{BuildError, Result, blocking};
use crate::git::Repository;
use crate::result::BuildResult;

/// The list of what no build sees.
const DOCKERIGNORE: &str = ".dockerignore";
/// Begins the name by which Docker's command sends a Dockerfile that is not in the context. It adds that to the context's list.
const TEMP_DOCKERFILE_PREFIX: &str = ".dockerfile.";
/// Most bytes of a file that is read whole.
const MAX_FILE_SIZE: u64 = 4 << 20;

/// An image that somebody wants.
#[derive(Clone, Default)]
pub struct Request {
    /// The text of the Dockerfile.
    pub dockerfile: String,
    /// The stage that is wanted. The default is the last one.
    pub target: Option<String>,
    /// Values for the variables of `ARG`.
    pub arguments: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Other things that are meant by names of images and stages. `:latest` is left out of the names.
    pub contexts: BTreeMap<String, NamedContext>,
    /// Makes all steps anew.
    pub no_cache: bool,
    /// Makes the steps of these stages anew.
    pub no_cache_stages: Vec<String>,
    /// Looks for newer base images.
    pub pull: bool,
    /// Images whose steps are taken over.
    pub cache_from: Vec<String>,
    /// Takes over all other steps that the node has made, too. Without [`Request::cache_from`], it always does.
    pub use_local_cache: bool,
    pub platform: Option<Platform>,
    /// Networks and hosts of the containers that carry out `RUN`.
    pub settings: Settings,
    /// Privileges that the client grants to the Dockerfile.
    pub entitlements: Vec<Entitlement>,
    pub resources: Resources,
    pub ulimits: Vec<Ulimit>,
    pub shm_size: Option<u64>,
    /// Tells of all stages as they are made, and not of one after the other.
    pub interleave_events: bool,
}

impl Request {
    /// Returns whether `RUN --network=host` is allowed. `--network host` implies the entitlement.
    pub(crate) fn allows_host_network(&self) -> bool {
        self.settings.network == NetworkMode::Host
            || self.entitlements.contains(&Entitlement::NetworkHost)
    }
}

/// Something that a Dockerfile names as if it were an image.
#[derive(Clone)]
pub enum NamedContext {
    /// An image with another name.
    Image(String),
    Files(Context),
    /// The result of another build.
    Build(BuildResult),
}

/// The files that are built.
#[derive(Debug, Clone)]
pub struct Context {
    _dir: Arc<TempDir>,
    /// Where in it the files are.
    root: PathBuf,
}

impl Context {
    /// The files of a folder that nobody changes any more.
    pub fn new(dir: Arc<TempDir>) -> Self {
        let root = dir.path().to_owned();
        Self { _dir: dir, root }
    }

    /// The files at an address: of a git repository, or of an archive.
    pub async fn from_url(images: &ImageStore, url: &str) -> Result<Self> {
        let dir = images.create_temp_dir()?;
        if !Repository::is_git_url(url) {
            let name = download::fetch(images, url, None, dir.path()).await?;
            let context = "open what was fetched";
            let file = File::open(dir.path().join(name)).map_err(BuildError::io(context))?;
            return Self::unpack(images, file).await;
        }
        let repository = Repository::parse(url)?;
        repository.fetch(images, dir.path(), false).await?;
        let checkout = Self::new(Arc::new(dir));
        let (tree, path) = (checkout.tree(), PathBuf::from(repository.subdir));
        let root = blocking(move || {
            let context = || format!("find {}", path.display());
            let walk = tree.walk(&path, true).map_err(BuildError::io(context()))?;
            let dir = walk.target().filter(|node| node.is_dir());
            let missing = || BuildError::Rejected(format!("no folder {}", path.display()));
            dir.map(|node| node.host_path().to_owned()).ok_or_else(missing)
        });
        Ok(Self { root: root.await?, ..checkout })
    }

    /// Unpacks the archive of a folder, which may be compressed.
    pub async fn unpack(
        images: &ImageStore,
        archive: impl std::io::Read + Send + 'static,
    ) -> Result<Self> {
        let dir = images.create_temp_dir()?;
        images.unpack(archive, dir.path(), false).await?;
        // Whatever the folder is to its owner, a copy of it is an ordinary one.
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755))
            .map_err(BuildError::io("open the context"))?;
        Ok(Self::new(Arc::new(dir)))
    }

    /// The text of a file, if there is one.
    pub async fn read_text(&self, path: &str) -> Result<Option<String>> {
        let (tree, path) = (self.tree(), path.to_owned());
        blocking(move || read(&tree, Path::new(&path))).await
    }

    /// Reads the Dockerfile with this path, and removes it from the context if the context's own list says so.
    pub async fn dockerfile(&self, path: &str) -> Result<String> {
        let (tree, path) = (self.tree(), path.to_owned());
        blocking(move || {
            let Some(text) = read(&tree, Path::new(&path))? else {
                return Err(BuildError::NoDockerfile(path));
            };
            let mut patterns = read(&tree, Path::new(DOCKERIGNORE))?.unwrap_or_default();
            let ignore = Ignore::parse(&patterns).map_err(BuildError::Rejected)?;
            let original_len = patterns.strip_suffix(&format!("\n{path}\n")).map(str::len);
            if let Some(original_len) =
                original_len.filter(|_| path.starts_with(TEMP_DOCKERFILE_PREFIX))
            {
                patterns.truncate(original_len);
                restore(&tree, Path::new(DOCKERIGNORE), &patterns)?;
            }
            for path in [path.as_str(), DOCKERIGNORE] {
                if ignore.ignores(path) {
                    remove(&tree, Path::new(path))?;
                }
            }
            Ok(text)
        })
        .await
    }

    pub(crate) fn tree(&self) -> Tree {
        Tree::new(vec![self.root.clone()])
    }
}

/// What people call the Dockerfile that has this path in its context.
pub fn file_name(path: &str) -> &str {
    if path.starts_with(TEMP_DOCKERFILE_PREFIX) { "Dockerfile" } else { path }
}

fn read(tree: &Tree, path: &Path) -> Result<Option<String>> {
    let context = || format!("read {}", path.display());
    let walk = tree.walk(path, true).map_err(BuildError::io(context()))?;
    let Some(file) = walk.target().filter(|node| node.meta.is_file()) else { return Ok(None) };
    if file.meta.len() > MAX_FILE_SIZE {
        let message = format!("{} is longer than {MAX_FILE_SIZE} bytes", path.display());
        return Err(BuildError::Rejected(message));
    }
    let bytes = std::fs::read(file.host_path()).map_err(BuildError::io(context()))?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Gives a file the text that it had before it was sent, or else it would be another one in each build.
fn restore(tree: &Tree, path: &Path, text: &str) -> Result<()> {
    let context = || format!("write {}", path.display());
    let walk = tree.walk(path, true).map_err(BuildError::io(context()))?;
    let Some(file) = walk.target() else { return Ok(()) };
    let write = || {
        std::fs::write(file.host_path(), text)?;
        File::options().write(true).open(file.host_path())?.set_modified(file.meta.modified()?)
    };
    write().map_err(BuildError::io(context()))
}

fn remove(tree: &Tree, path: &Path) -> Result<()> {
    let context = format!("remove {} from the context", path.display());
    let walk = tree.walk(path, false).map_err(BuildError::io(context.clone()))?;
    let host_path: Option<PathBuf> = walk.target().map(|node| node.host_path().to_owned());
    host_path.map_or(Ok(()), std::fs::remove_file).map_err(BuildError::io(context))
}
