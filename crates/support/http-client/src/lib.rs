//! The client for all HTTP requests to servers outside the cluster.
//!
//! A [`Client`] belongs to one origin: the scheme, host and port that a user selected. It assumes
//! that a remote party supplied any other URL, so callers need not track where a URL came from.
//!
//! - Credentials stay with the origin, unless the caller uses [`Request::delegate_credentials`].
//! - The addresses of other origins are checked after DNS resolution, as described in `address`.
//! - A response body can only be read with a size limit.
//! - [`Tls`] decides which servers are trusted, also for protocols other than HTTP.
#![forbid(unsafe_code)]

mod address;
mod client;
mod error;
mod proxy;
mod request;
mod response;
#[cfg(test)]
mod tests;
mod tls;

pub use http::{Method, StatusCode, header};
pub use url::Url;

pub use self::client::{Client, Follow, Options};
pub use self::error::Error;
pub use self::proxy::ProxySettings;
pub use self::request::{Body, Request};
pub use self::response::{Response, ResponseBody, retry_after};
pub use self::tls::{Identity, Tls, read_pem_file};
