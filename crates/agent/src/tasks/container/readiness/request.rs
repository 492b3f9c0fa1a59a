//! Sends the request for a route to a task, and returns its final status. The task is not trusted,
//! so the time and the size of its response are limited.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use swarm_api::ReadinessRequest;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

/// Time that a task has to send the head of its response.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which the body of a response is read, so that the server logs no broken connection.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);
const MAX_BODY_BYTES: usize = 1 << 20;
const USER_AGENT: &str = "swarmd-readiness";

/// Sends `request` and returns the status of the response, or `None` if no HTTP response arrives.
/// Interim responses, such as `103 Early Hints`, are skipped.
pub(super) async fn fetch_status(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &ReadinessRequest,
) -> Option<u32> {
    let message = Request::get(request.path.as_str())
        .header(header::HOST, request.host.as_str())
        .header(header::USER_AGENT, USER_AGENT)
        .header(header::ACCEPT, "*/*")
        // Without this header, many applications redirect to HTTPS before they do any work.
        .header("x-forwarded-proto", if request.https { "https" } else { "http" })
        .header(header::CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .ok()?;

    let mut builder = http1::Builder::new();
    builder.title_case_headers(true);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.ok()?;
    let response = sender.send_request(message);

    let exchange = async {
        let response = timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()?;
        let status = u32::from(response.status().as_u16());
        let body = Limited::new(response.into_body(), MAX_BODY_BYTES);
        let _ = timeout(BODY_TIMEOUT, body.collect()).await;
        Some(status)
    };
    // The exchange learns of a failure of the connection, and of its end.
    let transport = async {
        let _ = connection.await;
        pending::<Option<u32>>().await
    };
    tokio::select! {
        status = exchange => status,
        never = transport => never,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn request_names_the_host_and_returns_the_final_status() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = ReadinessRequest {
            host: "shop.test".into(),
            path: "/up".into(),
            ..ReadinessRequest::default()
        };

        for (response, expected) in [
            ("HTTP/1.0 503 Busy\r\n\r\n", Some(503)),
            ("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 500 Error\r\n\r\n", Some(500)),
            ("HTTP/1.1 103 Early Hints\r\n\r\n", None),
            ("HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n", Some(101)),
            ("220 mail.test ESMTP\r\n", None),
            ("", None),
        ] {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let server = async {
                let mut connection = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    assert_ne!(connection.read_line(&mut head).await.unwrap(), 0);
                }
                connection.write_all(response.as_bytes()).await.unwrap();
                head
            };

            let (status, head) = tokio::join!(fetch_status(stream, &request), server);
            assert_eq!(status, expected, "{response}");
            let start = "GET /up HTTP/1.1\r\nHost: shop.test\r\nUser-Agent: swarmd-readiness\r\n";
            assert!(head.starts_with(start), "{head}");
        }
    }
}
