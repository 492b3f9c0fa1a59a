//! Translates registry TLS failures into actionable error messages.

use std::path::PathBuf;

use rustls::{CertificateError, InvalidMessage};
use swarm_http_client::Error as HttpError;

use crate::excerpt;

/// Context for TLS troubleshooting hints.
#[derive(Debug)]
pub struct TlsHints {
    registry: String,
    certificate_dir: Option<PathBuf>,
    /// Number of certificates configured for the registry, or `None` if there are no certificate
    /// files.
    certificate_count: Option<usize>,
}

impl TlsHints {
    /// Creates hints from the registry's certificate directory, if configured, and the number of
    /// certificates loaded.
    pub fn new(
        registry: &str,
        certificate_dir: Option<PathBuf>,
        certificate_count: Option<usize>,
    ) -> Self {
        Self { registry: registry.to_owned(), certificate_dir, certificate_count }
    }

    /// Returns the cause and suggested fix if the request failed with a TLS error.
    pub fn explain(&self, error: &HttpError) -> Option<String> {
        // The failing host may be the token service, which uses the same trusted certificates.
        let HttpError::Tls { host, cause } = error else { return None };
        let host = excerpt(host);
        let insecure_hint = format!("start swarmd with --insecure-registry {}", self.registry);

        let problem = match cause {
            rustls::Error::InvalidCertificate(error) => describe_certificate_error(error),
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                return Some(format!("{host} does not use TLS; on every node, {insecure_hint}"));
            }
            _ => return None,
        };

        let trust_hint = self.trust_hint();
        Some(format!(
            "the certificate of {host} {problem}; on every node, {trust_hint}{insecure_hint}"
        ))
    }

    /// Returns the advice to install the certificate, ending in "or ". Empty if the node has no
    /// certificate directory.
    fn trust_hint(&self) -> String {
        let Some(dir) = &self.certificate_dir else { return String::new() };
        let note = match self.certificate_count {
            None => String::new(),
            Some(0) => format!("no certificate was found in {}, so ", dir.display()),
            Some(_) => format!("the certificates in {} do not match, so ", dir.display()),
        };

        let file = dir.join("ca.crt");
        format!("{note}add the certificate or its CA certificate to {}, or ", file.display())
    }
}

/// Describes the problem as a phrase that completes "the certificate ...", such as "was revoked".
fn describe_certificate_error(error: &CertificateError) -> String {
    use CertificateError as E;
    let problem = match error {
        E::UnknownIssuer => "is signed by an unknown authority",
        // Typical of certificates from `openssl req -x509`. The TLS library exposes this cause only
        // as text.
        E::Other(reason) if format!("{:?}", reason.0) == "CaUsedAsEndEntity" => "is self-signed",
        E::Expired | E::ExpiredContext { .. } => "has expired, or this node's clock is wrong",
        E::NotValidYet | E::NotValidYetContext { .. } => {
            "is not valid yet, or this node's clock is wrong"
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => "is not valid for this host name",
        E::Revoked => "was revoked",
        other => return format!("is invalid ({other})"),
    };
    problem.to_owned()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::registry::{Registry, RegistryAccess};
    use swarm_reference::ImageRef;

    #[test]
    fn describes_certificate_errors() {
        for (error, problem) in [
            (CertificateError::UnknownIssuer, "is signed by an unknown authority"),
            (CertificateError::Expired, "has expired, or this node's clock is wrong"),
            (CertificateError::NotValidForName, "is not valid for this host name"),
            (CertificateError::BadSignature, "is invalid (BadSignature)"),
        ] {
            assert_eq!(describe_certificate_error(&error), problem);
        }
    }

    #[tokio::test]
    async fn plain_http_registry_error_includes_hint() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let registry = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                assert!(client.read(&mut [0; 4096]).await.unwrap() > 0);
                client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
            }
        });
        let access = RegistryAccess { insecure: Vec::new(), ..RegistryAccess::default() };
        let image = ImageRef::parse(&format!("{registry}/app:1")).unwrap();
        let client = Registry::for_pull(&access, &image, None, None).await.unwrap();
        let error = client.fetch_manifest(None).await.unwrap_err().to_string();
        server.abort();
        assert_eq!(
            error,
            format!(
                "failed to pull {registry}/app:1: {registry} does not use TLS; on every node, \
                 start swarmd with --insecure-registry {registry}"
            )
        );
    }
}
