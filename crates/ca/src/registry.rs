//! Self-signed certificate for the cluster registry. It is not signed by the root CA, so the registry cannot impersonate
//! a node or a Docker API listener. Managers distribute it to the nodes, which trust it only for the registry.

use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use time::OffsetDateTime;
use zeroize::Zeroizing;

use crate::{BACKDATE, CaError};

/// Validity period, equal to that of a root CA. The certificate is regenerated only when the registry is recreated.
const VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);

/// Generates a certificate for the specified DNS names and IP addresses. Returns the certificate and key as PEM.
pub fn registry_certificate(
    names: Vec<String>,
    now: SystemTime,
) -> Result<(String, Zeroizing<String>), CaError> {
    let malformed = |e| CaError::malformed("registry certificate", e);
    let key = Zeroizing::new(KeyPair::generate().map_err(malformed)?);
    let mut params = CertificateParams::new(names).map_err(malformed)?;
    params.distinguished_name.push(DnType::CommonName, "registry");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.not_before = OffsetDateTime::from(now) - BACKDATE;
    params.not_after = OffsetDateTime::from(now) + VALIDITY;
    let certificate = params.self_signed(&*key).map_err(malformed)?;
    Ok((certificate.pem(), Zeroizing::new(key.serialize_pem())))
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject;

    use super::*;
    use crate::identify_caller;
    use crate::trust::TrustStore;

    #[test]
    fn registry_certificate_is_not_valid_node_identity() {
        let now = SystemTime::now();
        let (pem, _) = registry_certificate(vec!["m1".into(), "10.0.0.1".into()], now).unwrap();
        let chain = [CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
        let root = crate::Root::generate("c1", now).unwrap();
        let trust = TrustStore::from_pem(root.certificate_pem()).unwrap();
        assert!(trust.verify_ignoring_time(&chain).is_err());
        assert!(identify_caller(Some(&chain), "c1").is_err());
    }
}
