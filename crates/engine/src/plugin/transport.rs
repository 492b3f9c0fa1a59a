//! Addresses of plugins and the HTTP clients that connect to them.

use std::fs;
use std::path::PathBuf;

use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, Identity, Url};
use serde::Deserialize;

/// Location of a plugin's server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    Unix(PathBuf),
    /// `tls` applies only to an `https` URL.
    Tcp {
        url: Url,
        tls: TlsConfig,
    },
}

/// `TLSConfig` of a JSON spec file. An empty path is unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct TlsConfig {
    insecure_skip_verify: bool,
    /// Defaults to the system's root certificates.
    #[serde(rename = "CAFile")]
    ca_file: String,
    cert_file: String,
    key_file: String,
}

impl Address {
    /// Returns the URL of a method such as `Plugin.Activate`.
    pub fn method_url(&self, method: &str) -> String {
        match self {
            Self::Unix(_) => format!("http://plugin/{method}"),
            Self::Tcp { url, .. } => format!("{}/{method}", url.as_str().trim_end_matches('/')),
        }
    }

    /// Builds the HTTP client. Performs blocking I/O.
    pub fn build_client(&self) -> Result<Client, String> {
        // Each request uses a new connection, so that a failure to connect shows that the plugin never received it.
        let builder =
            Client::builder().no_proxy().redirect(Policy::none()).pool_max_idle_per_host(0);
        let builder = match self {
            Self::Tcp { url, tls } if url.scheme() == "https" => tls.apply(builder)?,
            // An empty list avoids loading the system's root certificates.
            Self::Tcp { .. } => builder.tls_certs_only([]),
            Self::Unix(path) => builder.tls_certs_only([]).unix_socket(path.clone()),
        };
        builder.build().map_err(|error| root_cause(&error))
    }
}

impl TlsConfig {
    pub fn has_certificates(&self) -> bool {
        !self.ca_file.is_empty() || !self.cert_file.is_empty()
    }

    fn apply(&self, mut builder: ClientBuilder) -> Result<ClientBuilder, String> {
        let read = |path: &str| fs::read(path).map_err(|e| format!("failed to read {path:?}: {e}"));
        let invalid = |path: &str, e: reqwest::Error| format!("invalid {path}: {}", root_cause(&e));
        if !self.ca_file.is_empty() {
            let roots = Certificate::from_pem_bundle(&read(&self.ca_file)?);
            builder = builder.tls_certs_only(roots.map_err(|e| invalid(&self.ca_file, e))?);
        }
        if !self.cert_file.is_empty() || !self.key_file.is_empty() {
            let pem = [read(&self.cert_file)?, read(&self.key_file)?].join(&b'\n');
            let identity = Identity::from_pem(&pem).map_err(|e| invalid(&self.cert_file, e))?;
            builder = builder.identity(identity);
        }
        Ok(builder.tls_danger_accept_invalid_certs(self.insecure_skip_verify))
    }
}

/// Returns the message of the innermost error. The outer errors only repeat the URL.
pub(super) fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
