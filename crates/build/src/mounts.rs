//! `RUN --mount`: what a command sees beside the files of its image.

mod agent;
mod wanted;

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use swarm_engine::image::{Folder, Node, Tree};
use swarm_engine::{Mount, MountKind, Propagation, SecretEnv, SecretFile};
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinSet;

use self::wanted::{Kind, Sharing, Wanted};
use crate::draft::clean;
use crate::entries::Entries;
use crate::error::{BuildError, Result, blocking};
use crate::key::Key;
use crate::stage::{Stage, missing};

/// Folder of a cache's content, and the file beside it that says whose it is.
pub(crate) const CONTENT: &str = "content";
pub(crate) const ABOUT: &str = "about";

/// Begins the paths of sockets of ssh agents.
const AGENT: &str = "/run/buildkit/ssh_agent";

/// A mount whose source was found.
pub(crate) struct Planned {
    wanted: Wanted,
    target: PathBuf,
    source: Option<Node>,
}

/// What a container gets.
#[derive(Default)]
pub(crate) struct Mounts {
    pub mounts: Vec<Mount>,
    pub files: Vec<SecretFile>,
    pub env: Vec<String>,
    pub secret_env: SecretEnv,
    /// Paths that exist only because something is mounted there.
    pub made: Vec<PathBuf>,
    /// Kept until the command has ended.
    _folders: Vec<Folder>,
    _locks: Vec<OwnedMutexGuard<()>>,
    /// What passes on what commands say to ssh agents.
    _agents: JoinSet<()>,
}

impl Stage {
    /// Finds the sources of mounts, and adds to the key what they have.
    pub(crate) async fn plan_mounts(
        &self,
        texts: &[String],
        key: &mut Key,
    ) -> Result<Vec<Planned>> {
        let (mut all, mut agents) = (Vec::new(), 0);
        for text in texts {
            let mut wanted = Wanted::parse(text).map_err(BuildError::Refused)?;
            if wanted.kind == Kind::Ssh {
                if wanted.target.is_empty() {
                    wanted.target = format!("{AGENT}.{agents}");
                }
                agents += 1;
            }
            key.add(text);
            let target = clean(&self.draft.path(&wanted.target));
            if wanted.kind != Kind::Bind {
                all.push(Planned { wanted, target, source: None });
                continue;
            }
            let tree = match &wanted.from {
                Some(from) => self.tree_of(from).await?,
                None => self.work.context.tree(),
            };
            let source = wanted.source.clone();
            let found = blocking(move || {
                let doing = format!("find {source}");
                let walk = tree.walk(Path::new(&source), true).map_err(BuildError::io(doing))?;
                let missing =
                    || BuildError::Refused(format!("mount source \"{source}\" not found"));
                let node = walk.end().cloned().ok_or_else(missing)?;
                let mut content = Key::of("mount");
                copied(&node)?.identify(&mut content)?;
                Ok((node, content.finish()))
            });
            let (node, content) = found.await?;
            key.add(content);
            all.push(Planned { wanted, target, source: Some(node) });
        }
        Ok(all)
    }

    /// Makes everything ready for a container with these files.
    pub(crate) async fn open_mounts(&self, planned: Vec<Planned>, tree: &Tree) -> Result<Mounts> {
        let mut open = Mounts::default();
        for Planned { wanted, target, source } in planned {
            let is_there = match wanted.kind {
                Kind::Secret => wanted.env.is_none(),
                Kind::Ssh => self.work.credentials.has_agent(wanted.agent()).await,
                _ => true,
            };
            if is_there {
                let (tree, target) = (tree.clone(), target.clone());
                open.made.extend(blocking(move || missing(&tree, &target)).await?);
            }
            match (&wanted.kind, source) {
                (Kind::Bind, Some(node)) => {
                    let source = self.bound(node, wanted.is_writable, &mut open).await?;
                    open.mounts.push(bind(source, target, !wanted.is_writable));
                }
                (Kind::Bind, None) => {}
                (Kind::Cache, _) => {
                    let source = self.cached(&wanted, &target, &mut open).await?;
                    open.mounts.push(bind(source, target, wanted.is_read_only));
                }
                (Kind::Tmpfs, _) => {
                    let kind =
                        MountKind::Tmpfs { size: wanted.size, mode: None, options: Vec::new() };
                    open.mounts.push(Mount { target, kind });
                }
                (Kind::Secret, _) => self.secret(&wanted, target, &mut open).await?,
                (Kind::Ssh, _) if is_there => self.agent(&wanted, target, &mut open)?,
                (Kind::Ssh, _) if wanted.is_required => {
                    let id = wanted.agent();
                    let text = format!("no ssh agent {id}: the client has sent none by this name");
                    return Err(BuildError::Refused(text));
                }
                (Kind::Ssh, _) => {}
            }
        }
        Ok(open)
    }

