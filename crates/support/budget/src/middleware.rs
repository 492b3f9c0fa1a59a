//! Budget enforcement for gRPC and HTTP requests. A request is counted from its headers to the end
//! of its response.

mod request;
mod response;

use std::sync::Arc;

use http::{Request, Response};
use parking_lot::Mutex;

pub use self::request::RequestBody;
pub use self::response::ResponseBody;
use crate::account::{Account, Reservation};
use crate::exceeded::Exceeded;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Wire protocol, which determines message framing and error reporting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Length-prefixed messages. Only the latest message of a stream is charged to the budget.
    Grpc,
    /// Plain HTTP. The whole body is a single message.
    Http,
}

/// An admitted request, shared by the request and response bodies. Released when both are dropped.
struct AdmittedRequest {
    account: Account,
    protocol: Protocol,
    _slot: Reservation,
    /// Memory for the request's message, which the handler keeps in decoded form.
    message_reservation: Mutex<Option<Reservation>>,
    /// The budget error that aborted the request body.
    error: Mutex<Option<Exceeded>>,
}

impl Account {
    /// Passes `request` to `handler` within this caller's budget.
    ///
    /// # Errors
    ///
    /// Fails if the request is not admitted, or if its body exceeds the budget before the handler
    /// responds.
    pub async fn serve<B, R, F>(
        self,
        protocol: Protocol,
        request: Request<B>,
        handler: impl FnOnce(Request<RequestBody<B>>) -> F,
    ) -> Result<Response<ResponseBody<R>>, Exceeded>
    where
        F: Future<Output = Response<R>>,
    {
        let admitted = Arc::new(AdmittedRequest {
            _slot: self.admit()?,
            account: self.clone(),
            protocol,
            message_reservation: Mutex::default(),
            error: Mutex::default(),
        });

        // The handler does work for the caller both when it is called and when its future is
        // polled.
        let request = request.map(|body| RequestBody::new(body, admitted.clone()));
        let handling = self.enter(|| Box::pin(handler(request)));
        let response = self.scope(handling).await;

        let error = admitted.error.lock().take();
        match error {
            // The handler would report the aborted body as a malformed request.
            Some(exceeded) => Err(exceeded),
            None => Ok(response.map(|body| ResponseBody::new(body, admitted))),
        }
    }
}
