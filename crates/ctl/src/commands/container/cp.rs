//! `swarmctl cp`: copies files to, from and between containers on any node, as a tar stream.

mod archive;
mod target;

use std::borrow::Cow;
use std::fs;
use std::io;
use std::path::Path;

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use futures::{StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Response, StatusCode};
use swarm_client::engine::{Body, stream_body};
use swarm_docker_types::container::PathStat;
use swarm_platform::path::to_posix;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::archive::{ChannelReader, ChannelWriter};
use self::target::{CopyTarget, Location, base_name};
use super::resolve::{NodeFlag, ResolvedContainer};
use crate::client::Client;
use crate::output;

/// Path argument that selects stdin or stdout.
const STDIO_PATH: &str = "-";
/// Number of archive chunks buffered for a slow disk or node.
const QUEUE_CAPACITY: usize = 4;
/// Response header with the path's metadata as base64-encoded JSON.
const STAT_HEADER: &str = "x-docker-container-path-stat";
/// Directory bit of Go's `os.FileMode`.
const MODE_DIR: u32 = 1 << 31;
/// Maximum number of symlinks to follow, matching Linux.
const MAX_SYMLINKS: usize = 40;

#[derive(Args, Debug)]
pub struct CpFlags {
    /// Preserve file ownership (UID and GID)
    #[arg(short, long)]
    archive: bool,
    /// Always follow symlinks in the source path
    #[arg(short = 'L', long)]
    follow_link: bool,
    #[arg(short, long, hide = true)]
    quiet: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Source: CONTAINER:PATH, a local path, or '-' for STDIN (tar format)
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Destination: CONTAINER:PATH, a local path, or '-' for STDOUT (tar format)
    #[arg(value_name = "DEST")]
    dest: String,
}

impl CpFlags {
    /// Copies the files. Produces no output on success.
    pub async fn run(self, client: &Client) -> Result<()> {
        match (Location::parse(&self.source), Location::parse(&self.dest)) {
            (Location::Local(source), Location::Container(name, dest)) => {
                let source = to_posix(Path::new(source));
                let source = if self.follow_link { resolve_symlink(&source)? } else { source };
                let container = self.open(client, name).await?;
                container.copy_from_local(&source, base_name(&self.source), dest).await
            }
            (Location::Container(name, source_arg), Location::Local(dest)) => {
                let container = self.open(client, name).await?;
                let source = container.resolve_source(source_arg, self.follow_link).await?;
                container.copy_to_local(&source, source_arg, &to_posix(Path::new(dest))).await
            }
            (Location::Container(from, source_arg), Location::Container(to, dest)) => {
                let from = self.open(client, from).await?;
                let to = self.open(client, to).await?;
                self.copy_between(&from, source_arg, &to, dest).await
            }
            (Location::Local(_), Location::Local(_)) => {
                bail!("must specify at least one container path, such as web.1:/etc/hosts")
            }
        }
    }

    async fn open(&self, client: &Client, name: &str) -> Result<ContainerFs> {
        let container = self.node.find_container(client, name).await?;
        Ok(ContainerFs { container, keep_owners: self.archive })
    }

    /// Streams an archive from one container to another, without storing it locally.
    async fn copy_between(
        &self,
        from: &ContainerFs,
        source_arg: &str,
        to: &ContainerFs,
        dest: &str,
    ) -> Result<()> {
        let source = from.resolve_source(source_arg, self.follow_link).await?;
        let target = CopyTarget::resolve(source_arg, dest, to.is_dir(dest).await?)?;
        if from.container.id == to.container.id && target.is_within(&source) {
            bail!("cannot copy {} into itself", self.source);
        }

        let response = from.download_archive(&source, &target.name).await?;
        let archive = response.into_body().into_data_stream().map_err(io::Error::other);
        to.upload_archive(&target.dir, stream_body(archive)).await
    }
}

/// Resolves `path` if it is a symlink.
fn resolve_symlink(path: &str) -> Result<Cow<'_, str>> {
    if !Path::new(path).is_symlink() {
        return Ok(path.into());
    }
    let resolved = fs::canonicalize(path).with_context(|| path.to_owned())?;
    Ok(resolved.to_string_lossy().into_owned().into())
}

/// Access to a container's filesystem through the archive endpoints of the Docker API.
struct ContainerFs {
    container: ResolvedContainer,
    keep_owners: bool,
}

impl ContainerFs {
    /// Copies a local path into the container. The copy is named `source_name` if `dest` is an
    /// existing directory.
    async fn copy_from_local(&self, path: &str, source_name: String, dest: &str) -> Result<()> {
        if path == STDIO_PATH {
            let (mut writer, body) = upload_channel();
            let read_task =
                tokio::task::spawn_blocking(move || io::copy(&mut io::stdin().lock(), &mut writer));
            self.upload_archive(dest, body).await?;
            return read_task.await?.map(drop).context("failed to read archive");
        }

        fs::symlink_metadata(path).with_context(|| path.to_owned())?;

        // `DIR/.` selects the contents of the directory, but its base name is `DIR`.
        let name_source = if path.ends_with("/.") || path == "." { path } else { &source_name };
        let CopyTarget { dir, name } =
            CopyTarget::resolve(name_source, dest, self.is_dir(dest).await?)?;

        let (writer, body) = upload_channel();
        let source = path.to_owned();
        let pack_task =
            tokio::task::spawn_blocking(move || archive::pack(Path::new(&source), &name, writer));

        // Check the upload result first: if the node aborts the upload, packing also fails, but
        // with a less useful error.
        self.upload_archive(&dir, body).await?;
        pack_task.await?.with_context(|| path.to_owned())
    }

