//! Fetches a directory from the client over a session.

use std::sync::Arc;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use swarm_image::{ImageStore, TempDir, Tree};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap};

use super::receiver::Receiver;
use crate::buildkit::error::{BuildkitError, ReceiveError, Result};
use crate::buildkit::proto::Packet;
use crate::buildkit::session::Session;

/// Capacity of the packet queues in each direction. Most packets are at most 32 KiB.
const PACKET_QUEUE_SIZE: usize = 128;
/// Number of bytes written between disk space checks.
const DISK_CHECK_INTERVAL: u64 = 64 << 20;

/// Selects a client directory and the files to fetch from it.
#[derive(Debug, Default)]
pub struct FetchOptions<'a> {
    /// Name under which the client exposes the directory.
    pub name: &'a str,
    /// Paths to include, along with their symlink targets. If empty, all paths are included.
    pub include: Vec<String>,
    /// Patterns to exclude.
    pub exclude: Vec<String>,
}

/// A fetched directory.
pub struct FetchResult {
    pub dir: Arc<TempDir>,
    /// Bytes of file content transferred.
    pub received_bytes: u64,
}

/// Fetches a directory. Files that are unchanged from `previous` are not transferred again.
pub async fn fetch(
    session: &Session,
    options: &FetchOptions<'_>,
    images: &ImageStore,
    previous: Option<Arc<TempDir>>,
) -> Result<FetchResult> {
    let (replies, requests) = mpsc::channel(PACKET_QUEUE_SIZE);
    let mut request = Request::new(ReceiverStream::new(requests));
    options.write_metadata(request.metadata_mut());
    let mut packets = session.files().diff_copy(request).await?.into_inner();

    let (sender, receiver) = mpsc::channel(PACKET_QUEUE_SIZE);
    let images = images.clone();
    let writer =
        tokio::task::spawn_blocking(move || write_packets(&images, previous, receiver, &replies));

    while let Some(packet) = packets.message().await? {
        if sender.send(packet).await.is_err() {
            // The writer has failed; its error is returned below.
            break;
        }
    }
    drop(sender);
    writer.await.map_err(|_| BuildkitError::Interrupted)?
}

/// Writes incoming packets to a new directory. Performs blocking I/O.
fn write_packets(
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

        if receiver.received_bytes >= next_check {
            images.check_disk_space()?;
            next_check = receiver.received_bytes + DISK_CHECK_INTERVAL;
        }
    }
    Ok(FetchResult { dir: Arc::new(dir), received_bytes: receiver.received_bytes })
}

impl FetchOptions<'_> {
    fn write_metadata(&self, metadata: &mut MetadataMap) {
        append_metadata(metadata, "dir-name", &[self.name.to_owned()]);
        append_metadata(metadata, "followpaths", &self.include);
        append_metadata(metadata, "exclude-patterns", &self.exclude);
    }
}

/// Appends `values` to the header `name`. If any value is not valid in a header, all are
/// percent-encoded and `<name>-encoded` is set.
fn append_metadata(metadata: &mut MetadataMap, name: &'static str, values: &[String]) {
    let is_encoded =
        values.iter().any(|text| text.bytes().any(|byte| !(b' '..=b'~').contains(&byte)));
    for text in values {
        let text = if is_encoded {
            utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
        } else {
            text.clone()
        };
        // The value now contains only valid header characters.
        if let Ok(value) = AsciiMetadataValue::try_from(text) {
            metadata.append(name, value);
        }
    }

    if is_encoded
        && let Ok(key) = AsciiMetadataKey::from_bytes(format!("{name}-encoded").as_bytes())
    {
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
        FetchOptions { name: "context", include: Vec::new(), exclude }
            .write_metadata(&mut metadata);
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
