//! Registry authentication.

use serde::Serialize;
use swarm_api::RegistryAuth;

/// Credentials in the `X-Registry-Auth` and `X-Registry-Config` headers.
#[derive(Default, Serialize)]
pub struct AuthConfig {
    username: String,
    password: String,
    #[serde(rename = "identitytoken")]
    identity_token: String,
}

impl From<RegistryAuth> for AuthConfig {
    fn from(RegistryAuth { username, password, identity_token, .. }: RegistryAuth) -> Self {
        Self { username, password, identity_token }
    }
}

/// Response of `POST /auth`.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuthResponse {
    pub status: String,
    pub identity_token: String,
}
