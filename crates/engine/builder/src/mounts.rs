//! Mounts for `RUN --mount`.

mod parse;
mod ssh;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use swarm_engine::{Mount, MountKind, Propagation, SecretEnv, SecretFile};
use swarm_image::{Node, TempDir, Tree};
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinSet;
use tokio::task::spawn_blocking;

use self::parse::{MountSpec, MountType, Sharing};
use crate::cache_key::CacheKey;
use crate::entries::LayerEntries;
use crate::error::{BuildError, Result};
use crate::image_state::normalize_path;
use crate::source_tree::SourceTree;
use crate::stage::{Stage, missing_paths};

/// Subdirectory that holds the data of a cache mount.
pub(crate) const CONTENT_DIR: &str = "content";
/// File next to the data directory that contains the cache ID.
pub(crate) const ID_FILE: &str = "id";

/// Build argument that separates the cache mounts of a build from those of other builds.
const CACHE_NAMESPACE_ARG: &str = "BUILDKIT_CACHE_MOUNT_NS";
/// Path prefix of SSH agent sockets.
const SSH_SOCKET_PREFIX: &str = "/run/buildkit/ssh_agent";

/// A mount with a resolved source.
pub(crate) struct PlannedMount {
    spec: MountSpec,
    target: PathBuf,
    /// The files of a bind mount or the initial files of a cache, and the tree that contains them.
    source: Option<(Node, SourceTree)>,
}

/// Mounts, files and environment variables for a `RUN` container.
#[derive(Default)]
pub(crate) struct RunMounts {
    pub mounts: Vec<Mount>,
    pub files: Vec<SecretFile>,
    pub env: Vec<String>,
    pub secret_env: SecretEnv,
    /// Paths that exist only as mount points.
    pub mount_points: Vec<PathBuf>,
    /// Kept alive until the container is removed.
    _dirs: Vec<TempDir>,
    _sources: Vec<SourceTree>,
    pub locks: Vec<OwnedMutexGuard<()>>,
    /// Tasks that forward SSH agent connections.
    _agents: JoinSet<()>,
}

impl Stage {
    /// Resolves the mount sources and adds their contents to the cache key.
    pub(crate) async fn plan_mounts(
        &self,
        options: &[String],
        key: &mut CacheKey,
    ) -> Result<Vec<PlannedMount>> {
        let mut planned = Vec::new();
        let mut ssh_mount_count = 0;
        for text in options {
            let mut spec = MountSpec::parse(text).map_err(BuildError::rejected)?;
            if spec.kind == MountType::Ssh {
                if spec.target.is_empty() {
                    spec.target = format!("{SSH_SOCKET_PREFIX}.{ssh_mount_count}");
                }
                ssh_mount_count += 1;
            }

            key.add(text);
            let target = normalize_path(&self.state.resolve_path(&spec.target));
            if spec.kind != MountType::Bind && spec.from.is_none() {
                planned.push(PlannedMount { spec, target, source: None });
                continue;
            }

            let tree = match &spec.from {
                Some(from) => self.source_tree(from).await?,
                None => self.session.context.source_tree(),
            };
            let source = spec.source.clone();
            let searched = tree.clone();
            let (node, digest) =
                spawn_blocking(move || find_bind_source(&searched, &source)).await??;
            key.add(&digest);

            if spec.kind == MountType::Cache {
                if !node.is_dir() {
                    let message = format!("cache source \"{}\" is not a directory", spec.source);
                    return Err(BuildError::Rejected(message));
                }
                // As in BuildKit, other initial files start another cache.
                let id = spec.id.take().unwrap_or_else(|| target.to_string_lossy().into_owned());
                spec.id = Some(format!("{id}@{digest}"));
            }
            planned.push(PlannedMount { spec, target, source: Some((node, tree)) });
        }
        Ok(planned)
    }

