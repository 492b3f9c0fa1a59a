//! Addresses of plugins and the HTTP clients that connect to them.

use std::path::PathBuf;

use serde::Deserialize;
use swarm_http_client::{Client, Error, Identity, Options, ProxySettings, Tls, Url, read_pem_file};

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
    pub fn build_client(&self) -> Result<Client, Error> {
        let mut options = Options {
            proxies: ProxySettings::default(),
            // With a new connection, a failure to connect shows that the plugin received nothing.
            keep_alive: false,
            // Each method has a separate timeout.
            connect_timeout: None,
            read_timeout: None,
            ..Options::default()
        };

        match self {
            Self::Tcp { url, tls } if url.scheme() == "https" => options.tls = tls.load()?,
            Self::Tcp { .. } => {}
            Self::Unix(path) => options.unix_socket = Some(path.clone()),
        }
        Client::new(&self.method_url(""), options)
    }
}

impl TlsConfig {
    pub fn has_certificates(&self) -> bool {
        !self.ca_file.is_empty() || !self.cert_file.is_empty()
    }

    fn load(&self) -> Result<Tls, Error> {
        let mut tls = Tls { skip_verify: self.insecure_skip_verify, ..Tls::default() };

        if !self.ca_file.is_empty() {
            tls.trusted.push(read_pem_file(self.ca_file.as_ref())?);
            tls.exclude_system_roots = true;
        }
        if !self.cert_file.is_empty() || !self.key_file.is_empty() {
            let certificate = read_pem_file(self.cert_file.as_ref())?;
            let key = read_pem_file(self.key_file.as_ref())?;
            tls.identity = Some(Identity { certificate, key });
        }
        Ok(tls)
    }
}
