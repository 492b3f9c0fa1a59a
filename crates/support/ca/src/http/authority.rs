//! The cluster's CA for routes. Users choose the hosts, so it shares neither its key nor its name
//! with the root CA: no node, manager or API client trusts its certificates.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
};
use swarm_api::{CertificateIssuer, IssuedCertificate};
use time::OffsetDateTime;
use x509_parser::pem::parse_x509_pem;
use zeroize::Zeroizing;

use super::chain::parse_certificate;
use crate::root::{copy_name, undated_start};
use crate::{BACKDATE, CaError};

const CA_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
const LEAF_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);
/// Name in the certificate for the routes without a host.
const DEFAULT_HOST: &str = "localhost";

/// Certificate and key of the CA, as PEM.
pub struct HttpAuthority {
    /// The certificate that clients must trust.
    pub certificate_pem: String,
    /// The signing key.
    pub key_pem: Zeroizing<String>,
}

impl HttpAuthority {
    /// Generates the CA of a cluster.
    pub fn generate(cluster_id: &str, now: SystemTime) -> Result<Self, CaError> {
        Self::generate_named(format!("swarm-http-ca {cluster_id}"), now)
    }

    /// Generates a CA with the specified common name.
    pub(crate) fn generate_named(name: String, now: SystemTime) -> Result<Self, CaError> {
        let malformed = |e| CaError::malformed("HTTP CA", e);
        let key = Zeroizing::new(crate::key::generate().map_err(malformed)?);

        let mut params = authority_params();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = undated_start(now);
        params.not_after = OffsetDateTime::from(now) + CA_VALIDITY;

        let certificate_pem = params.self_signed(&*key).map_err(malformed)?.pem();
        Ok(Self { certificate_pem, key_pem: Zeroizing::new(key.serialize_pem()) })
    }

    /// Returns a certificate with the name and key of this CA that is valid only for `names`: IP
    /// addresses, and domains with their subdomains.
    pub fn constrained_certificate(&self, names: &[String]) -> Result<String, CaError> {
        let malformed = |e| CaError::malformed("HTTP CA", e);
        let (_, pem) = parse_x509_pem(self.certificate_pem.as_bytes())
            .map_err(|e| CaError::malformed("HTTP CA", e))?;
        let original = pem.parse_x509().map_err(|e| CaError::malformed("HTTP CA", e))?;

        let mut params = authority_params();
        params.distinguished_name = copy_name(original.subject())?;
        params.not_before = original.validity().not_before.to_datetime();
        params.not_after = original.validity().not_after.to_datetime();
        params.name_constraints = Some(name_constraints(names));
        // Firefox rejects two certificates with the same issuer and serial number.
        let mut serial = [0; 16];
        aws_lc_rs::rand::fill(&mut serial).map_err(|e| CaError::malformed("HTTP CA", e))?;
        params.serial_number = Some(serial.to_vec().into());

        let key = Zeroizing::new(KeyPair::from_pem(&self.key_pem).map_err(malformed)?);
        Ok(params.self_signed(&*key).map_err(malformed)?.pem())
    }

    /// Issues a server certificate with a new key for a route host.
    pub fn issue(&self, host: &str, now: SystemTime) -> Result<IssuedCertificate, CaError> {
        self.issue_extended(host, now, Duration::ZERO)
    }

    /// Like [`Self::issue`], but adds `extension` to the lifetime.
    pub fn issue_extended(
        &self,
        host: &str,
        now: SystemTime,
        extension: Duration,
    ) -> Result<IssuedCertificate, CaError> {
        let host = if host.is_empty() { DEFAULT_HOST } else { host };
        self.issue_named("swarm-route", vec![host.to_owned()], now, LEAF_VALIDITY + extension)
    }

    /// Issues a server certificate with a new key for DNS names and IP addresses.
    pub(crate) fn issue_named(
        &self,
        common_name: &str,
        names: Vec<String>,
        now: SystemTime,
        validity: Duration,
    ) -> Result<IssuedCertificate, CaError> {
        let malformed = |e| CaError::malformed("server certificate", e);
        let ca_key = Zeroizing::new(KeyPair::from_pem(&self.key_pem).map_err(malformed)?);
        let issuer =
            Issuer::from_ca_cert_pem(&self.certificate_pem, &*ca_key).map_err(malformed)?;

        let mut params = CertificateParams::new(names).map_err(malformed)?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.not_before = OffsetDateTime::from(now) - BACKDATE;
        params.not_after = OffsetDateTime::from(now) + validity;

        let key = Zeroizing::new(crate::key::generate().map_err(malformed)?);
        let chain = params.signed_by(&*key, &issuer).map_err(malformed)?.pem();
        let key_pem = Zeroizing::new(key.serialize_pem());

        let parsed = parse_certificate(chain.as_bytes(), key_pem.as_bytes())?;
        Ok(IssuedCertificate { issuer: CertificateIssuer::Cluster.into(), ..parsed })
    }
}

fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Permits only `names`. A type of name without any entry would be unrestricted (RFC 5280, section
/// 4.2.1.10), so each type gets one that no server has.
fn name_constraints(names: &[String]) -> NameConstraints {
    let mut permitted_subtrees = Vec::new();
    for name in names.iter().map(String::as_str).chain(["invalid", "0.0.0.0", "::"]) {
        let subtree = match name.parse::<IpAddr>() {
            Ok(address) => {
                let bits = if address.is_ipv4() { 32 } else { 128 };
                GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(address, bits))
            }
            Err(_) => GeneralSubtree::DnsName(name.to_owned()),
        };
        if !permitted_subtrees.contains(&subtree) {
            permitted_subtrees.push(subtree);
        }
    }
    NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() }
}