    /// Prepares the mounts for a container with the root filesystem `tree`.
    pub(crate) async fn open_mounts(
        &self,
        planned: Vec<PlannedMount>,
        tree: &Tree,
    ) -> Result<RunMounts> {
        let mut mounts = RunMounts::default();
        let substitutes = self.lock_caches(&planned, &mut mounts).await?;

        for PlannedMount { spec, target, source } in planned {
            let needs_mount_point = match spec.kind {
                MountType::Secret => !spec.target.is_empty(),
                MountType::Ssh => self.session.credentials.has_ssh_agent(spec.agent_id()).await,
                _ => true,
            };
            if needs_mount_point {
                let tree = tree.clone();
                let target = target.clone();
                let missing = spawn_blocking(move || missing_paths(&tree, &target)).await??;
                mounts.mount_points.extend(missing);
            }

            match (&spec.kind, source) {
                (MountType::Bind, Some((node, tree))) => {
                    let source =
                        self.bind_source(node, tree, spec.is_writable, &mut mounts).await?;
                    mounts.mounts.push(bind_mount(source, target, !spec.is_writable));
                }
                (MountType::Bind, None) => {}
                (MountType::Cache, initial) => {
                    let source = self.cache_dir(&spec, &target, initial, &substitutes).await?;
                    mounts.mounts.push(bind_mount(source, target, spec.is_read_only));
                }
                (MountType::Tmpfs, _) => {
                    let kind =
                        MountKind::Tmpfs { size: spec.size, mode: None, options: Vec::new() };
                    mounts.mounts.push(Mount::new(target, kind));
                }
                (MountType::Secret, _) => self.add_secret(&spec, target, &mut mounts).await?,
                (MountType::Ssh, _) if needs_mount_point => {
                    self.add_ssh_agent(&spec, target, &mut mounts)?
                }
                (MountType::Ssh, _) if spec.is_required => {
                    let id = spec.agent_id();
                    let message = format!("SSH agent {id} was not provided by the client");
                    return Err(BuildError::Rejected(message));
                }
                (MountType::Ssh, _) => {}
            }
        }
        Ok(mounts)
    }

    /// Returns the host path for a bind mount. Writable mounts get a copy.
    async fn bind_source(
        &self,
        node: Node,
        tree: SourceTree,
        is_writable: bool,
        mounts: &mut RunMounts,
    ) -> Result<PathBuf> {
        if node.is_single_layer() && !is_writable {
            mounts._sources.push(tree);
            return Ok(node.host_path().to_owned());
        }

        let is_dir = node.is_dir();
        let dir = self.copy_to_temp_dir(node, tree).await?;
        let path = dir.path().to_owned();
        mounts._dirs.push(dir);
        Ok(if is_dir { path } else { path.join(SINGLE_FILE_NAME) })
    }

    /// Copies the contents of a directory, or a single file.
    async fn copy_to_temp_dir(&self, node: Node, tree: SourceTree) -> Result<TempDir> {
        // Copy through a tar stream, which also merges the layers of the source.
        let images = self.session.images().clone();
        let dir = images.create_temp_dir()?;
        let (reader, writer) = std::io::pipe().map_err(BuildError::io("copy files for a mount"))?;
        let write = spawn_blocking(move || {
            let _tree = tree;
            let entries = entries_for(&node)?;
            entries.write(writer, None).map_err(BuildError::io("copy files for a mount"))
        });
        let (write_result, unpack_result) = tokio::join!(write, images.unpack(reader, dir, true));
        write_result??;
        Ok(unpack_result?)
    }

    /// Returns the ID of a cache mount, and the name of its directory and lock.
    fn cache_id(&self, spec: &MountSpec, target: &Path) -> (String, String) {
        let mut id = spec.id.clone().unwrap_or_else(|| target.to_string_lossy().into_owned());
        if let Some(namespace) = self.session.request.build_args.get(CACHE_NAMESPACE_ARG) {
            id = format!("{namespace}/{id}");
        }
        let name = self.session.scope_key(CacheKey::new("cache").with(&id)).finish();
        (id, name)
    }

    /// Locks each cache of a step once, in the order of their names, so that steps cannot deadlock.
    /// Returns an empty directory for each private cache that another step is using, by name.
    async fn lock_caches(
        &self,
        planned: &[PlannedMount],
        mounts: &mut RunMounts,
    ) -> Result<BTreeMap<String, PathBuf>> {
        let mut caches = BTreeMap::new();
        for mount in planned.iter().filter(|mount| mount.spec.kind == MountType::Cache) {
            let (_, name) = self.cache_id(&mount.spec, &mount.target);
            let sharing = caches.entry(name).or_insert(Sharing::Shared);
            *sharing = mount.spec.sharing.max(*sharing);
        }

        let mut substitutes = BTreeMap::new();
        for (name, sharing) in caches {
            let lock = self.session.builder.named_lock(&name);
            match sharing {
                Sharing::Shared => {}
                Sharing::Locked => mounts.locks.push(lock.lock_owned().await),
                Sharing::Private => match lock.try_lock_owned() {
                    Ok(lock) => mounts.locks.push(lock),
                    Err(_) => {
                        let dir = self.session.images().create_temp_dir()?;
                        substitutes.insert(name, dir.path().to_owned());
                        mounts._dirs.push(dir);
                    }
                },
            }
        }
        Ok(substitutes)
    }

