//! Sends requests and follows redirects. A request that leaves its origin loses its credentials
//! permanently, even if a later redirect leads back.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use tokio::time::Instant;
use url::Url;

use crate::client::{Client, parse_url};
use crate::error::{Error, host_and_port};
use crate::response::Response;

const MAX_REDIRECTS: usize = 10;
/// The headers that other origins receive. Any other header may be a credential.
const PUBLIC_HEADERS: [&str; 5] =
    ["accept", "content-length", "content-type", "range", "user-agent"];

/// Content of a request.
pub struct Body(Content);

enum Content {
    Bytes(Bytes),
    Stream(reqwest::Body),
}

impl Body {
    /// Creates a body that is read while it is sent. Its request is not repeated after a redirect.
    pub fn stream<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes> + Send + Sync + 'static,
        B::Error: std::error::Error + Send + Sync,
    {
        Self(Content::Stream(reqwest::Body::wrap(body)))
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self(Content::Bytes(bytes))
    }
}

impl From<Vec<u8>> for Body {
    fn from(bytes: Vec<u8>) -> Self {
        Bytes::from(bytes).into()
    }
}

/// A request that has not been sent. [`Self::send`] reports an invalid URL or header.
#[must_use]
pub struct Request {
    client: Client,
    head: Result<Head, Error>,
    body: Body,
    timeout: Option<Duration>,
    delegates_credentials: bool,
}

#[derive(Clone)]
struct Head {
    method: Method,
    url: Url,
    headers: HeaderMap,
}

impl Request {
    pub(crate) fn new(client: Client, method: Method, url: Result<Url, Error>) -> Self {
        Self {
            client,
            head: url.map(|url| Head { method, url, headers: HeaderMap::new() }),
            body: Bytes::new().into(),
            timeout: None,
            delegates_credentials: false,
        }
    }

    /// Sets a header, replacing its previous value.
    pub fn header(
        mut self,
        name: impl TryInto<HeaderName>,
        value: impl TryInto<HeaderValue>,
    ) -> Self {
        let (Ok(name), Ok(value)) = (name.try_into(), value.try_into()) else {
            self.head = Err(Error::Invalid("invalid characters in a header".into()));
            return self;
        };

        if let Ok(head) = &mut self.head {
            head.headers.insert::<HeaderName>(name, value);
        }
        self
    }

    /// Sets several headers, replacing their previous values.
    pub fn headers(mut self, headers: HeaderMap) -> Self {
        if let Ok(head) = &mut self.head {
            head.headers.extend(headers);
        }
        self
    }

    /// Sets the content. It never follows a redirect to another origin.
    pub fn body(self, body: impl Into<Body>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Limits the total time, including redirects and reading the response body.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sends all headers even if the URL has another origin than the client. This is for a token
    /// service that the origin itself has named. Redirects still remove the credentials.
    pub fn delegate_credentials(self) -> Self {
        Self { delegates_credentials: true, ..self }
    }

    /// Addresses the request to `url`, such as the target of its redirects, without the credentials
    /// that it has so far.
    pub fn readdress(mut self, url: &Url) -> Self {
        if let Ok(head) = &mut self.head {
            head.url = url.clone();
            head.remove_credentials();
        }
        self
    }

    /// Returns `HOST[:PORT]` for messages, or `None` if the request is invalid.
    pub fn host(&self) -> Option<String> {
        self.head.as_ref().ok().map(|head| host_and_port(&head.url))
    }

    /// Returns a copy, unless the body is a stream.
    pub fn try_clone(&self) -> Option<Self> {
        let Content::Bytes(bytes) = &self.body.0 else { return None };
        let body = bytes.clone().into();
        Some(Self { client: self.client.clone(), head: self.head.clone(), body, ..*self })
    }

    /// Sends the request and returns the response, whatever its status.
    pub fn send(self) -> BoxFuture<'static, Result<Response, Error>> {
        Box::pin(self.exchange())
    }

