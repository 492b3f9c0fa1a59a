//! The `COPY` and `ADD` instructions.
//!
//! As in BuildKit, symlinks are followed only in the destination as written, and the sources are
//! copied one after the other. A file is copied into the destination if that is a directory by then,
//! and otherwise replaces it. `tests/e2e/differential/copies.py` compares the results with Docker's.

use std::path::Path;

use swarm_dockerfile::{CopySpec, Ignore, Source};
use swarm_image::{Node, TempDir, Tree, is_archive, list_archive_dirs};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::cache_key::CacheKey;
use crate::chmod::Chmod;
use crate::chown;
use crate::download::{self, is_url};
use crate::entries::LayerEntries;
use crate::error::{BuildError, Result};
use crate::git::Repository;
use crate::source_tree::SourceTree;
use crate::sources::{self, Matching, SourceMatch};
use crate::stage::Stage;

/// File mode of heredocs.
const HEREDOC_MODE: u32 = 0o644;

/// A source that is available locally.
enum CopySource {
    /// Files and directories. For a directory, its contents are copied.
    Files(Vec<SourceMatch>),
    /// An archive that has not been extracted yet.
    Archive(Node),
    /// Contents of an extracted archive.
    Unpacked {
        root: Node,
        archive: Box<Node>,
    },
    Heredoc {
        name: String,
        text: String,
    },
}

impl Stage {
    /// Executes a `COPY` or `ADD` instruction. Returns whether it was cached.
    pub(crate) async fn copy(
        &mut self,
        copy: CopySpec,
        is_add: bool,
        created_by: String,
    ) -> Result<bool> {
        validate(&copy, is_add)?;
        let source = match &copy.from {
            Some(from) => self.source_tree(from).await?,
            None => self.session.context.source_tree(),
        };
        let (items, mut temp_dirs) = self.collect_sources(&copy, &source, is_add).await?;
        let count: usize = items.iter().map(CopySource::count).sum();
        if self.session.is_classic() && count > 1 && !is_dir_path(&copy.target) {
            let name = keyword(is_add);
            return Err(BuildError::Rejected(format!(
                "when using {name} with more than one source file, the destination must be a \
                 directory and end with a /"
            )));
        }
        let target = self.state.resolve_path(&copy.target);

        let archive_key = self.archive_key(&copy, &target, &items, &source).await?;
        if let Some(key) = &archive_key {
            let created_by = self.history_text(&copy, is_add, key, &created_by);
            if self.apply_cached(&self.finish_key(key.clone()), &created_by).await? {
                return Ok(true);
            }
        }

        let items = self.extract_archives(items, &mut temp_dirs).await?;
        let base = self.tree().await?;
        let now = self.session.file_mtime();
        // A `--link` layer is reused on other parent layers. Its key still covers the attributes of
        // the parent directories.
        let parent_chain_id =
            if copy.link { String::new() } else { self.state.chain_id().to_owned() };

        // A build is canceled by dropping this future, which does not stop a blocking task.
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();

        let spec = copy.clone();
        let hashed = source.clone();
        let (entries, key) = spawn_blocking(move || -> Result<_> {
            let entries = layer_entries(&spec, items, &hashed.tree, &target, base, now, cancel)?;
            if let Some(key) = archive_key {
                return Ok((entries, key));
            }

            let mut key = CacheKey::new("copy").with(parent_chain_id);
            hashed.with_digests(|digests| entries.hash_into(&mut key, digests))?;
            Ok((entries, key))
        })
        .await??;

        let created_by = self.history_text(&copy, is_add, &key, &created_by);
        let max_mtime = self.session.source_date_epoch;
        let write = move |output| {
            let result = entries.write(output, max_mtime);
            // The entries refer to files in these directories, which must exist until now.
            drop((source, temp_dirs));
            result
        };
        self.add_layer(key, created_by, write).await
    }

    /// Returns the history entry. That of Docker's classic builder identifies the sources by
    /// digest.
    fn history_text(&self, copy: &CopySpec, is_add: bool, key: &CacheKey, line: &str) -> String {
        if !self.session.is_classic() {
            return line.to_owned();
        }
        format!("{} file:{} in {}", keyword(is_add), key.clone().finish(), copy.target)
    }

