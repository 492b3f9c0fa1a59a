//! `swarmctl cp`: copies files into a container, out of it, and from one to another, wherever they are. They travel as an archive
//! (tar).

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
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response, StatusCode};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::archive::{Received, Sending};
use self::target::{Place, Target, name_of};
use super::place::{Found, NodeFlag};
use crate::client::Client;
use crate::engine::{Body, is_refused, pieces};
use crate::output;

/// Standard input or output in the place of a path.
const STREAM: &str = "-";
/// Pieces of an archive that wait for a slow disk or node.
const QUEUE: usize = 4;
/// What the engine tells of a path, as JSON in base 64.
const STAT: &str = "x-docker-container-path-stat";
/// The bit of Go's file modes for folders.
const FOLDER: u32 = 1 << 31;
/// Links that are followed one after the other, as with Linux.
const LINKS: usize = 40;

/// Flags of `cp`.
#[derive(Args, Debug)]
pub struct CpFlags {
    /// Keep user and group of each file
    #[arg(short, long)]
    archive: bool,
    /// Copy what a link leads to in the place of the link
    #[arg(short = 'L', long)]
    follow_link: bool,
    #[arg(short, long, hide = true)]
    quiet: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// What to copy: CONTAINER:PATH, or a path here; "-" is an archive (tar) on standard input
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Where to: CONTAINER:PATH, or a path here; "-" writes an archive (tar) to standard output
    #[arg(value_name = "DEST")]
    dest: String,
}

impl CpFlags {
    /// Copies, and says nothing if that succeeds.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = async |name: &str| {
            let found = self.node.find(client, name).await?;
            Ok::<_, anyhow::Error>(Container { found, keep_owners: self.archive })
        };
        match (Place::of(&self.source), Place::of(&self.dest)) {
            (Place::Here(path), Place::In(name, folder)) => {
                let path = if self.follow_link { followed(path)? } else { path.into() };
                container(name).await?.put(&path, name_of(&self.source), folder).await
            }
            (Place::In(name, path), Place::Here(folder)) => {
                let container = container(name).await?;
                let source = container.source(path, self.follow_link).await?;
                container.get(&source, path, folder).await
            }
            (Place::Here(_), Place::Here(_)) => {
                bail!("name a container on one side, such as web.1:/etc/hosts")
            }
            (Place::In(from, requested), Place::In(to, folder)) => {
                let (from, to) = (container(from).await?, container(to).await?);
                let path = from.source(requested, self.follow_link).await?;
                let target = Target::of(requested, folder, to.is_folder(folder).await?)?;
                if from.found.id == to.found.id && target.is_within(&path) {
                    bail!("cannot copy {} into itself", self.source);
                }
                let Target { folder, name } = target;
                let archive = from.read(&path, &name).await?.into_body().into_data_stream();
                to.write(&folder, pieces(archive.map_err(io::Error::other))).await
            }
        }
    }
}

/// Where a link leads to.
fn followed(path: &str) -> Result<Cow<'_, str>> {
    if !Path::new(path).is_symlink() {
        return Ok(path.into());
    }
    let end = fs::canonicalize(path).with_context(|| path.to_owned())?;
    Ok(end.to_string_lossy().into_owned().into())
}

/// What the engine tells of a path.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Info {
    mode: u32,
    #[serde(default)]
    link_target: String,
}

struct Container {
    found: Found,
    keep_owners: bool,
}

impl Container {
    /// Copies a path of this host into the container, under its own name if the destination has none.
    async fn put(&self, path: &str, own_name: String, dest: &str) -> Result<()> {
        if path == STREAM {
            let (sending, body) = upload();
            let reading = tokio::task::spawn_blocking(move || {
                io::copy(&mut io::stdin().lock(), &mut { sending })
            });
            self.write(dest, body).await?;
            return reading.await?.map(drop).context("cannot read the archive");
        }
        fs::symlink_metadata(path).with_context(|| path.to_owned())?;
        let of = if path.ends_with("/.") || path == "." { path } else { &own_name };
        let Target { folder, name } = Target::of(of, dest, self.is_folder(dest).await?)?;
        let (sending, body) = upload();
        let source = path.to_owned();
        let packing =
            tokio::task::spawn_blocking(move || archive::pack(Path::new(&source), &name, sending));
        // If the node gives up, it says why, and packing fails only because of that.
        self.write(&folder, body).await?;
        packing.await?.with_context(|| path.to_owned())
    }