    /// Copies a container path to the local filesystem.
    ///
    /// The copy is named after `source_arg`, the path that the user typed, rather than after
    /// `path`. With `-L`, `path` is a symlink target that the container controls, so using its name
    /// would let the container overwrite any file in the destination.
    async fn copy_to_local(&self, path: &str, source_arg: &str, dest: &str) -> Result<()> {
        if dest == STDIO_PATH {
            let response = self.download_archive(path, &base_name(source_arg)).await?;
            let mut archive = response.into_body().into_data_stream();
            while let Some(chunk) = archive.next().await {
                output::write_bytes(&chunk.context("lost connection to the container")?)?;
            }
            return Ok(());
        }

        let is_dir = fs::metadata(dest).ok().map(|metadata| metadata.is_dir());
        let target = CopyTarget::resolve(source_arg, dest, is_dir)?;
        if !Path::new(&target.dir).is_dir() {
            bail!("no such directory: {}", target.dir);
        }

        let mut archive =
            self.download_archive(path, &target.name).await?.into_body().into_data_stream();
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let keep_owners = self.keep_owners;
        let unpack_task = tokio::task::spawn_blocking(move || {
            archive::unpack(ChannelReader::new(receiver), &target, keep_owners)
        });

        while let Some(chunk) = archive.next().await {
            let chunk = chunk.context("lost connection to the container")?;
            if sender.send(chunk).await.is_err() {
                // Unpacking failed; the error is returned below.
                break;
            }
        }

        drop(sender);
        unpack_task.await?
    }

    /// Returns the source path, resolving symlinks if `follow` is set.
    async fn resolve_source(&self, path: &str, follow: bool) -> Result<String> {
        let mut path = path.to_owned();
        if !follow {
            return Ok(path);
        }

        for _ in 0..MAX_SYMLINKS {
            let Some(stat) = self.stat(&path).await? else { return Ok(path) };
            if stat.link_target.is_empty() {
                return Ok(path);
            }

            let dir = Path::new(&path).parent().unwrap_or(Path::new("/"));
            path = to_posix(&dir.join(stat.link_target)).into_owned();
        }
        bail!("{}:{path}: too many levels of symbolic links", self.container.name())
    }

    /// Returns whether the container path is a directory, or `None` if it does not exist.
    async fn is_dir(&self, path: &str) -> Result<Option<bool>> {
        Ok(self.stat(path).await?.map(|stat| stat.mode & MODE_DIR != 0))
    }

    async fn stat(&self, path: &str) -> Result<Option<PathStat>> {
        let url = self.container.api_path("archive", &[("path", path)]);
        let response = match self.container.engine.request(Method::HEAD, url).await {
            Ok(response) => response,
            Err(error) if error.is_not_found() => return Ok(None),
            // A HEAD response has no body, so the engine's error message is unavailable.
            Err(error) if error.status() == Some(StatusCode::BAD_REQUEST) => {
                bail!("{}:{path} is not a directory", self.container.name())
            }
            Err(error) => return Err(error.into()),
        };

        let header = response
            .headers()
            .get(STAT_HEADER)
            .context("engine response has no path stat header")?;
        let stat = STANDARD.decode(header).context("failed to decode path stat header")?;
        Ok(Some(serde_json::from_slice(&stat).context("failed to parse path stat header")?))
    }

    /// Downloads `path` as an archive with entries under `name`. An empty `name` selects the
    /// directory's contents.
    async fn download_archive(&self, path: &str, name: &str) -> Result<Response<Incoming>> {
        let url = self.container.api_path("archive", &[("path", path), ("name", name)]);
        match self.container.engine.request(Method::GET, url).await {
            Err(error) if error.is_not_found() => {
                bail!("{}:{path}: no such file or directory", self.container.name())
            }
            response => Ok(response?),
        }
    }

    /// Extracts an archive into a container directory.
    async fn upload_archive(&self, dir: &str, archive: Body) -> Result<()> {
        let copy_uid_gid = super::bool_param(self.keep_owners);
        let path =
            self.container.api_path("archive", &[("path", dir), ("copyUIDGID", copy_uid_gid)]);
        let request = Request::put(path).header(CONTENT_TYPE, "application/x-tar").body(archive)?;
        self.container.engine.send(request).await?;
        Ok(())
    }
}

/// Returns a writer and the streaming request body that it feeds.
fn upload_channel() -> (ChannelWriter, Body) {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    (ChannelWriter(sender), stream_body(ReceiverStream::new(receiver).map(Ok)))
}
