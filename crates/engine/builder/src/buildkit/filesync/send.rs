//! Sends build results to the client as a directory, a tar archive of the filesystem, or an image
//! archive.

use std::path::{Path, PathBuf};

use swarm_image::{Node, Tree};

use crate::{BuildError, BuildResult, PlatformTree};
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{ReaderStream, SyncIoBridge};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

use super::attributes::to_stat;
use crate::buildkit::error::{BuildkitError, Result};
use crate::buildkit::proto::{Packet, PacketType, Stat, filesync};
use crate::buildkit::session::Session;

/// Capacity of the outgoing packet queue.
const PACKET_QUEUE_SIZE: usize = 128;
/// File data per packet in bytes.
const CHUNK_SIZE: usize = 32 << 10;
/// Buffer size for archives in bytes.
const PIPE_BUFFER_SIZE: usize = 1 << 20;
/// Metadata key that selects the client's exporter.
const EXPORTER_ID_KEY: &str = "buildkit-attachable-exporter-id";

/// A file and its path in the output directory.
type PathEntry = (PathBuf, Node);
/// A file and its wire attributes.
type StatEntry = (Stat, Node);

/// Sends the files to the client's directory exporter `exporter_id`.
pub async fn send_files(
    session: &Session,
    results: &[BuildResult],
    exporter_id: usize,
) -> Result<()> {
    let trees = BuildResult::platform_trees(results).await?;
    let files = tokio::task::spawn_blocking(move || list_files(&trees)).await;
    let files = files.map_err(|_| BuildkitError::Interrupted)??;

    let (sender, packets) = mpsc::channel(PACKET_QUEUE_SIZE);
    let request = exporter_request(ReceiverStream::new(packets), exporter_id);
    let mut dir_client = session.dir();
    let stat_sender = sender.clone();
    let listing = &files;

    // The client requests files while the listing is still being sent. A packet without
    // attributes ends the listing.
    let send_stats = async move {
        for (stat, _) in listing {
            send_packet(&stat_sender, Packet { stat: Some(stat.clone()), ..Packet::default() })
                .await?;
        }
        send_packet(&stat_sender, Packet::default()).await
    };

    let serve_requests = async {
        let mut sender = Some(sender);
        let mut requests = dir_client.diff_copy(request).await?.into_inner();
        while let Some(packet) = requests.message().await? {
            match packet.r#type() {
                PacketType::PacketReq => {
                    send_file(sender.as_ref().ok_or_else(disconnected)?, &files, packet.id).await?;
                }
                // The client completes the call after the outgoing stream is closed.
                PacketType::PacketFin => {
                    let last = sender.take().ok_or_else(disconnected)?;
                    let r#type = PacketType::PacketFin.into();
                    send_packet(&last, Packet { r#type, ..Packet::default() }).await?;
                }
                PacketType::PacketErr => {
                    let message = String::from_utf8_lossy(&packet.data).into_owned();
                    return Err(BuildkitError::Output(message));
                }
                PacketType::PacketStat | PacketType::PacketData => {}
            }
        }
        if sender.is_none() { Ok(()) } else { Err(disconnected()) }
    };

    tokio::try_join!(send_stats, serve_requests).map(drop)
}

/// Sends the files as a tar archive to the exporter `exporter_id`.
pub async fn send_archive(
    session: &Session,
    results: &[BuildResult],
    exporter_id: usize,
) -> Result<()> {
    stream_to_client(session, exporter_id, |pipe| BuildResult::write_tar(results, pipe)).await
}

/// Sends an image archive with the specified names to the exporter `exporter_id`. Returns the
/// manifest or index digest.
pub async fn send_images(
    session: &Session,
    results: &[BuildResult],
    names: &[String],
    exporter_id: usize,
) -> Result<String> {
    stream_to_client(session, exporter_id, |pipe| BuildResult::export(results, names, pipe)).await
}

/// Streams the output of `write` to the client.
async fn stream_to_client<T, F>(
    session: &Session,
    exporter_id: usize,
    write: impl FnOnce(SyncIoBridge<DuplexStream>) -> F,
) -> Result<T>
where
    F: Future<Output = Result<T, BuildError>>,
{
    let (writer, reader) = tokio::io::duplex(PIPE_BUFFER_SIZE);
    let chunks = ReaderStream::with_capacity(reader, CHUNK_SIZE).map_while(std::result::Result::ok);
    let chunks = chunks.map(|data| filesync::BytesMessage { data: data.into() });
    let mut file_client = session.file();

    let sending = async {
        let mut response =
            file_client.diff_copy(exporter_request(chunks, exporter_id)).await?.into_inner();
        while response.message().await?.is_some() {}
        Ok::<_, BuildkitError>(())
    };
    let writing = async { Ok::<_, BuildkitError>(write(SyncIoBridge::new(writer)).await?) };
    tokio::try_join!(writing, sending).map(|(result, ())| result)
}

fn exporter_request<T>(content: T, exporter_id: usize) -> Request<T> {
    let mut request = Request::new(content);
    request.metadata_mut().insert(EXPORTER_ID_KEY, AsciiMetadataValue::from(exporter_id));
    request
}

/// Lists all files in the order that clients expect, with directories before their contents.
/// Performs blocking I/O.
fn list_files(trees: &[PlatformTree]) -> Result<Vec<StatEntry>> {
    let mut files = Vec::new();
    for (dir, tree) in trees {
        let Some(root) = tree.root()? else { continue };
        if dir != Path::new("") {
            files.push((to_stat(&root, dir, None), root.clone()));
        }
        add_recursive(&mut files, children(&root, dir)?)?;
    }
    Ok(files)
}

fn add_recursive(files: &mut Vec<StatEntry>, mut stack: Vec<PathEntry>) -> Result<()> {
    while let Some((path, node)) = stack.pop() {
        if node.is_dir() {
            stack.extend(children(&node, &path)?);
        }
        let is_link = node.meta.is_symlink();
        let target = is_link.then(|| std::fs::read_link(node.host_path())).transpose()?;
        files.push((to_stat(&node, &path, target.as_deref()), node));
    }
    Ok(())
}

/// Returns the entries of a directory in reverse order.
fn children(dir: &Node, path: &Path) -> std::io::Result<Vec<PathEntry>> {
    let children = Tree::children(dir)?.into_iter().rev();
    Ok(children.map(|(name, node)| (path.join(name), node)).collect())
}

/// Sends the contents of a file.
async fn send_file(sender: &mpsc::Sender<Packet>, files: &[StatEntry], id: u32) -> Result<()> {
    let entry = usize::try_from(id).ok().and_then(|index| files.get(index));
    let Some((_, node)) = entry.filter(|(_, node)| node.meta.is_file()) else {
        return Err(BuildkitError::Output(format!("client requested unknown file {id}")));
    };

    let node = node.clone();
    let file = tokio::task::spawn_blocking(move || node.open()).await;
    let mut file = tokio::fs::File::from_std(file.map_err(|_| BuildkitError::Interrupted)??);

    // An empty packet marks the end of the file.
    let r#type = PacketType::PacketData.into();
    loop {
        let mut data = Vec::with_capacity(CHUNK_SIZE);
        let is_end = file.read_buf(&mut data).await? == 0;
        send_packet(sender, Packet { r#type, id, data, ..Packet::default() }).await?;
        if is_end {
            return Ok(());
        }
    }
}

async fn send_packet(sender: &mpsc::Sender<Packet>, packet: Packet) -> Result<()> {
    sender.send(packet).await.map_err(|_| disconnected())
}

fn disconnected() -> BuildkitError {
    BuildkitError::Output("client disconnected".to_owned())
}
