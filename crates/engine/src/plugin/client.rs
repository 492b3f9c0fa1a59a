//! Client for one plugin: the handshake, and requests with timeouts and size limits.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swarm_http_client::header::{ACCEPT, CONTENT_TYPE};
use swarm_http_client::{Client, Error as HttpError, StatusCode};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::PluginError;
use super::error::sanitize;
use super::transport::Address;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// Maximum response size in bytes, which is enough to list tens of thousands of volumes.
const MAX_RESPONSE_SIZE: u64 = 4 << 20;
/// Maximum number of threads that may be blocked on the filesystems of one plugin.
const MAX_BLOCKED_THREADS: usize = 16;

const ACTIVATE: Method = Method { name: "Plugin.Activate", timeout: Duration::from_secs(10) };
/// The handshake, with a timeout that fits into a run of `doctor`.
const PROBE: Method = Method { timeout: Duration::from_secs(2), ..ACTIVATE };

/// A method of the plugin protocol.
#[derive(Debug, Clone, Copy)]
pub(super) struct Method {
    pub name: &'static str,
    pub timeout: Duration,
}

/// Body of a request or response without fields.
#[derive(Serialize, Deserialize)]
pub(super) struct Empty {}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    implements: Option<Vec<String>>,
}

/// The error field that any response can have.
#[derive(Deserialize)]
struct Failure {
    #[serde(rename = "Err", alias = "err")]
    message: Option<String>,
}

/// A plugin and what is known about its state.
#[derive(Debug)]
pub(crate) struct Plugin {
    name: String,
    address: Address,
    pub(super) mount_prefix: Option<(PathBuf, PathBuf)>,
    client: OnceCell<Client>,
    /// Result of the last handshake.
    is_volume_driver: Mutex<Option<bool>>,
    /// Whether the last request timed out.
    is_unresponsive: AtomicBool,
    threads: Arc<Semaphore>,
}

impl Plugin {
    pub(super) fn new(
        name: &str,
        address: Address,
        mount_prefix: Option<(PathBuf, PathBuf)>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            address,
            mount_prefix,
            client: OnceCell::new(),
            is_volume_driver: Mutex::default(),
            is_unresponsive: AtomicBool::new(false),
            threads: Arc::new(Semaphore::new(MAX_BLOCKED_THREADS)),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn address(&self) -> &Address {
        &self.address
    }

    /// Returns whether the plugin is a volume plugin or has not completed a handshake.
    pub(super) fn may_be_volume_driver(&self) -> bool {
        *self.is_volume_driver.lock() != Some(false)
    }

    /// Returns whether the last request timed out.
    pub fn is_unresponsive(&self) -> bool {
        self.is_unresponsive.load(Ordering::Relaxed)
    }

    /// Waits for permission to start a thread that accesses one of the plugin's filesystems.
    pub async fn acquire_thread(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        self.threads.clone().acquire_owned().await.ok()
    }

    /// Performs the handshake unless it has already succeeded.
    pub(super) async fn activate(&self) -> Result<(), PluginError> {
        if *self.is_volume_driver.lock() == Some(true) {
            return Ok(());
        }
        self.handshake().await
    }

    /// Performs the handshake. Fails if the plugin is not a volume plugin.
    pub(super) async fn handshake(&self) -> Result<(), PluginError> {
        self.check_manifest(self.call(ACTIVATE, &Empty {}).await?)
    }

    /// Checks that the plugin responds.
    pub(super) async fn probe(&self) -> Result<(), PluginError> {
        self.check_manifest(self.call(PROBE, &Empty {}).await?)
    }

    fn check_manifest(&self, manifest: Manifest) -> Result<(), PluginError> {
        let is_driver = manifest.implements.iter().flatten().any(|kind| kind == "VolumeDriver");
        *self.is_volume_driver.lock() = Some(is_driver);
        if is_driver { Ok(()) } else { Err(PluginError::NotVolumeDriver(self.name.clone())) }
    }

    /// Sends a request and decodes the response.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        request: &(impl Serialize + Sync),
    ) -> Result<T, PluginError> {
        let body = serde_json::to_vec(request).map_err(|e| self.connect_error(&e.to_string()))?;
        let response = timeout(method.timeout, self.exchange(method, body)).await;
        self.is_unresponsive.store(response.is_err(), Ordering::Relaxed);
        let (status, body) = response.map_err(|_| self.timeout_error(method))??;

        // A plugin can report an error with any status.
        if let Ok(Failure { message: Some(message) }) = serde_json::from_slice(&body)
            && !message.is_empty()
        {
            return Err(self.rejection(method, &message));
        }
        if !status.is_success() {
            return Err(
                self.rejection(method, &format!("{status}: {}", String::from_utf8_lossy(&body)))
            );
        }

        let body: &[u8] = if body.trim_ascii().is_empty() { b"{}" } else { &body };
        serde_json::from_slice(body)
            .map_err(|error| self.invalid_response(method, &error.to_string()))
    }

    async fn exchange(
        &self,
        method: Method,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Bytes), PluginError> {
        let transport_error = |error: HttpError| match error {
            HttpError::TooLarge { limit } => {
                self.invalid_response(method, &format!("larger than {} MiB", limit >> 20))
            }
            error if error.is_connect() => self.connect_error(&error.to_string()),
            error => self.invalid_response(method, &error.to_string()),
        };

        let request = self.client().await?.post(self.address.method_url(method.name));
        let request = request.header(ACCEPT, MEDIA_TYPE).header(CONTENT_TYPE, MEDIA_TYPE);
        let response = request.body(body).send().await.map_err(transport_error)?;

        let status = response.status();
        let body = response.bytes(MAX_RESPONSE_SIZE).await.map_err(transport_error)?;
        Ok((status, body))
    }

    async fn client(&self) -> Result<&Client, PluginError> {
        self.client.get_or_try_init(|| self.build_client()).await
    }

    async fn build_client(&self) -> Result<Client, PluginError> {
        let address = self.address.clone();
        let reason = match spawn_blocking(move || address.build_client()).await {
            Ok(Ok(client)) => return Ok(client),
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        Err(PluginError::InvalidSpec { plugin: self.name.clone(), reason })
    }

    fn rejection(&self, method: Method, message: &str) -> PluginError {
        PluginError::Rejected {
            plugin: self.name.clone(),
            method: method.name,
            message: sanitize(message),
        }
    }

    fn connect_error(&self, reason: &str) -> PluginError {
        PluginError::Connect { plugin: self.name.clone(), reason: sanitize(reason) }
    }

    /// Runs requests under a shorter timeout than their methods have.
    pub(super) async fn limit<T>(
        &self,
        method: Method,
        requests: impl Future<Output = Result<T, PluginError>>,
    ) -> Result<T, PluginError> {
        timeout(method.timeout, requests).await.unwrap_or_else(|_| {
            self.is_unresponsive.store(true, Ordering::Relaxed);
            Err(self.timeout_error(method))
        })
    }

    fn timeout_error(&self, Method { name, timeout }: Method) -> PluginError {
        PluginError::Timeout { plugin: self.name.clone(), method: name, timeout }
    }

    pub(super) fn invalid_response(&self, method: Method, reason: &str) -> PluginError {
        PluginError::InvalidResponse {
            plugin: self.name.clone(),
            method: method.name,
            reason: sanitize(reason),
        }
    }
}
