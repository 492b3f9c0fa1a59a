//! Interim responses (RFC 9110, section 15.2), which may only precede the final one.

use std::future::poll_fn;
use std::sync::{Arc, Weak};

use h2::SendStream;
use h2::server::SendResponse;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Request, Response, StatusCode};
use parking_lot::Mutex;

use crate::body::Body;
use crate::request::hop_by_hop;
use crate::server::exchange::Chunk;

/// Maximum number of interim responses to a request. They are not subject to flow control.
const MAX_INTERIM_RESPONSES: u8 = 8;

struct State {
    sender: SendResponse<Chunk>,
    /// Number of interim responses that may still be sent.
    remaining: u8,
}

/// The right to send the final response of a stream.
pub struct Responder(Arc<Mutex<State>>);

impl Responder {
    pub fn new(sender: SendResponse<Chunk>) -> Self {
        Self(Arc::new(Mutex::new(State { sender, remaining: MAX_INTERIM_RESPONSES })))
    }

    pub fn interim(&self) -> Interim {
        Interim(Arc::downgrade(&self.0))
    }

    /// Waits until the client resets the stream, or the connection ends.
    pub async fn cancelled(&self) {
        poll_fn(|cx| self.0.lock().sender.poll_reset(cx).map(drop)).await;
    }

    /// Sends the headers of the final response.
    pub fn finish(self, head: Response<()>, is_end: bool) -> Result<SendStream<Chunk>, h2::Error> {
        let mut state = self.0.lock();
        state.remaining = 0;
        state.sender.send_response(head, is_end)
    }
}

/// Sends interim responses, until the final response is sent.
pub struct Interim(Weak<Mutex<State>>);

impl Interim {
    pub fn send(&self, status: StatusCode, headers: HeaderMap) {
        let Some(state) = self.0.upgrade() else { return };
        let mut state = state.lock();
        let Some(remaining) = state.remaining.checked_sub(1) else { return };
        state.remaining = remaining;

        let mut response = Response::new(());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        // A failure of the stream also fails the final response.
        let _ = state.sender.send_informational(response);
    }

    /// Forwards the interim responses that an HTTP/1.1 task sends for `request`, such as Early
    /// Hints. Status 100 is left out, because the proxy sends its own.
    pub fn forward_from_task(self, request: &mut Request<Body>) {
        hyper::ext::on_informational(request, move |response| {
            if matches!(response.status(), StatusCode::CONTINUE | StatusCode::SWITCHING_PROTOCOLS) {
                return;
            }

            let mut headers = response.headers().clone();
            hop_by_hop::remove(&mut headers);
            headers.remove(CONTENT_LENGTH);
            self.send(response.status(), headers);
        });
    }
}
