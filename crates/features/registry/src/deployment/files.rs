//! The files that a registry container receives as secrets.

use swarm_access::error::ApiError;
pub use swarm_api::image::registry_content::STORAGE_PATH;
use swarm_api::{RegistryAuth, id};

/// Name of the configuration file.
pub const CONFIG: &str = "registry.yml";
/// Name of the file that contains the server certificate and key.
pub const CERTIFICATE: &str = "registry.pem";
/// Name of the htpasswd file.
pub const HTPASSWD: &str = "registry.users";
/// Name of the file that contains the CA certificates for the upstream registry of a cache.
pub const UPSTREAM_CA: &str = "registry.upstream";
/// Directory in which the container finds the files.
pub const DIRECTORY: &str = "/run/secrets";
/// Port on which the container listens.
pub const CONTAINER_PORT: u32 = 5000;
/// Time in seconds for which a stopping registry completes the requests in progress.
pub const DRAIN_SECS: u64 = 60;

/// The only account.
const USER: &str = "swarm";
/// The lowest cost that bcrypt allows. The password is random, so slow hashing adds no security,
/// and the registry verifies it on every request.
const BCRYPT_COST: u32 = 4;

/// Returns credentials with a random password for the registry at `host`.
pub fn generate_credentials(host: String) -> RegistryAuth {
    RegistryAuth {
        registry: host,
        username: USER.to_owned(),
        password: id::random_id(),
        ..RegistryAuth::default()
    }
}

/// Returns an htpasswd file that accepts `auth`.
pub fn htpasswd(auth: &RegistryAuth) -> Result<String, ApiError> {
    let hash = bcrypt::hash(&auth.password, BCRYPT_COST)
        .map_err(|error| ApiError::Internal(format!("failed to hash password: {error}")))?;
    Ok(format!("{}:{hash}\n", auth.username))
}

/// Returns the configuration of a registry, which is a cache if it has an `upstream_url`. The URL
/// must need no quoting.
pub fn config(upstream_url: Option<&str>) -> String {
    // All replicas must share this secret because the requests of one upload can reach different
    // replicas.
    let secret = id::random_id();
    let proxy = upstream_url.map(|url| format!("proxy: {{remoteurl: \"{url}\"}}\n"));
    let proxy = proxy.unwrap_or_default();
    format!(
        r#"version: 0.1
log: {{level: error, accesslog: {{disabled: true}}}}
storage: {{filesystem: {{rootdirectory: {STORAGE_PATH}}}, delete: {{enabled: true}}}}
auth: {{htpasswd: {{realm: registry, path: {DIRECTORY}/{HTPASSWD}}}}}
http:
  addr: ":{CONTAINER_PORT}"
  secret: "{secret}"
  draintimeout: {DRAIN_SECS}s
  tls: {{certificate: {DIRECTORY}/{CERTIFICATE}, key: {DIRECTORY}/{CERTIFICATE}}}
{proxy}"#
    )
}
