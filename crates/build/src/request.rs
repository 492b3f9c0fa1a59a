//! What to build.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_containers::settings::{NetworkMode, Settings};
use swarm_dockerfile::Ignore;
use swarm_engine::image::{Folder, ImageStore, Platform, Tree};
use swarm_engine::{Resources, Ulimit};

use crate::download;
use crate::entitlement::Entitlement;
use crate::error::{BuildError, Result, blocking};
use crate::made::Made;
use crate::repository::Repository;

/// The list of what no build sees.
const IGNORE: &str = ".dockerignore";
/// Begins the name by which Docker's command sends a Dockerfile that is not in the context. It adds that to the context's list.
const BY_CHANCE: &str = ".dockerfile.";
/// Most bytes of a file that is read whole.
const MAX_TEXT: u64 = 4 << 20;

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
    pub contexts: BTreeMap<String, Named>,
    /// Makes all steps anew.
    pub no_cache: bool,
    /// Makes the steps of these stages anew.
    pub no_cache_stages: Vec<String>,
    /// Looks for newer base images.
    pub pull: bool,
    /// Images whose steps are taken over.
    pub cache_from: Vec<String>,
    /// Takes over all other steps that the node has made, too. Without [`Request::cache_from`], it always does.
    pub uses_all_cache: bool,
    pub platform: Option<Platform>,
    /// Networks and hosts of the containers that carry out `RUN`.
    pub settings: Settings,
    /// Privileges that the client grants to the Dockerfile.
    pub entitlements: Vec<Entitlement>,
    pub resources: Resources,
    pub ulimits: Vec<Ulimit>,
    pub shm_size: Option<u64>,
    /// Tells of all stages as they are made, and not of one after the other.
    pub tells_at_once: bool,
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
pub enum Named {
    /// An image with another name.
    Image(String),
    Files(Context),
    /// The result of another build.
    Made(Made),
}

/// The files that are built.
#[derive(Debug, Clone)]
pub struct Context {
    _folder: Arc<Folder>,
    /// Where in it the files are.
    root: PathBuf,
}

impl Context {
    /// The files of a folder that nobody changes any more.
    pub fn of(folder: Arc<Folder>) -> Self {
        let root = folder.path().to_owned();
        Self { _folder: folder, root }
    }

    /// The files at an address: of a git repository, or of an archive.
    pub async fn at(images: &ImageStore, address: &str) -> Result<Self> {
        let folder = images.folder()?;
        if !Repository::is_one(address) {
            let name = download::fetch(images, address, None, folder.path()).await?;
            let doing = "open what was fetched";
            let file = File::open(folder.path().join(name)).map_err(BuildError::io(doing))?;
            return Self::unpack(images, file).await;
        }
        let repository = Repository::parse(address)?;
        repository.fetch(images, folder.path(), false).await?;
        let whole = Self::of(Arc::new(folder));
        let (tree, path) = (whole.tree(), PathBuf::from(repository.folder));
        let root = blocking(move || {
            let doing = || format!("find {}", path.display());
            let walk = tree.walk(&path, true).map_err(BuildError::io(doing()))?;
            let folder = walk.end().filter(|node| node.is_folder());
            let missing = || BuildError::Refused(format!("no folder {}", path.display()));
            folder.map(|node| node.place().to_owned()).ok_or_else(missing)
        });
        Ok(Self { root: root.await?, ..whole })
    }

    /// Unpacks the archive of a folder, which may be compressed.
    pub async fn unpack(
        images: &ImageStore,
        archive: impl std::io::Read + Send + 'static,
    ) -> Result<Self> {
        let folder = images.folder()?;
        images.unpack(archive, folder.path(), false).await?;
        // Whatever the folder is to its owner, a copy of it is an ordinary one.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755))
            .map_err(BuildError::io("open the context"))?;
        Ok(Self::of(Arc::new(folder)))
    }

    /// The text of a file, if there is one.
    pub async fn text(&self, path: &str) -> Result<Option<String>> {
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
            let mut ignored = read(&tree, Path::new(IGNORE))?.unwrap_or_default();
            let ignore = Ignore::parse(&ignored).map_err(BuildError::Refused)?;
            let own = ignored.strip_suffix(&format!("\n{path}\n")).map(str::len);
            if let Some(own) = own.filter(|_| path.starts_with(BY_CHANCE)) {
                ignored.truncate(own);
                restore(&tree, Path::new(IGNORE), &ignored)?;
            }
            for path in [path.as_str(), IGNORE] {
                if ignore.ignores(path) {
                    remove(&tree, Path::new(path))?;
                }
            }
            Ok(text)
        })
        .await
    }

    pub(crate) fn tree(&self) -> Tree {
        Tree::of(vec![self.root.clone()])
    }
}

/// What people call the Dockerfile that has this path in its context.
pub fn file_name(path: &str) -> &str {
    if path.starts_with(BY_CHANCE) { "Dockerfile" } else { path }
}

fn read(tree: &Tree, path: &Path) -> Result<Option<String>> {
    let doing = || format!("read {}", path.display());
    let walk = tree.walk(path, true).map_err(BuildError::io(doing()))?;
    let Some(file) = walk.end().filter(|node| node.meta.is_file()) else { return Ok(None) };
    if file.meta.len() > MAX_TEXT {
        let text = format!("{} is longer than {MAX_TEXT} bytes", path.display());
        return Err(BuildError::Refused(text));
    }
    let bytes = std::fs::read(file.place()).map_err(BuildError::io(doing()))?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Gives a file the text that it had before it was sent, or else it would be another one in each build.
fn restore(tree: &Tree, path: &Path, text: &str) -> Result<()> {
    let doing = || format!("write {}", path.display());
    let walk = tree.walk(path, true).map_err(BuildError::io(doing()))?;
    let Some(file) = walk.end() else { return Ok(()) };
    let write = || {
        std::fs::write(file.place(), text)?;
        File::options().write(true).open(file.place())?.set_modified(file.meta.modified()?)
    };
    write().map_err(BuildError::io(doing()))
}

fn remove(tree: &Tree, path: &Path) -> Result<()> {
    let doing = format!("remove {} from the context", path.display());
    let walk = tree.walk(path, false).map_err(BuildError::io(doing.clone()))?;
    let place: Option<PathBuf> = walk.end().map(|node| node.place().to_owned());
    place.map_or(Ok(()), std::fs::remove_file).map_err(BuildError::io(doing))
}
