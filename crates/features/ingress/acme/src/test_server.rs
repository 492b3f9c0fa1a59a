//! HTTP server for unit tests.

use std::fmt::Display;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

/// Starts a server and returns its URL. `respond` maps the head and body of a request to a status,
/// headers and a body.
pub async fn start<H: Display + Send + 'static>(
    mut respond: impl FnMut(&str, &str) -> (u16, H, String) + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);

            // The head ends with an empty line, which consists of CR and LF.
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body).await.unwrap();

            let (status, headers, body) = respond(&head, str::from_utf8(&body).unwrap());
            let response =
                format!("HTTP/1.1 {status} \r\n{headers}Connection: close\r\n\r\n{body}");
            // The client may close the connection before it has read a large response.
            stream.write_all(response.as_bytes()).await.ok();
        }
    });
    url
}
