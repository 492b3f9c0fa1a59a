//! The steps of one route, and their order.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Request, Response, StatusCode};
use ipnet::IpNet;
use swarm_api::{HttpMaintenance, HttpMiddleware, HttpRoute};
use swarm_spec::route::middleware::parse_network;

use super::basic_auth::{BasicAuth, Verifier};
use super::body_limit;
use super::compress::{Compressor, Preference};
use super::error::{CompileError, StepError};
use super::forward_auth::{AuthTarget, ForwardAuth};
use super::headers::HeaderChanges;
use super::rate_limit::{Buckets, RateLimit};
use super::redirect::{MatchThread, Redirects};
use super::rewrite::Rewrite;
use crate::body::Body;
use crate::client::ClientInfo;
use crate::response;
use crate::site::{Gate, SignIn};

const MAINTENANCE_PAGE: &str = "<!DOCTYPE html>\n<html lang=\"en\">\n<title>Maintenance</title>\n\
    <h1>Maintenance</h1>\n<p>This site is temporarily unavailable. Please try again later.</p>\n\
    </html>\n";

/// State that all chains use. Its size does not depend on the number of routes.
#[derive(Default)]
pub struct Resources {
    buckets: Buckets,
    match_thread: MatchThread,
    verifier: Verifier,
    compressor: Compressor,
    pub(super) gate: Arc<Gate>,
}

/// Compiled middleware of one route.
pub struct Chain {
    resources: Arc<Resources>,
    /// `None` if the route is disabled.
    steps: Option<Box<Steps>>,
}

struct Steps {
    allow: Vec<IpNet>,
    rate_limit: Option<RateLimit>,
    maintenance_page: Option<Bytes>,
    redirects: Redirects,
    sign_in: Option<SignIn>,
    basic_auth: Option<BasicAuth>,
    forward_auth: Option<ForwardAuth>,
    max_body_bytes: u64,
    rewrite: Rewrite,
    request_headers: HeaderChanges,
    response_headers: HeaderChanges,
    compress: bool,
}

impl Chain {
    pub(super) fn new(
        resources: &Arc<Resources>,
        service_id: &str,
        route: &HttpRoute,
        spec: &HttpMiddleware,
    ) -> Result<Self, CompileError> {
        // With `sign_in`, the reason is meant for older proxies.
        if !spec.disabled_reason.is_empty() && spec.sign_in.is_none() {
            return Ok(Self::disabled(resources));
        }

        let rate_limit =
            spec.rate_limit.as_ref().map(|limit| resources.buckets.limit(service_id, route, limit));
        let basic_auth = spec.basic_auth.as_ref().map(BasicAuth::new);
        let forward_auth = spec.forward_auth.as_ref().map(ForwardAuth::new);

        let steps = Steps {
            allow: field("allow", parse_networks(&spec.allow))?,
            rate_limit: field("rate_limit", rate_limit.transpose())?,
            maintenance_page: spec.maintenance.as_ref().map(maintenance_page),
            redirects: field("redirects", Redirects::new(&spec.redirects))?,
            sign_in: spec.sign_in.as_ref().map(|rule| SignIn::new(rule, &resources.gate)),
            basic_auth: field("basic_auth", basic_auth.transpose())?,
            forward_auth: field("forward_auth", forward_auth.transpose())?,
            max_body_bytes: spec.max_body_bytes,
            rewrite: Rewrite::new(&spec.strip_prefixes, &spec.add_prefix),
            request_headers: field("request_headers", HeaderChanges::new(&spec.request_headers))?,
            response_headers: field(
                "response_headers",
                HeaderChanges::new(&spec.response_headers),
            )?,
            compress: spec.compress,
        };
        Ok(Self { resources: Arc::clone(resources), steps: Some(Box::new(steps)) })
    }

    /// Returns a chain that responds to every request with status 503.
    pub(super) fn disabled(resources: &Arc<Resources>) -> Self {
        Self { resources: Arc::clone(resources), steps: None }
    }

    /// Returns whether a TLS passthrough connection from `address` may be forwarded.
    pub fn admits(&self, address: IpAddr) -> bool {
        self.steps.as_ref().is_some_and(|steps| steps.allows(address))
    }

