//! Middleware that authorizes each request by path before calling the inner service.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::Authorizer;

/// Service wrapper that authorizes requests.
#[derive(Clone)]
pub struct AuthService<S> {
    inner: S,
    authorizer: Authorizer,
}

impl<S> AuthService<S> {
    /// Wraps `inner`.
    pub fn new(inner: S, authorizer: Authorizer) -> Self {
        Self { inner, authorizer }
    }
}

impl<S: NamedService> NamedService for AuthService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for AuthService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.authorizer.authorize_request(&mut request) {
            Ok(None) => Box::pin(self.inner.call(request)),
            Ok(Some(event)) => {
                let response = self.inner.call(request);
                Box::pin(async move { response.await.inspect(|response| event.finish(response)) })
            }
            Err(status) => Box::pin(std::future::ready(Ok(Status::into_http(status)))),
        }
    }
}