    async fn exchange(self) -> Result<Response, Error> {
        let Self { client, head, body, timeout, delegates_credentials } = self;
        let mut head = head?;
        let deadline = timeout.map(|timeout| Instant::now() + timeout);

        let mut is_within_origin = client.is_origin(&head.url);
        if !is_within_origin && !delegates_credentials {
            head.remove_credentials();
        }
        if delegates_credentials && client.has_verified_origin() && head.url.scheme() != "https" {
            return Err(Error::PlainTextCredentials { host: host_and_port(&head.url) });
        }

        let mut bytes = match body.0 {
            Content::Bytes(bytes) => bytes,
            Content::Stream(stream) => {
                let response = send_once(&client, head, stream, deadline).await?;
                return Ok(Response::new(response, is_within_origin));
            }
        };

        // hyper omits the length of an empty body, for which Google's servers respond with 411. See
        // RFC 9110, section 8.6.
        if bytes.is_empty() && matches!(head.method, Method::POST | Method::PUT | Method::PATCH) {
            head.headers.insert(CONTENT_LENGTH, HeaderValue::from(0));
        }

        for _ in 0..=MAX_REDIRECTS {
            let response = send_once(&client, head.clone(), bytes.clone().into(), deadline).await?;
            let location = match redirect_location(&response) {
                Some(location) if client.follows_redirects() => location,
                _ => return Ok(Response::new(response, is_within_origin)),
            };

            head.redirect(response.status(), location, &mut bytes)?;
            is_within_origin &= client.is_origin(&head.url);
        }
        Err(Error::TooManyRedirects)
    }
}

impl Head {
    /// Turns the request into the one that a redirect asks for (RFC 9110, section 15.4).
    fn redirect(
        &mut self,
        status: StatusCode,
        location: &str,
        body: &mut Bytes,
    ) -> Result<(), Error> {
        let mut target = parse_url(location, Some(&self.url))?;

        let changes_to_get = match status {
            StatusCode::SEE_OTHER => self.method != Method::HEAD,
            StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND => self.method == Method::POST,
            _ => false,
        };
        if changes_to_get {
            self.method = Method::GET;
            self.headers.remove(CONTENT_LENGTH);
            self.headers.remove(CONTENT_TYPE);
            body.clear();
        }

        if target.origin() != self.url.origin() {
            // A body can be a credential, such as a form with a refresh token.
            if !body.is_empty() {
                return Err(Error::OtherOrigin { host: host_and_port(&target) });
            }
            self.remove_credentials();
        }

        set_userinfo(&mut target, self.url.username(), self.url.password());
        self.url = target;
        Ok(())
    }

    fn remove_credentials(&mut self) {
        set_userinfo(&mut self.url, "", None);

        for (name, value) in &std::mem::take(&mut self.headers) {
            if PUBLIC_HEADERS.contains(&name.as_str()) {
                self.headers.append(name, value.clone());
            }
        }
    }
}

fn set_userinfo(url: &mut Url, user: &str, password: Option<&str>) {
    // These fail only for a URL without a host, and every HTTP URL has one.
    let _ = url.set_username(user);
    let _ = url.set_password(password);
}

async fn send_once(
    client: &Client,
    head: Head,
    body: reqwest::Body,
    deadline: Option<Instant>,
) -> Result<reqwest::Response, Error> {
    let pool = client.pool(&head.url).await?;

    let mut request = pool.request(head.method, head.url).headers(head.headers).body(body);
    if let Some(deadline) = deadline {
        request = request.timeout(deadline.saturating_duration_since(Instant::now()));
    }
    request.send().await.map_err(Error::classify)
}

fn redirect_location(response: &reqwest::Response) -> Option<&str> {
    if !matches!(response.status().as_u16(), 301..=303 | 307 | 308) {
        return None;
    }
    std::str::from_utf8(response.headers().get(LOCATION)?.as_bytes()).ok()
}
