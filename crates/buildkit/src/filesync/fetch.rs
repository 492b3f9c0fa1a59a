//! Asks a session for a folder of the client's machine.

use std::sync::Arc;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use swarm_engine::image::{ImageStore, TempDir, Tree};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap};

use super::receiver::Receiver;
use crate::error::{BuildkitError, ReceiveError, Result};
use crate::proto::Packet;
use crate::session::Session;

/// Packets that wait for the disk, or for the client. Most have up to 32 KiB.
const PACKET_QUEUE_SIZE: usize = 128;
/// So many bytes are written between two looks at the room on the disk.
const DISK_CHECK_INTERVAL: u64 = 64 << 20;

/// A folder that the client offers, or a part of it.
#[derive(Debug, Default)]
pub struct FetchOptions<'a> {
    /// The name under which it is offered.
    pub name: &'a str,
    /// The only paths that are wanted, with what links there lead to. None stand for all.
    pub include: Vec<String>,
    /// Patterns of what is left out.
    pub exclude: Vec<String>,
}

/// A folder as it has come.
pub struct FetchResult {
    pub dir: Arc<TempDir>,
    /// Bytes of the files whose content was sent.
    pub received: u64,
}

/// Gets a folder. Files that are the same in `before` are not sent again.
pub async fn fetch(
    session: &Session,
    options: &FetchOptions<'_>,
    images: &ImageStore,
    previous: Option<Arc<TempDir>>,
) -> Result<FetchResult> {
    let (replies, requests) = mpsc::channel(PACKET_QUEUE_SIZE);
    let mut request = Request::new(ReceiverStream::new(requests));
    options.write(request.metadata_mut());
    let mut packets = session.files().diff_copy(request).await?.into_inner();
    let (sender, receiver) = mpsc::channel(PACKET_QUEUE_SIZE);
    let images = images.clone();
    let writer = tokio::task::spawn_blocking(move || write(&images, previous, receiver, &replies));
    while let Some(packet) = packets.message().await? {
        if sender.send(packet).await.is_err() {
            // It says why below.
            break;
        }
    }
    drop(sender);
    writer.await.map_err(|_| BuildkitError::Interrupted)?
}

/// Writes what comes. Blocks.
fn write(
    images: &ImageStore,
    previous: Option<Arc<TempDir>>,
    mut packets: mpsc::Receiver<Packet>,
    replies: &mpsc::Sender<Packet>,
) -> Result<FetchResult> {
    let dir = images.create_temp_dir()?;
    let layers = previous.iter().map(|dir| dir.path().to_owned()).collect();
    let mut receiver = Receiver::new(dir.path(), Tree::new(layers));
    let mut next_check = 0;
    while !receiver.is_done() {
        let packet = packets.blocking_recv().ok_or(ReceiveError::Incomplete)?;
        for reply in receiver.handle(packet)? {
            replies.blocking_send(reply).map_err(|_| ReceiveError::Incomplete)?;
        }
        if receiver.received >= next_check {
            images.check_disk_space()?;
            next_check = receiver.received + DISK_CHECK_INTERVAL;
        }
    }
    Ok(FetchResult { dir: Arc::new(dir), received: receiver.received })
}

impl FetchOptions<'_> {
    fn write(&self, metadata: &mut MetadataMap) {
        append_metadata(metadata, "dir-name", &[self.name.to_owned()]);
        append_metadata(metadata, "followpaths", &self.include);
        append_metadata(metadata, "exclude-patterns", &self.exclude);
    }
}

/// Adds texts by a name. If one of them cannot be in a header, all are written as in an address, and the client is told so.
fn append_metadata(metadata: &mut MetadataMap, name: &'static str, values: &[String]) {
    let is_plain = |text: &String| text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    let is_encoded = !values.iter().all(is_plain);
    for text in values {
        let text = match is_encoded {
            true => utf8_percent_encode(text, NON_ALPHANUMERIC).to_string(),
            false => text.clone(),
        };
        // Now every letter may be in a header.
        if let Ok(value) = AsciiMetadataValue::try_from(text) {
            metadata.append(name, value);
        }
    }
    let key = AsciiMetadataKey::from_bytes(format!("{name}-encoded").as_bytes());
    if let (true, Ok(key)) = (is_encoded, key) {
        metadata.insert(key, AsciiMetadataValue::from_static("1"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_non_ascii_header_values() {
        let mut metadata = MetadataMap::new();
        let exclude = vec!["*.log".to_owned(), "\u{fc}ber".to_owned()];
        FetchOptions { name: "context", include: Vec::new(), exclude }.write(&mut metadata);
        let values = |name: &str| {
            let entries = metadata.get_all(name).into_iter();
            entries.map(|value| value.to_str().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(values("dir-name"), ["context"]);
        assert_eq!(values("exclude-patterns"), ["%2A%2Elog", "%C3%BCber"]);
        assert_eq!(
            (values("exclude-patterns-encoded"), values("followpaths").len()),
            (vec!["1".into()], 0)
        );
    }
}
