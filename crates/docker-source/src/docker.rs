//! Client for the Engine API of a Docker daemon.
//!
//! The daemon may be reached through a worker, which is not trusted, so decoded responses are
//! limited in size and time.
//!
//! Requests have no API version, which selects the daemon's newest. No version is common to Docker
//! 24 and 29.0, and with an older one, the daemon silently removes the newer fields from a spec.

mod exec;
mod swarm;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_client::engine::{Body, EngineError, api_path, empty_body, with_json};
use swarm_docker_types::response::ErrorResponse;
use swarm_docker_types::wire::decode::{DecodeError, decode};
use tokio::io::{AsyncRead, AsyncWrite};

/// Time limit for connecting, and for a request whose response is decoded.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for measuring the volumes, for which Docker visits every file.
const DISK_USAGE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum size of a JSON response in bytes. A task takes about 4 kB.
const MAX_JSON_SIZE: usize = 64 << 20;
/// Maximum number of values in a JSON response. A value of two bytes takes far more when decoded.
const MAX_JSON_VALUES: usize = 2 << 20;
/// Maximum size of an error response in bytes.
const MAX_ERROR_SIZE: usize = 16 << 10;

type Result<T> = std::result::Result<T, DockerError>;
type ConnectFn = dyn Fn() -> BoxFuture<'static, io::Result<Box<dyn Connection>>> + Send + Sync;

/// A byte stream to a Docker daemon.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// A failed request to Docker.
#[derive(Debug, thiserror::Error)]
pub enum DockerError {
    #[error("cannot connect to Docker: {0}")]
    Connect(io::Error),
    #[error("lost the connection to Docker")]
    ConnectionLost,
    #[error("Docker did not respond within {} seconds", .0.as_secs())]
    TimedOut(Duration),
    /// Docker responded with a 4xx or 5xx status.
    #[error("error response from Docker: {message}")]
    Rejected { status: StatusCode, message: String },
    #[error("the response of Docker is too large")]
    TooLarge,
    #[error("invalid response from Docker: {0}")]
    InvalidResponse(String),
    #[error(transparent)]
    InvalidRequest(Box<EngineError>),
    /// `None` if Docker reports no exit code.
    #[error("the command in Docker's container {}", match .exit_code {
        Some(code) => format!("exited with code {code}"),
        None => "did not exit".to_owned(),
    })]
    ExecFailed { exit_code: Option<i32> },
    #[error("this Docker daemon is not a Swarm manager: connect to a manager of the Docker Swarm")]
    NotManager,
    #[error("the socket belongs to swarmd, not to Docker: connect to the socket of dockerd")]
    NotDocker,
}

impl DockerError {
    /// Returns whether the requested object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Rejected { status: StatusCode::NOT_FOUND, .. })
    }
}

impl From<EngineError> for DockerError {
    fn from(error: EngineError) -> Self {
        Self::InvalidRequest(Box::new(error))
    }
}

impl From<hyper::http::Error> for DockerError {
    fn from(error: hyper::http::Error) -> Self {
        EngineError::from(error).into()
    }
}

impl From<DecodeError> for DockerError {
    fn from(error: DecodeError) -> Self {
        Self::InvalidResponse(error.to_string())
    }
}

/// The parts of `GET /info` that a migration needs.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DockerInfo {
    /// Hostname.
    pub name: String,
    pub server_version: String,
    pub docker_root_dir: String,
    /// Such as `name=userns`.
    pub security_options: Vec<String>,
    pub swarm: SwarmMembership,
}

/// The part of a Docker daemon in a swarm.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmMembership {
    /// Empty if the daemon is not in a swarm.
    pub node_id: String,
    /// `inactive`, `pending`, `active`, `error` or `locked`.
    pub local_node_state: String,
    /// Whether the node is a manager.
    pub control_available: bool,
}

/// A running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningContainer {
    pub id: String,
    /// Without the leading slash.
    pub name: String,
}

/// Client for one Docker daemon. Each request uses a new connection.
#[derive(Clone)]
pub struct Docker {
    connect: Arc<ConnectFn>,
}

impl Docker {
    /// Creates a client that calls `connect` for each request.
    pub fn new(
        connect: impl Fn() -> BoxFuture<'static, io::Result<Box<dyn Connection>>>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { connect: Arc::new(connect) }
    }

    /// Creates a client for the Unix socket at `path`.
    pub fn unix(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self::new(move || connect_unix(path.clone()).boxed())
    }

