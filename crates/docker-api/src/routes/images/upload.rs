//! Streams archives that clients upload in the request body.

use std::io;
use std::pin::Pin;

use axum::body::{Body, Bytes};
use futures::{Stream, StreamExt, stream};
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;

/// Number of chunks buffered for the consumer.
const QUEUE_SIZE: usize = 16;

/// Reader for a request body. Returns an error if the upload is truncated.
pub type ArchiveReader = StreamReader<Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>, Bytes>;

/// Streams the body to `consumer`, and calls `on_progress` with the number of bytes received so
/// far.
pub async fn receive<F: Future>(
    body: Body,
    on_progress: impl Fn(u64),
    consumer: impl FnOnce(ArchiveReader) -> F,
) -> F::Output {
    // `None` marks the end of a complete body. If the client disconnects during the upload, the
    // channel closes without it, and the consumer gets an error instead of a truncated archive.
    let (sender, chunks) = mpsc::channel(QUEUE_SIZE);
    let chunks = stream::unfold(Some(chunks), |chunks| async move {
        let mut chunks: mpsc::Receiver<Option<Bytes>> = chunks?;
        match chunks.recv().await {
            Some(Some(chunk)) => Some((Ok(chunk), Some(chunks))),
            Some(None) => None,
            None => Some((Err(io::Error::other("incomplete upload from client")), None)),
        }
    });

    let forward_body = async move {
        let mut body = body.into_data_stream();
        let mut received_bytes = 0;
        while let Some(chunk) = body.next().await {
            let Ok(chunk) = chunk else { return };
            received_bytes += chunk.len() as u64;
            on_progress(received_bytes);
            // Keep reading after the consumer has finished: most clients read the response only
            // after the upload.
            let _ = sender.send(Some(chunk)).await;
        }
        let _ = sender.send(None).await;
    };

    let (result, ()) = tokio::join!(consumer(StreamReader::new(Box::pin(chunks))), forward_body);
    result
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    async fn read(chunks: Vec<io::Result<&'static str>>) -> io::Result<String> {
        let body = Body::from_stream(stream::iter(chunks));
        receive(
            body,
            |_| (),
            |mut archive| async move {
                let mut text = String::new();
                archive.read_to_string(&mut text).await.map(|_| text)
            },
        )
        .await
    }

    #[tokio::test]
    async fn truncated_upload_returns_error() {
        assert_eq!(read(vec![Ok("ab"), Ok("c")]).await.unwrap(), "abc");
        let error = read(vec![Ok("ab"), Err(io::Error::other("gone"))]).await.unwrap_err();
        assert_eq!(error.to_string(), "incomplete upload from client");
    }

    #[tokio::test]
    async fn unconsumed_body_is_drained() {
        let body =
            Body::from_stream(stream::iter((0..QUEUE_SIZE * 3).map(|_| io::Result::Ok("x"))));
        let received = std::cell::Cell::new(0);
        receive(body, |count| received.set(count), |_| async {}).await;
        assert_eq!(received.get(), QUEUE_SIZE as u64 * 3);
    }
}
