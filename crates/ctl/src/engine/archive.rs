//! Archives that an engine sends or takes: images and files of containers, for `export`, `save`, `load` and `import`.

use std::io::{self, IsTerminal, Read};
use std::path::Path;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use super::{Body, stream_body};
use crate::error::interrupted;

/// Bytes that are read at a time.
const CHUNK_SIZE: usize = 512 << 10;
/// Pieces that are read before the engine takes them.
const READ_AHEAD: usize = 4;

/// Fails if an archive would be written to a terminal.
pub fn check_output(file: Option<&Path>) -> Result<()> {
    if file.is_none() && io::stdout().is_terminal() {
        bail!("an archive is nothing for a terminal: use --output FILE, or redirect it");
    }
    Ok(())
}

/// Writes an archive to a file, or to standard output. The file appears under its name only when it is complete.
pub async fn save(response: Response<Incoming>, file: Option<&Path>) -> Result<()> {
    let Some(path) = file else { return copy(response, &mut tokio::io::stdout()).await };
    let context = || format!("cannot write {}", path.display());
    // Devices and pipes are written as they are.
    if std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        let mut writer = tokio::fs::File::create(path).await.with_context(context)?;
        return copy(response, &mut writer).await;
    }
    let dir = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let temp_file = tempfile::NamedTempFile::new_in(dir.unwrap_or(Path::new(".")));
    let temp_file = temp_file.with_context(context)?;
    let mut writer = tokio::fs::File::from_std(temp_file.reopen().with_context(context)?);
    tokio::select! {
        copied = copy(response, &mut writer) => copied?,
        // The end of the process would leave the part that has come.
        _ = tokio::signal::ctrl_c() => return Err(interrupted()),
    }
    temp_file.persist(path).with_context(context)?;
    Ok(())
}

async fn copy(
    response: Response<Incoming>,
    writer: &mut (dyn AsyncWrite + Unpin + Send),
) -> Result<()> {
    let mut archive = response.into_body().into_data_stream();
    while let Some(chunk) = archive.next().await {
        let chunk = chunk.context("the node has not sent the whole archive");
        writer.write_all(&chunk?).await.context("cannot write the archive")?;
    }
    writer.flush().await.context("cannot write the archive")
}

/// The content of a file, or of standard input if there is none, as the body of a request. What is received after the request
/// tells whether all of it could be read.
pub fn upload(file: Option<&Path>) -> Result<(Body, oneshot::Receiver<io::Result<()>>)> {
    let mut source: Box<dyn Read + Send> = match file {
        Some(path) => {
            let file = std::fs::File::open(path);
            Box::new(file.with_context(|| format!("cannot open {}", path.display()))?)
        }
        None if io::stdin().is_terminal() => {
            bail!("there is no archive on standard input: name a file, or redirect one")
        }
        None => Box::new(io::stdin()),
    };
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    let (result_tx, result_rx) = oneshot::channel();
    // This runs in a thread of its own, because a blocked read of stdin must not delay the end of the process.
    std::thread::spawn(move || {
        let result = send(&mut source, &sender);
        if result.is_err() {
            // Without an error at its end, the engine would take a part for the whole.
            let _ = sender.blocking_send(Err(io::Error::other("the archive cannot be read")));
        }
        let _ = result_tx.send(result);
    });
    Ok((stream_body(ReceiverStream::new(receiver)), result_rx))
}

fn send(source: &mut dyn Read, sender: &mpsc::Sender<io::Result<Bytes>>) -> io::Result<()> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_SIZE);
        source.take(CHUNK_SIZE as u64).read_to_end(&mut chunk)?;
        // If nobody takes it, the engine has refused the request, and its answer explains why.
        if chunk.is_empty() || sender.blocking_send(Ok(chunk.into())).is_err() {
            return Ok(());
        }
    }
}
