//! Access log records in JSON. They never contain the query, credentials, cookies or the referrer.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{HeaderValue, Request, Response};
use http_body::{Frame, SizeHint};
use tokio::sync::mpsc;

use crate::body::{Body, BodyError};
use crate::client::ClientInfo;

/// Number of records that may wait for the writer. Further records are dropped, so that requests
/// never wait.
const QUEUE_SIZE: usize = 4096;
/// Maximum size of a field that the client controls.
const MAX_FIELD_BYTES: usize = 512;
/// Status of a request that ended before it had a response, as in nginx and Traefik.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// The sending side of the access log.
#[derive(Clone, Debug)]
pub struct AccessLog(Arc<Queue>);

#[derive(Debug)]
struct Queue {
    lines: mpsc::Sender<String>,
    /// Records that were dropped since the last one that was queued.
    dropped: AtomicU64,
}

/// The record of a request in progress. It is logged when it is dropped.
pub struct Entry {
    log: AccessLog,
    start: Instant,
    record: Record,
}

#[derive(serde::Serialize)]
struct Record {
    time: String,
    client: IpAddr,
    scheme: &'static str,
    protocol: String,
    method: String,
    host: String,
    path: String,
    user_agent: String,
    service: String,
    status: u16,
    bytes: u64,
    duration_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    dropped: Option<u64>,
}

impl AccessLog {
    /// Returns the log and the receiver of its lines, which have no line terminator.
    pub fn channel() -> (Self, mpsc::Receiver<String>) {
        let (lines, receiver) = mpsc::channel(QUEUE_SIZE);
        (Self(Arc::new(Queue { lines, dropped: AtomicU64::new(0) })), receiver)
    }

    /// Starts the record of a request. Call it before the middleware changes the request.
    pub fn start<B>(&self, request: &Request<B>, client: ClientInfo) -> Box<Entry> {
        let headers = request.headers();
        let host = headers
            .get(HOST)
            .map(HeaderValue::as_bytes)
            .or_else(|| request.uri().host().map(str::as_bytes));
        let user_agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes);

        let record = Record {
            time: format!("{:.3}", jiff::Timestamp::now()),
            client: client.address,
            scheme: client.scheme.as_str(),
            protocol: format!("{:?}", request.version()),
            method: field(request.method().as_str().as_bytes()),
            host: field(host.unwrap_or_default()),
            path: field(request.uri().path().as_bytes()),
            user_agent: field(user_agent.unwrap_or_default()),
            service: String::new(),
            status: CLIENT_CLOSED_REQUEST,
            bytes: 0,
            duration_ms: 0.0,
            dropped: None,
        };
        Box::new(Entry { log: self.clone(), start: Instant::now(), record })
    }
}

impl Entry {
    /// Sets the name of the service whose route has matched.
    pub fn set_service(&mut self, name: &str) {
        name.clone_into(&mut self.record.service);
    }

    /// Records `response`. The record is logged when the body has been sent or abandoned.
    pub fn finish(mut self: Box<Self>, response: Response<Body>) -> Response<Body> {
        self.record.status = response.status().as_u16();
        response.map(|body| Body::boxed(Logged { body, entry: self }))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let queue = &self.log.0;
        let Ok(permit) = queue.lines.try_reserve() else {
            queue.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };

        self.record.duration_ms = self.start.elapsed().as_micros() as f64 / 1000.0;
        let dropped = queue.dropped.swap(0, Ordering::Relaxed);
        self.record.dropped = (dropped > 0).then_some(dropped);

        if let Ok(line) = serde_json::to_string(&self.record) {
            permit.send(line);
        }
    }
}

fn field(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_FIELD_BYTES)]).into_owned()
}

/// A body that counts its bytes.
struct Logged {
    body: Body,
    entry: Box<Entry>,
}

impl http_body::Body for Logged {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.entry.record.bytes += data.len() as u64;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;
    use crate::client::Scheme;

    fn start(log: &AccessLog) -> Box<Entry> {
        let request = Request::get("/cart?token=hunter2")
            .header("host", "shop.test")
            .header("user-agent", "say \"hi\"")
            .header("authorization", "Bearer hunter2")
            .header("cookie", "id=hunter2")
            .header("referer", "https://shop.test/?token=hunter2");
        let client = ClientInfo { address: [192, 0, 2, 1].into(), scheme: Scheme::Https };
        log.start(&request.body(()).unwrap(), client)
    }

    #[tokio::test]
    async fn logs_a_request_without_credentials() {
        let (log, mut lines) = AccessLog::channel();
        let mut entry = start(&log);
        entry.set_service("shop_web");
        let response = entry.finish(Response::new(Body::full("hello")));
        assert!(lines.is_empty());
        response.into_body().collect().await.unwrap();
        let line = lines.try_recv().unwrap();
        assert!(line.contains(r#""host":"shop.test","path":"/cart","user_agent":"say \"hi\"""#));
        assert!(line.contains(r#""service":"shop_web","status":200,"bytes":5,"#), "{line}");
        assert!(!line.contains("hunter2"));
    }

    #[test]
    fn counts_the_records_that_exceed_the_queue() {
        let (log, mut lines) = AccessLog::channel();
        (0..QUEUE_SIZE + 3).for_each(|_| drop(start(&log)));
        assert_eq!(std::iter::from_fn(|| lines.try_recv().ok()).count(), QUEUE_SIZE);
        drop(start(&log));
        let line = lines.try_recv().unwrap();
        assert!(line.contains(r#""status":499"#) && line.ends_with(r#""dropped":3}"#), "{line}");
    }
}
