//! Failures of requests, classified by what a caller can do about them.

use std::error::Error as StdError;
use std::io;

use url::Url;

/// Failure of a request. The message names the cause, such as "Connection refused". It never
/// contains the user, path or query of a URL, because any of them can be a secret.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// A URL, header, certificate or proxy is unusable. Nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// A remote party referred to the node itself or to a metadata service.
    #[error("the server refers to {host}, which is a local address")]
    LocalAddress { host: String },
    /// A remote party referred to another port of the node without verified TLS.
    #[error("the server refers to {host}, which is an address of this node without verified HTTPS")]
    NodeAddress { host: String },
    /// A public server referred to a private network without verified TLS.
    #[error("the server refers to {host}, which is a private address without verified HTTPS")]
    PrivateAddress { host: String },
    /// The request has a body or credentials that this host must not receive.
    #[error("the request must not be forwarded to {host}")]
    OtherOrigin { host: String },
    /// A server with verified TLS asked for credentials to be sent in plain text.
    #[error("credentials must not be sent to {host} without HTTPS")]
    PlainTextCredentials { host: String },
    #[error("too many redirects")]
    TooManyRedirects,
    /// The name did not resolve, or no connection was established.
    #[error("{0}")]
    Connect(String),
    /// The TLS handshake with `host` (`HOST[:PORT]`) failed.
    #[error("{cause}")]
    Tls { host: String, cause: rustls::Error },
    #[error("request timed out")]
    Timeout,
    /// The connection broke or the response is malformed. The request may have taken effect.
    #[error("{0}")]
    Interrupted(String),
    #[error("the response exceeds {limit} bytes")]
    TooLarge { limit: u64 },
}

impl Error {
    /// Returns whether the attempt to connect failed, so that the server received no request.
    pub fn is_connect(&self) -> bool {
        matches!(self, Self::Connect(_) | Self::Tls { .. })
    }

    pub(crate) fn classify(error: reqwest::Error) -> Self {
        let host = error.url().map(host_and_port).unwrap_or_default();
        let error = error.without_url();

        // The resolver and streamed request bodies report their errors through the library.
        if let Some(own) = find_cause::<Self>(&error) {
            return own.clone();
        }
        if error.is_timeout() {
            return Self::Timeout;
        }
        if error.is_builder() {
            return Self::Invalid(root_cause(&error));
        }
        if !error.is_connect() {
            return Self::Interrupted(root_cause(&error));
        }

        match find_cause::<rustls::Error>(&error) {
            Some(cause) => Self::Tls { host, cause: cause.clone() },
            None => Self::Connect(root_cause(&error)),
        }
    }
}

/// Returns the message of the innermost source. The outer errors of HTTP libraries only repeat the
/// URL or name a layer.
///
/// `swarm_api::text::cause` has the same function, but the engine must not depend on the cluster's API.
fn root_cause(mut error: &dyn StdError) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

fn find_cause<'e, T: StdError + 'static>(error: &'e (dyn StdError + 'static)) -> Option<&'e T> {
    if let Some(cause) = error.downcast_ref() {
        return Some(cause);
    }

    // `io::Error::source` skips the wrapped error and returns its source.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => find_cause(wrapped),
        None => find_cause(error.source()?),
    }
}

/// Returns the part of a URL that may appear in messages.
pub(crate) fn host_and_port(url: &Url) -> String {
    url[url::Position::BeforeHost..url::Position::AfterPort].to_owned()
}