    /// Sends a request whose path has no API version. Returns [`DockerError::Rejected`] for 4xx and
    /// 5xx responses. Only connecting has a time limit, because Docker can take minutes to begin
    /// its response to an export or import.
    pub async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>> {
        let connection = within(TIMEOUT, (self.connect)().map(Ok)).await?;
        let connection = TokioIo::new(connection.map_err(DockerError::Connect)?);
        let (mut sender, driver) =
            http1::handshake(connection).await.map_err(|_| DockerError::ConnectionLost)?;

        // The task exits when the response is complete or dropped, and its errors surface there.
        tokio::spawn(driver);
        request.headers_mut().insert(HOST, HeaderValue::from_static("docker"));
        let response =
            sender.send_request(request).await.map_err(|_| DockerError::ConnectionLost)?;

        let status = response.status();
        if !status.is_client_error() && !status.is_server_error() {
            return Ok(response);
        }

        let body = within(TIMEOUT, read_body(response, MAX_ERROR_SIZE)).await.unwrap_or_default();
        let message = match serde_json::from_slice(&body) {
            Ok(ErrorResponse { message, .. }) => message,
            Err(_) => status.to_string(),
        };
        Err(DockerError::Rejected { status, message: message.replace(char::is_control, " ") })
    }

    /// Sends a GET request, and decodes the response. As in Go, keys are case-insensitive, and
    /// `null` is equivalent to an absent field.
    pub async fn get<T: DeserializeOwned>(&self, path: impl AsRef<str>) -> Result<T> {
        self.call(Request::get(path.as_ref()).body(empty_body())?, TIMEOUT).await
    }

    /// Sends a POST request, and decodes the response. Use [`serde::de::IgnoredAny`] to discard it.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: impl AsRef<str>,
        body: &impl Serialize,
    ) -> Result<T> {
        self.call(with_json(Request::post(path.as_ref()), body)?, TIMEOUT).await
    }

    /// Sends a DELETE request.
    pub async fn delete(&self, path: impl AsRef<str>) -> Result<()> {
        let request = Request::delete(path.as_ref()).body(empty_body())?;
        self.call::<Value>(request, TIMEOUT).await.map(drop)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        request: Request<Body>,
        timeout: Duration,
    ) -> Result<T> {
        let exchange = async { read_body(self.send(request).await?, MAX_JSON_SIZE).await };
        decode_json(&within(timeout, exchange).await?)
    }

    /// Returns the daemon's properties. Fails with [`DockerError::NotDocker`] if it is `swarmd`,
    /// which can serve Docker's socket too.
    pub async fn info(&self) -> Result<DockerInfo> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Version {
            platform: swarm_docker_types::system::PlatformName,
        }

        let version: Version = self.get("/version").await?;
        if version.platform.name == "swarmd" {
            return Err(DockerError::NotDocker);
        }
        self.get("/info").await
    }

    /// Lists the host's running, paused and restarting containers that match `filters`, such as
    /// `("volume", "data")`.
    pub async fn running_containers(
        &self,
        filters: &[(&str, &str)],
    ) -> Result<Vec<RunningContainer>> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Summary {
            id: String,
            #[serde(default)]
            names: Vec<String>,
        }

        let summaries: Vec<Summary> = self.get(list_path(&["containers", "json"], filters)).await?;
        let containers = summaries.into_iter().map(|Summary { id, names }| {
            let name = names.first().unwrap_or(&id).trim_start_matches('/').to_owned();
            RunningContainer { id, name }
        });
        Ok(containers.collect())
    }

    /// Returns the sizes of the host's volumes in bytes, by name. Omits those that Docker cannot
    /// measure.
    pub async fn volume_sizes(&self) -> Result<BTreeMap<String, u64>> {
        let request = Request::get("/system/df?type=volume&verbose=1").body(empty_body())?;
        let usage: Value = self.call(request, DISK_USAGE_TIMEOUT).await?;

        // API 1.52 has moved the list.
        let volumes = usage["VolumeUsage"]["Items"].as_array().or(usage["Volumes"].as_array());
        let mut sizes = BTreeMap::new();
        for volume in volumes.into_iter().flatten() {
            if let Some(name) = volume["Name"].as_str()
                && let Some(size) = volume["UsageData"]["Size"].as_u64()
            {
                sizes.insert(name.to_owned(), size);
            }
        }
        Ok(sizes)
    }
}

async fn connect_unix(path: PathBuf) -> io::Result<Box<dyn Connection>> {
    match swarm_platform::socket::connect(&path).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

/// Builds the path of a list request with Docker's `filters` parameter.
pub(crate) fn list_path(segments: &[&str], filters: &[(&str, &str)]) -> String {
    let mut json = serde_json::json!({});
    for (name, value) in filters {
        json[name][value] = true.into();
    }
    api_path(segments, &[("filters", &json.to_string())])
}

async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(timeout, work).await.map_err(|_| DockerError::TimedOut(timeout))?
}

async fn read_body(response: Response<Incoming>, limit: usize) -> Result<Bytes> {
    match Limited::new(response.into_body(), limit).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(DockerError::TooLarge),
        Err(_) => Err(DockerError::ConnectionLost),
    }
}

/// Decodes a response body. An empty body is decoded as `null`.
fn decode_json<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    if body.iter().filter(|byte| matches!(byte, b',' | b'{' | b'[')).count() > MAX_JSON_VALUES {
        return Err(DockerError::TooLarge);
    }

    let json = serde_json::from_slice(if body.is_empty() { b"null" } else { body })
        .map_err(|error| DockerError::InvalidResponse(error.to_string()))?;
    Ok(decode(json)?)
}