    /// Returns the cache key of an instruction that only extracts archives, which does not require
    /// extracting them. A `--link` layer has no such key, because their contents decide
    /// which directories of the parent layers it depends on.
    async fn archive_key(
        &self,
        copy: &CopySpec,
        target: &Path,
        items: &[CopySource],
        source: &SourceTree,
    ) -> Result<Option<CacheKey>> {
        let mut archives = Vec::new();
        for item in items {
            let CopySource::Archive(node) = item else { return Ok(None) };
            archives.push(node.clone());
        }
        if archives.is_empty() || copy.link {
            return Ok(None);
        }

        let mut key = CacheKey::new("extract")
            .with(self.state.chain_id())
            .with(target.as_os_str().as_encoded_bytes())
            .with(format!("{:?}", (&copy.chown, &copy.chmod, &copy.exclude)));
        let source = source.clone();
        spawn_blocking(move || {
            source.with_digests(|digests| -> Result<Option<CacheKey>> {
                for archive in &archives {
                    key.add(digests.get(archive)?);
                }
                Ok(Some(key))
            })
        })
        .await?
    }

    /// Makes all sources available locally. Also returns the temporary directories that contain
    /// them.
    async fn collect_sources(
        &self,
        copy: &CopySpec,
        files: &SourceTree,
        is_add: bool,
    ) -> Result<(Vec<CopySource>, Vec<TempDir>)> {
        let mut temp_dirs = Vec::new();
        let mut items = Vec::new();
        for source in &copy.sources {
            match source {
                Source::Heredoc(heredoc) => {
                    items.push(CopySource::Heredoc {
                        name: heredoc.delimiter.clone(),
                        text: heredoc.content.clone(),
                    });
                }
                Source::Path(path) if is_add && Repository::is_git_url(path) => {
                    self.session.request.check_remote_source(path)?;
                    let mut repository = Repository::parse(path)?;
                    if let Some(checksum) = copy.checksum.as_deref().filter(|id| !id.is_empty()) {
                        repository.set_option("checksum", checksum)?;
                    }

                    let images = self.session.images();
                    let dir = images.create_temp_dir()?;
                    let git = &self.session.builder.git;
                    repository.fetch(git, images, dir.path(), copy.keep_git_dir).await?;

                    let tree = SourceTree::for_context(dir.path().to_owned(), None);
                    temp_dirs.push(dir);
                    let subdir = format!("/{}", repository.subdir);
                    items.extend(find_items(tree, subdir, Matching::Plain, false).await?);
                }
                Source::Path(path) if is_add && is_url(path) => {
                    self.session.request.check_remote_source(path)?;
                    let images = self.session.images();
                    let checksum = copy.checksum.as_deref();
                    let dir = images.create_temp_dir()?;
                    let name = download::fetch(images, path, checksum, dir.path()).await?;

                    let tree = SourceTree::for_context(dir.path().to_owned(), None);
                    temp_dirs.push(dir);
                    let unpack = copy.unpack.unwrap_or(false);
                    items.extend(find_items(tree, name, Matching::Plain, unpack).await?);
                }
                Source::Path(path) => {
                    let unpack = copy.unpack.unwrap_or(is_add);
                    items.extend(
                        find_items(files.clone(), path.clone(), matching(copy), unpack).await?,
                    );
                }
            }
        }

        items.sort_by_key(|item| matches!(item, CopySource::Heredoc { .. }));
        Ok((items, temp_dirs))
    }

    /// Replaces each archive with its contents, in a directory that is added to `temp_dirs`.
    async fn extract_archives(
        &self,
        items: Vec<CopySource>,
        temp_dirs: &mut Vec<TempDir>,
    ) -> Result<Vec<CopySource>> {
        let mut extracted = Vec::new();
        for item in items {
            let CopySource::Archive(node) = item else {
                extracted.push(item);
                continue;
            };

            let context = format!("open {}", node.path.display());
            let archive = node.open().map_err(BuildError::io(context))?;
            let dir = self.session.images().create_temp_dir()?;
            let dir = self.session.images().unpack(archive, dir, true).await?;

            let root = Tree::new(vec![dir.path().to_owned()]).root();
            temp_dirs.push(dir);
            let root = root.map_err(BuildError::io("read archive"))?;
            extracted
                .extend(root.map(|root| CopySource::Unpacked { root, archive: Box::new(node) }));
        }
        Ok(extracted)
    }
}

