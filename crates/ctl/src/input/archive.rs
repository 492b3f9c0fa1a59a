//! Streams tar archives to and from an engine, for `export`, `save`, `load` and `import`.

use std::io::{self, IsTerminal, Read};
use std::path::Path;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use swarm_client::engine::{Body, stream_body};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use crate::error::interrupted;

/// Upload chunk size in bytes.
const CHUNK_SIZE: usize = 512 << 10;
/// Number of chunks to read ahead of the upload.
const READ_AHEAD: usize = 4;

/// Fails if an archive would be written to a terminal.
pub fn reject_terminal_output(file: Option<&Path>) -> Result<()> {
    if file.is_none() && io::stdout().is_terminal() {
        bail!("cannot write an archive to a terminal: use --output FILE or redirect the output");
    }
    Ok(())
}

/// Writes an archive to a file or stdout. A regular file is created atomically.
pub async fn save(response: Response<Incoming>, file: Option<&Path>) -> Result<()> {
    let Some(path) = file else { return write_body(response, &mut tokio::io::stdout()).await };
    let context = || format!("failed to write {}", path.display());

    // Write directly to devices and pipes.
    if std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        let mut writer = tokio::fs::File::create(path).await.with_context(context)?;
        return write_body(response, &mut writer).await;
    }

    let dir = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let temp_file = tempfile::NamedTempFile::new_in(dir.unwrap_or(Path::new(".")));
    let temp_file = temp_file.with_context(context)?;
    let mut writer = tokio::fs::File::from_std(temp_file.reopen().with_context(context)?);

    tokio::select! {
        result = write_body(response, &mut writer) => result?,
        // Handle Ctrl-C so that the partial file is removed.
        _ = tokio::signal::ctrl_c() => return Err(interrupted()),
    }

    temp_file.persist(path).with_context(context)?;
    Ok(())
}

async fn write_body(
    response: Response<Incoming>,
    writer: &mut (dyn AsyncWrite + Unpin + Send),
) -> Result<()> {
    let mut archive = response.into_body().into_data_stream();
    while let Some(chunk) = archive.next().await {
        let chunk = chunk.context("incomplete archive received from the node")?;
        writer.write_all(&chunk).await.context("failed to write archive")?;
    }
    writer.flush().await.context("failed to write archive")
}

/// Streams a file, or stdin if `None`, as a request body. After the request, the receiver yields
/// the result of reading the input.
pub fn upload_body(file: Option<&Path>) -> Result<(Body, oneshot::Receiver<io::Result<()>>)> {
    let mut source: Box<dyn Read + Send> = match file {
        Some(path) => {
            let file = std::fs::File::open(path);
            Box::new(file.with_context(|| format!("failed to open {}", path.display()))?)
        }
        None if io::stdin().is_terminal() => {
            bail!("no archive on stdin: specify a file or redirect the input")
        }
        None => Box::new(io::stdin()),
    };

    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    let (result_tx, result_rx) = oneshot::channel();
    // Use a detached thread, because a blocked read from stdin must not delay process exit.
    std::thread::spawn(move || {
        let result = send_chunks(&mut source, &sender);
        if result.is_err() {
            // Fail the body, or the engine would accept the truncated archive as complete.
            let _ = sender.blocking_send(Err(io::Error::other("failed to read archive")));
        }
        let _ = result_tx.send(result);
    });

    Ok((stream_body(ReceiverStream::new(receiver)), result_rx))
}

fn send_chunks(source: &mut dyn Read, sender: &mpsc::Sender<io::Result<Bytes>>) -> io::Result<()> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_SIZE);
        source.take(CHUNK_SIZE as u64).read_to_end(&mut chunk)?;
        // A closed channel means that the engine rejected the request; its response contains the
        // error.
        if chunk.is_empty() || sender.blocking_send(Ok(chunk.into())).is_err() {
            return Ok(());
        }
    }
}
