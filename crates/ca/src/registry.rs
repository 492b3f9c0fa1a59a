//! The certificate of the registry that a cluster runs for itself. It signs itself: no root of the cluster vouches for it, so
//! whoever runs the registry can pass for neither a node nor a port of Docker's API. Nodes believe it because the managers tell
//! them to, and only for that registry.

use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use time::OffsetDateTime;
use zeroize::Zeroizing;

use crate::{BACKDATE, CaError};

/// As long as a root's: with its registry, it is made anew.
const VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);

/// A certificate for these names and addresses, and its key, PEM.
pub fn registry_certificate(
    names: Vec<String>,
    now: SystemTime,
) -> Result<(String, Zeroizing<String>), CaError> {
    let malformed = |e| CaError::malformed("certificate of the registry", e);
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