    /// Copies a path of the container to this host. The copy is named after `requested`, the user's argument: with `-L`, the
    /// container chooses `path`, and could otherwise overwrite any file below the destination.
    async fn get(&self, path: &str, requested: &str, dest: &str) -> Result<()> {
        if dest == STREAM {
            let mut archive =
                self.read(path, &name_of(requested)).await?.into_body().into_data_stream();
            while let Some(piece) = archive.next().await {
                output::raw(&piece.context("the connection to the container was lost")?)?;
            }
            return Ok(());
        }
        let is_folder = fs::metadata(dest).ok().map(|found| found.is_dir());
        let target = Target::of(requested, dest, is_folder)?;
        if !Path::new(&target.folder).is_dir() {
            bail!("there is no folder {}", target.folder);
        }
        let mut archive = self.read(path, &target.name).await?.into_body().into_data_stream();
        let (sender, received) = mpsc::channel(QUEUE);
        let keep_owners = self.keep_owners;
        let unpacking = tokio::task::spawn_blocking(move || {
            archive::unpack(Received::new(received), &target, keep_owners)
        });
        while let Some(piece) = archive.next().await {
            let piece = piece.context("the connection to the container was lost");
            if sender.send(piece?).await.is_err() {
                // Unpacking has failed, and says why below.
                break;
            }
        }
        drop(sender);
        unpacking.await?
    }

    /// What of the container is to be copied: the path, or where it leads to.
    async fn source(&self, path: &str, follow: bool) -> Result<String> {
        let mut path = path.to_owned();
        for _ in 0..LINKS {
            let info = if follow { self.info(&path).await? } else { None };
            let Some(link) = info.map(|info| info.link_target).filter(|link| !link.is_empty())
            else {
                return Ok(path);
            };
            let folder = Path::new(&path).parent().unwrap_or(Path::new("/"));
            path = folder.join(link).to_string_lossy().into_owned();
        }
        bail!("{}:{path} is a link that leads to itself", self.found.name())
    }

    /// Whether the path is a folder of the container; `None` if it does not exist.
    async fn is_folder(&self, path: &str) -> Result<Option<bool>> {
        Ok(self.info(path).await?.map(|info| info.mode & FOLDER != 0))
    }

    async fn info(&self, path: &str) -> Result<Option<Info>> {
        let asked = self.found.path("archive", &[("path", path)]);
        let answer = match self.found.engine.ask(Method::HEAD, asked).await {
            Ok(answer) => answer,
            Err(error) if is_refused(&error, StatusCode::NOT_FOUND) => return Ok(None),
            // Such an answer has no body, so that it gives no reason.
            Err(error) if is_refused(&error, StatusCode::BAD_REQUEST) => {
                bail!("{}:{path} is no folder", self.found.name())
            }
            Err(error) => return Err(error),
        };
        let told = answer.headers().get(STAT).context("the engine tells nothing of the path")?;
        let info = STANDARD.decode(told).context("the engine's answer")?;
        Ok(Some(serde_json::from_slice(&info).context("the engine's answer")?))
    }

    /// An archive of the path, whose entries begin with `name`; if that is empty, of what is in the folder.
    async fn read(&self, path: &str, name: &str) -> Result<Response<Incoming>> {
        let asked = self.found.path("archive", &[("path", path), ("name", name)]);
        match self.found.engine.ask(Method::GET, asked).await {
            Err(error) if is_refused(&error, StatusCode::NOT_FOUND) => {
                bail!("{}:{path}: no such file or folder", self.found.name())
            }
            answer => answer,
        }
    }

    /// Unpacks an archive in a folder of the container.
    async fn write(&self, folder: &str, archive: Body) -> Result<()> {
        let keep = if self.keep_owners { "1" } else { "0" };
        let path = self.found.path("archive", &[("path", folder), ("copyUIDGID", keep)]);
        let request = Request::put(path).header(HOST, "node");
        let request = request.header(CONTENT_TYPE, "application/x-tar").body(archive)?;
        self.found.engine.send(request).await.map(drop)
    }
}

/// A body, and the writer that fills it.
fn upload() -> (Sending, Body) {
    let (sender, receiver) = mpsc::channel(QUEUE);
    (Sending(sender), pieces(ReceiverStream::new(receiver).map(Ok)))
}
