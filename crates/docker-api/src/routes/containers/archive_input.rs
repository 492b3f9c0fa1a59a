//! Sends an uploaded archive to the helper that extracts it in a container. The helper only reads
//! uncompressed archives.

use std::io::{self, Read};

use futures::StreamExt;
use swarm_engine::SessionInput;
use tokio::io::AsyncBufReadExt;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_util::io::{ReaderStream, SyncIoBridge};

use crate::routes::images::upload::ArchiveReader;

/// Magic numbers of gzip, bzip2, xz and zstd.
const COMPRESSED_PREFIXES: [&[u8]; 4] = [b"\x1f\x8b", b"BZh", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd"];
/// Size in bytes of the chunks that are written to the helper.
const CHUNK_SIZE: usize = 64 << 10;
/// Number of decompressed chunks that are buffered.
const QUEUE_SIZE: usize = 4;

/// Writes the uncompressed archive to `input`, and closes it.
pub async fn send(mut archive: ArchiveReader, mut input: SessionInput) -> io::Result<()> {
    let start = archive.fill_buf().await?;
    if COMPRESSED_PREFIXES.iter().any(|prefix| start.starts_with(prefix)) {
        let (sender, mut chunks) = mpsc::channel(QUEUE_SIZE);
        let archive = SyncIoBridge::new(archive);
        let task = spawn_blocking(move || decompress(archive, &sender));
        while let Some(chunk) = chunks.recv().await {
            input.write(&chunk).await;
        }
        task.await??;
    } else {
        let mut chunks = ReaderStream::with_capacity(archive, CHUNK_SIZE);
        while let Some(chunk) = chunks.next().await {
            input.write(&chunk?).await;
        }
    }

    input.close();
    Ok(())
}

/// Decompresses until the archive ends or the receiver is dropped.
fn decompress(archive: impl Read, sender: &mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    let mut archive = swarm_image::decompress_any(archive)?;
    let mut buffer = vec![0; CHUNK_SIZE];
    loop {
        let len = archive.read(&mut buffer)?;
        if len == 0 || sender.blocking_send(buffer[..len].to_vec()).is_err() {
            return Ok(());
        }
    }
}