    /// Returns the directory of a cache mount, which persists unless it is one of `substitutes`.
    async fn cache_dir(
        &self,
        spec: &MountSpec,
        target: &Path,
        initial: Option<(Node, SourceTree)>,
        substitutes: &BTreeMap<String, PathBuf>,
    ) -> Result<PathBuf> {
        let (id, name) = self.cache_id(spec, target);
        let dir = match substitutes.get(&name) {
            Some(dir) => dir.clone(),
            None => self.session.builder.cache_mount_dir.join(name),
        };

        if let Some((node, tree)) = initial
            && !tokio::fs::try_exists(dir.join(CONTENT_DIR)).await.unwrap_or(false)
        {
            let meta = node.meta.clone();
            let files = self.copy_to_temp_dir(node, tree).await?;
            let dir = dir.clone();
            let result = spawn_blocking(move || fill_cache_dir(&dir, files, &meta)).await?;
            result.map_err(BuildError::io(format!("create cache {id}")))?;
        }

        let mode = spec.mode.unwrap_or(0o755);
        let owner = spec.owner;
        spawn_blocking(move || {
            create_cache_dir(&dir, &id, mode, owner)
                .map_err(BuildError::io(format!("create cache {id}")))
        })
        .await?
    }

    async fn add_secret(
        &self,
        spec: &MountSpec,
        target: PathBuf,
        mounts: &mut RunMounts,
    ) -> Result<()> {
        let id = spec.id.clone().unwrap_or_default();
        let Some(data) = self.session.credentials.secret(&id).await? else {
            let message = format!("secret {id} not found: not provided by the client");
            return if spec.is_required { Err(BuildError::Rejected(message)) } else { Ok(()) };
        };

        if let Some(name) = &spec.env {
            let value = String::from_utf8_lossy(&data);
            if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
                return Err(BuildError::Rejected(format!(
                    "cannot expose secret {id} as environment variable {name:?}: expected a \
                     name without \"=\", and no NUL byte in the name or value"
                )));
            }
            mounts.secret_env.0.push(format!("{name}={value}"));
        }
        if spec.target.is_empty() {
            return Ok(());
        }

        let (uid, gid) = spec.owner;
        let mode = spec.mode.unwrap_or(0o400);
        mounts.files.push(SecretFile { target, uid, gid, mode, data });
        Ok(())
    }
}

/// Returns the node at `source` and a digest of its contents. Performs blocking I/O.
fn find_bind_source(files: &SourceTree, source: &str) -> Result<(Node, String)> {
    let walk = files.tree.resolve(Path::new(source), true);
    let walk = walk.map_err(BuildError::io(format!("find {source}")))?;
    let Some(node) = walk.target() else {
        return Err(BuildError::Rejected(format!("mount source \"{source}\" not found")));
    };

    let mut content = CacheKey::new("mount");
    let entries = entries_for(node)?;
    files.with_digests(|digests| entries.hash_into(&mut content, digests))?;
    Ok((node.clone(), content.finish()))
}

/// Creates the cache mount `id` in `dir` unless it exists, and returns its data directory.
fn create_cache_dir(
    dir: &Path,
    id: &str,
    mode: u32,
    (uid, gid): (u32, u32),
) -> std::io::Result<PathBuf> {
    fs::create_dir_all(dir)?;
    // The modification time of this file is the time of the last use.
    fs::write(dir.join(ID_FILE), id)?;

    let content = dir.join(CONTENT_DIR);
    if !content.exists() {
        fs::create_dir(&content)?;
        fs::set_permissions(&content, PermissionsExt::from_mode(mode))?;
        chown(&content, Some(uid), Some(gid))?;
    }
    Ok(content)
}

/// Makes `files`, with the owner and mode of `meta`, the data of the cache mount in `dir`, unless a
/// concurrent step has already created the cache.
fn fill_cache_dir(dir: &Path, files: TempDir, meta: &fs::Metadata) -> std::io::Result<()> {
    chown(files.path(), Some(meta.uid()), Some(meta.gid()))?;
    fs::set_permissions(files.path(), meta.permissions())?;
    fs::create_dir_all(dir)?;

    match renameat_with(CWD, files.path(), CWD, dir.join(CONTENT_DIR), RenameFlags::NOREPLACE) {
        Ok(()) => files.keep(),
        Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Name of a single bind-mounted file within its temporary directory.
const SINGLE_FILE_NAME: &str = "file";

/// Returns the entries for a directory's contents or for a single file.
fn entries_for(node: &Node) -> Result<LayerEntries> {
    let mut entries = LayerEntries::new(Tree::default(), 0);
    if node.is_dir() {
        entries.add_dir_contents(node, Path::new("/"))?;
    } else {
        entries.add_file(node, &Path::new("/").join(SINGLE_FILE_NAME))?;
    }
    Ok(entries)
}

fn bind_mount(source: PathBuf, target: PathBuf, read_only: bool) -> Mount {
    let propagation = Propagation::Rprivate;
    Mount::new(target, MountKind::Bind { source, read_only, propagation, recursive: false })
}