/// Resolves a source path in a tree, and recognizes archives if `unpack` is set.
async fn find_items(
    files: SourceTree,
    path: String,
    matching: Matching,
    unpack: bool,
) -> Result<Vec<CopySource>> {
    spawn_blocking(move || {
        // A closure would capture only the field that it uses.
        let files = &files;
        let matches = sources::find(&files.tree, &path, matching)?;
        if !unpack {
            return Ok(vec![CopySource::Files(matches)]);
        }

        let mut items = Vec::new();
        for source in matches {
            if source.node.meta.is_file() && source.node.open().is_ok_and(is_archive) {
                items.push(CopySource::Archive(source.node));
            } else {
                items.push(CopySource::Files(vec![source]));
            }
        }
        Ok(items)
    })
    .await?
}

fn matching(copy: &CopySpec) -> Matching {
    if copy.parents { Matching::Parents } else { Matching::Plain }
}

fn keyword(is_add: bool) -> &'static str {
    if is_add { "ADD" } else { "COPY" }
}

fn validate(copy: &CopySpec, is_add: bool) -> Result<()> {
    let mut paths = copy.sources.iter().filter_map(|source| match source {
        Source::Path(path) => Some(path),
        Source::Heredoc(_) => None,
    });
    let is_remote = |path: &str| is_url(path) || Repository::is_git_url(path);
    if copy.checksum.is_some()
        && !matches!(copy.sources.as_slice(), [Source::Path(path)] if is_remote(path))
    {
        return Err(BuildError::rejected("checksum requires a single HTTP(S) or Git source"));
    }
    if !is_add && let Some(url) = paths.find(|path| is_url(path)) {
        return Err(BuildError::Rejected(format!("source can't be a URL for COPY: {url}")));
    }
    Ok(())
}

/// Returns whether a path is written as a directory.
fn is_dir_path(path: &str) -> bool {
    ["", "."].contains(&path.rsplit('/').next().unwrap_or_default())
}

/// Computes the destination of every item. Performs blocking I/O.
fn layer_entries(
    copy: &CopySpec,
    items: Vec<CopySource>,
    source: &Tree,
    target: &Path,
    base: Tree,
    now: u64,
    cancel: CancellationToken,
) -> Result<LayerEntries> {
    let owner = copy.chown.as_ref().map(|text| chown::resolve_owner(&base, text)).transpose()?;
    let mut entries = LayerEntries::new(base, now);
    entries.cancel = cancel;
    entries.owner = owner;
    let chmod = copy.chmod.as_deref().filter(|text| !text.is_empty());
    entries.mode = chmod.map(Chmod::parse).transpose()?;
    let patterns = copy.exclude.iter().map(String::as_str);
    entries.exclude = Ignore::from_patterns(patterns).map_err(BuildError::rejected)?;

    let target = entries.resolve(target)?;
    let destination = |entries: &LayerEntries, name: &Path| {
        let is_dir = is_dir_path(&copy.target) || entries.is_dir(&target);
        if is_dir { target.join(name) } else { target.clone() }
    };

    for item in items {
        match item {
            CopySource::Heredoc { name, text } => {
                let path = destination(&entries, Path::new(&name));
                entries.add_text(&path, text.into_bytes(), HEREDOC_MODE)?;
            }
            CopySource::Archive(node) => {
                let message = format!("archive {} was not extracted", node.path.display());
                return Err(BuildError::Rejected(message));
            }
            CopySource::Unpacked { root, archive } => {
                entries.add_unpacked(&root, &target, || {
                    archive
                        .open()
                        .and_then(list_archive_dirs)
                        .map_err(BuildError::io("read archive"))
                })?
            }
            CopySource::Files(matches) => {
                for SourceMatch { node, path } in matches {
                    if copy.parents {
                        entries.add_with_parents(
                            &node,
                            &parents(source, &node)?,
                            &target,
                            &path,
                        )?;
                    } else if node.is_dir() {
                        entries.add_dir_contents(&node, &target)?;
                    } else {
                        let name = Path::new(path.file_name().unwrap_or_default());
                        let path = destination(&entries, name);
                        entries.add_file(&node, &path)?;
                    }
                }
            }
        }
    }
    Ok(entries)
}

/// Returns the directories above `node`, starting with the root of `tree`.
fn parents(tree: &Tree, node: &Node) -> Result<Vec<Node>> {
    let context = format!("find {}", node.path.display());
    let mut nodes = tree.resolve(&node.path, false).map_err(BuildError::io(context))?.resolved;
    nodes.pop();
    Ok(nodes)
}

impl CopySource {
    fn count(&self) -> usize {
        match self {
            Self::Files(matches) => matches.len(),
            Self::Archive(_) | Self::Unpacked { .. } | Self::Heredoc { .. } => 1,
        }
    }
}

#[cfg(test)]
mod tests;
