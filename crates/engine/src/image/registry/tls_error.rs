//! Explains to users why TLS with a registry failed: what is wrong with its certificate, and what helps.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use reqwest::Url;
use rustls::{CertificateError, InvalidMessage};

use crate::excerpt::excerpt;

/// A registry and the folder with the certificates that this host trusts for it, for the remedies.
#[derive(Debug)]
pub struct TlsHints {
    registry: String,
    certificate_dir: Option<PathBuf>,
    /// How many there are in files of that folder and its like; `None` without a file.
    certificate_count: Option<usize>,
}

impl TlsHints {
    /// `certificates` is the folder, if the host has a place for them, and `given` how many its files have, if it has any.
    pub fn new(
        registry: &str,
        certificate_dir: Option<PathBuf>,
        certificate_count: Option<usize>,
    ) -> Self {
        Self { registry: registry.to_owned(), certificate_dir, certificate_count }
    }

    /// What is wrong and what helps, if the request failed because of TLS.
    pub fn explain(&self, error: &reqwest::Error) -> Option<String> {
        // The token service may be another host. Connections to it trust the same certificates.
        let host = excerpt(error.url().map_or(self.registry.as_str(), Url::authority));
        let insecure = format!("start swarmd with --insecure-registry {}", self.registry);
        let problem = match tls_error(error)? {
            rustls::Error::InvalidCertificate(error) => describe_certificate_error(error),
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                return Some(format!("{host} answers without TLS: on every node, {insecure}"));
            }
            _ => return None,
        };
        let trust = self.certificate_dir.as_ref().map(|dir| {
            let (file, dir) = (dir.join("ca.crt"), dir.display());
            let note = match self.certificate_count {
                None => String::new(),
                Some(0) => format!("the files in {dir} hold no certificate: "),
                Some(_) => format!("those in {dir} are others: "),
            };
            format!("{note}put it, or that of its authority, into {}, or ", file.display())
        });
        let trust = trust.unwrap_or_default();
        Some(format!("the certificate of {host} {problem}: on every node, {trust}{insecure}"))
    }
}

fn tls_error<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e rustls::Error> {
    if let Some(cause) = error.downcast_ref() {
        return Some(cause);
    }
    // The source of an I/O error is not the error that it wraps, but the source of that.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => tls_error(wrapped),
        None => tls_error(error.source()?),
    }
}

/// Completes the sentence "the certificate …".
fn describe_certificate_error(error: &CertificateError) -> String {
    use CertificateError as E;
    let problem = match error {
        E::UnknownIssuer => "is signed by an unknown authority",
        // `openssl req -x509` makes such certificates. The library reports this reason only as text.
        E::Other(reason) if format!("{:?}", reason.0) == "CaUsedAsEndEntity" => "is self-signed",
        E::Expired | E::ExpiredContext { .. } => "has expired, or this node's clock is wrong",
        E::NotValidYet | E::NotValidYetContext { .. } => {
            "is not valid yet, or this node's clock is wrong"
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => "is for another name",
        E::Revoked => "was revoked",
        other => return format!("is invalid ({other})"),
    };
    problem.to_owned()
}

#[cfg(test)]
mod tests {
    use rustls::Error::InvalidCertificate;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::image::reference::Reference;
    use crate::image::registry::{Registry, RegistryAccess};

    #[test]
    fn describes_nested_certificate_errors() {
        for (error, problem) in [
            (CertificateError::UnknownIssuer, "is signed by an unknown authority"),
            (CertificateError::Expired, "has expired, or this node's clock is wrong"),
            (CertificateError::NotValidForName, "is for another name"),
            (CertificateError::BadSignature, "is invalid (BadSignature)"),
        ] {
            let error = InvalidCertificate(error);
            // As the HTTP client wraps it.
            let wrapped = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, error));
            let Some(InvalidCertificate(cause)) = tls_error(&wrapped) else {
                panic!("{wrapped:?}");
            };
            assert_eq!(describe_certificate_error(cause), problem);
        }
        assert!(tls_error(&io::Error::other("no TLS")).is_none());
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
        let image = Reference::parse(&format!("{registry}/app:1")).unwrap();
        let client = Registry::for_pull(&access, &image, None, None).await.unwrap();
        let error = client.manifest(None).await.unwrap_err().to_string();
        server.abort();
        assert_eq!(
            error,
            format!(
                "cannot pull {registry}/app:1: {registry} answers without TLS: on every node, \
                 start swarmd with --insecure-registry {registry}"
            )
        );
    }
}