    /// A path of the host with these files. Whoever may write gets a copy.
    async fn bound(&self, node: Node, is_writable: bool, open: &mut Mounts) -> Result<PathBuf> {
        if node.is_whole() && !is_writable {
            return Ok(node.place().to_owned());
        }
        let (folder, images) = (self.work.images().folder()?, self.work.images().clone());
        let path = folder.path().to_owned();
        let (reader, writer) = std::io::pipe().map_err(BuildError::io("copy files for a mount"))?;
        let is_folder = node.is_folder();
        let write = blocking(move || {
            let entries = copied(&node)?;
            entries.write(writer, None).map_err(BuildError::io("copy files for a mount"))
        });
        let (written, unpacked) = tokio::join!(write, images.unpack(reader, &path, true));
        written?;
        unpacked?;
        open._folders.push(folder);
        Ok(if is_folder { path } else { path.join(FILE) })
    }

    /// The folder of a cache, which later builds find again.
    async fn cached(&self, wanted: &Wanted, target: &Path, open: &mut Mounts) -> Result<PathBuf> {
        let builder = &self.work.builder;
        let id = wanted.id.clone().unwrap_or_else(|| target.to_string_lossy().into_owned());
        let name = Key::of("cache").with(&id).finish();
        let lock = builder.cache_lock(&name);
        match wanted.sharing {
            Sharing::Shared => {}
            Sharing::Locked => open._locks.push(lock.lock_owned().await),
            Sharing::Private => match lock.try_lock_owned() {
                Ok(lock) => open._locks.push(lock),
                // Another build has it, so this one begins with an empty folder.
                Err(_) => {
                    let folder = self.work.images().folder()?;
                    let path = folder.path().to_owned();
                    open._folders.push(folder);
                    return Ok(path);
                }
            },
        }
        let (folder, mode, owner) = (builder.caches.join(name), wanted.mode, wanted.owner);
        blocking(move || {
            let content = folder.join(CONTENT);
            let make = || -> std::io::Result<()> {
                fs::create_dir_all(&folder)?;
                fs::write(folder.join(ABOUT), &id)?;
                if !content.exists() {
                    fs::create_dir(&content)?;
                    fs::set_permissions(
                        &content,
                        PermissionsExt::from_mode(mode.unwrap_or(0o755)),
                    )?;
                    chown(&content, Some(owner.0), Some(owner.1))?;
                }
                Ok(())
            };
            make().map_err(BuildError::io(format!("make the cache {id}")))?;
            Ok(content)
        })
        .await
    }

    async fn secret(&self, wanted: &Wanted, target: PathBuf, open: &mut Mounts) -> Result<()> {
        let id = wanted.id.clone().unwrap_or_default();
        let Some(data) = self.work.credentials.secret(&id).await? else {
            let text = format!("secret {id} not found: the client has sent none by this name");
            return if wanted.is_required { Err(BuildError::Refused(text)) } else { Ok(()) };
        };
        if let Some(name) = &wanted.env {
            let value = String::from_utf8_lossy(&data);
            if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
                return Err(BuildError::Refused(format!(
                    "secret {id} cannot be the variable {name:?}: expected a name without \"=\", \
                     and no NUL byte in the name or the value"
                )));
            }
            open.secret_env.0.push(format!("{name}={value}"));
            return Ok(());
        }
        let ((uid, gid), mode) = (wanted.owner, wanted.mode.unwrap_or(0o400));
        open.files.push(SecretFile { target, uid, gid, mode, data });
        Ok(())
    }
}

/// The name of a single file in the folder that it is copied to.
const FILE: &str = "file";

/// All files of a folder, or a file by itself.
fn copied(node: &Node) -> Result<Entries> {
    let mut entries = Entries::on(Tree::default(), 0);
    match node.is_folder() {
        true => entries.add_content(node, Path::new("/"))?,
        false => entries.add_file(node, &Path::new("/").join(FILE))?,
    }
    Ok(entries)
}

fn bind(source: PathBuf, target: PathBuf, read_only: bool) -> Mount {
    let propagation = Propagation::Rprivate;
    Mount { target, kind: MountKind::Bind { source, read_only, propagation, recursive: false } }
}