    /// Processes a request. `authorize` sends a request to the service of forward authentication,
    /// and `forward` sends one to the service of the route. Both report a failure as a 5xx
    /// response.
    ///
    /// The future is boxed so that it does not enlarge the future of requests without middleware.
    pub fn run<'a, A, AF, F, FF>(
        &'a self,
        request: Request<Body>,
        client: ClientInfo,
        authorize: A,
        forward: F,
    ) -> Pin<Box<dyn Future<Output = Response<Body>> + Send + 'a>>
    where
        A: FnOnce(&'a AuthTarget, Request<Body>) -> AF + Send + 'a,
        AF: Future<Output = Response<Body>> + Send + 'a,
        F: FnOnce(Request<Body>) -> FF + Send + 'a,
        FF: Future<Output = Response<Body>> + Send + 'a,
    {
        Box::pin(async move {
            let Some(steps) = &self.steps else {
                return response::error(StatusCode::SERVICE_UNAVAILABLE);
            };

            let (mut head, body) = request.into_parts();
            let preference = steps.compress.then(|| Preference::of(&head));

            let mut rejection = steps.screen(&self.resources, &head, client).await;
            let mut access = None;
            if rejection.is_none()
                && let Some(sign_in) = &steps.sign_in
            {
                match sign_in.check(&mut head) {
                    Ok(granted) => access = Some(granted),
                    Err(response) => rejection = Some(*response),
                }
            }
            if rejection.is_none()
                && let Some(auth) = &steps.basic_auth
            {
                rejection = auth.check(&self.resources.verifier, &mut head.headers, client).await;
            }
            if rejection.is_none()
                && let Some(auth) = &steps.forward_auth
            {
                rejection = auth.check(&mut head, client.address, authorize).await;
            }

            let mut response = match rejection {
                Some(response) => response,
                None => steps.send(Request::from_parts(head, body), forward).await,
            };

            steps.response_headers.apply(response.headers_mut());
            if let Some(access) = access {
                response = access.guard(response);
            }
            match preference {
                Some(preference) => self.resources.compressor.apply(preference, response),
                None => response,
            }
        })
    }
}

impl Steps {
    fn allows(&self, address: IpAddr) -> bool {
        self.allow.is_empty() || self.allow.iter().any(|network| network.contains(&address))
    }

    /// Runs the steps that precede authentication. Returns the response of the first one that
    /// handles the request.
    async fn screen(
        &self,
        resources: &Resources,
        head: &http::request::Parts,
        client: ClientInfo,
    ) -> Option<Response<Body>> {
        let address = client.address;
        if !self.allows(address) {
            return Some(response::error(StatusCode::FORBIDDEN));
        }
        if let Some(limit) = self.rate_limit
            && let Some(rejection) = resources.buckets.check(limit, address)
        {
            return Some(rejection);
        }
        if let Some(page) = &self.maintenance_page {
            return Some(maintenance_response(page.clone()));
        }
        self.redirects.check(&resources.match_thread, head, client.scheme).await
    }

    /// Runs the steps that follow authentication, and forwards the request.
    async fn send<F, FF>(&self, mut request: Request<Body>, forward: F) -> Response<Body>
    where
        F: FnOnce(Request<Body>) -> FF,
        FF: Future<Output = Response<Body>>,
    {
        if self.rewrite.apply(&mut request).is_none() {
            return response::error(StatusCode::BAD_REQUEST);
        }

        self.request_headers.apply(request.headers_mut());
        body_limit::forward(self.max_body_bytes, request, forward).await
    }
}

/// Attributes the error of a step to the field `name` of [`HttpMiddleware`].
fn field<T>(name: &'static str, result: Result<T, StepError>) -> Result<T, CompileError> {
    result.map_err(|error| error.in_field(name))
}

fn parse_networks(texts: &[String]) -> Result<Vec<IpNet>, StepError> {
    texts.iter().map(|text| parse_network(text).map_err(StepError::Spec)).collect()
}

fn maintenance_page(spec: &HttpMaintenance) -> Bytes {
    if spec.page.is_empty() {
        Bytes::from_static(MAINTENANCE_PAGE.as_bytes())
    } else {
        Bytes::from(spec.page.clone())
    }
}

fn maintenance_response(page: Bytes) -> Response<Body> {
    let mut response = response::text(StatusCode::SERVICE_UNAVAILABLE, page);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
