//! The end of the standard error of `ssh`. The remote host controls that stream, so it is read
//! continuously into a buffer of a fixed size.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Number of bytes retained.
const MAX_LENGTH: usize = 2048;
/// Timeout for the end of the stream. A shared connection can keep it open after `ssh` exits.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads a stream until it ends, or until this value is dropped.
pub struct Diagnostics {
    tail: watch::Receiver<Vec<u8>>,
    reader: JoinHandle<()>,
}

impl Diagnostics {
    /// Starts reading. Requires a Tokio runtime.
    pub fn collect(stream: impl AsyncRead + Send + Unpin + 'static) -> Self {
        let (sender, tail) = watch::channel(Vec::new());
        Self { tail, reader: tokio::spawn(read_tail(stream, sender)) }
    }

    /// Waits briefly for the end of the stream, and returns its last bytes.
    pub async fn text(&mut self) -> String {
        let closed = async { while self.tail.changed().await.is_ok() {} };
        let _ = timeout(CLOSE_TIMEOUT, closed).await;

        String::from_utf8_lossy(&self.tail.borrow()).into_owned()
    }
}

impl Drop for Diagnostics {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Ignores read errors, which must not replace the error that the diagnostics explain.
async fn read_tail(mut stream: impl AsyncRead + Unpin, tail: watch::Sender<Vec<u8>>) {
    let mut buffer = [0; MAX_LENGTH];
    while let Ok(length @ 1..) = stream.read(&mut buffer).await {
        tail.send_modify(|tail| {
            tail.extend_from_slice(&buffer[..length]);
            tail.drain(..tail.len().saturating_sub(MAX_LENGTH));
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn retains_the_end_of_a_flood_that_never_closes() {
        let (mut host, stream) = tokio::io::duplex(4096);
        let mut diagnostics = Diagnostics::collect(stream);

        host.write_all(&vec![b'x'; 1 << 20]).await.unwrap();
        host.write_all(b"Permission denied").await.unwrap();

        let text = diagnostics.text().await;
        assert_eq!(text.len(), MAX_LENGTH);
        assert!(text.ends_with("Permission denied"), "{text}");
    }
}
