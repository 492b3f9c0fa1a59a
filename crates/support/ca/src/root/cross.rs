//! Cross-signing for root CA rotation. The old root CA signs the name and key of the new one, so nodes that trust only
//! the old root CA accept certificates issued by the new one.

use std::time::SystemTime;

use rcgen::string::{BmpString, TeletexString, UniversalString};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, KeyUsagePurpose,
    SubjectPublicKeyInfo,
};
use time::OffsetDateTime;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

use super::{BACKDATE, Root};
use crate::CaError;

const ERROR_CONTEXT: &str = "root certificate";

impl Root {
    /// Returns a PEM certificate with the name and key of `new`, signed by this CA. It expires with the earlier of the
    /// two root certificates.
    pub fn cross_sign(&self, new: &Root, now: SystemTime) -> Result<String, CaError> {
        let (old, new) = (parse_certificate(self)?, parse_certificate(new)?);
        let mut params = CertificateParams::default();
        params.distinguished_name = copy_name(new.subject())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let end = [&old, &new].map(|c| c.validity().not_after.timestamp()).into_iter().min();
        params.not_before = OffsetDateTime::from(now) - BACKDATE;
        params.not_after = OffsetDateTime::from_unix_timestamp(end.unwrap_or_default())
            .map_err(|e| CaError::malformed(ERROR_CONTEXT, e))?;
        let key = SubjectPublicKeyInfo::from_der(new.public_key().raw)
            .map_err(|e| CaError::malformed(ERROR_CONTEXT, e))?;
        self.sign("cross-signed root", |issuer| params.signed_by(&key, issuer))
    }
}

pub(super) fn parse_certificate(root: &Root) -> Result<X509Certificate<'_>, CaError> {
    let parsed = X509Certificate::from_der(&root.certificate);
    parsed.map(|(_, certificate)| certificate).map_err(|e| CaError::malformed(ERROR_CONTEXT, e))
}

/// Copies a distinguished name exactly, because chain building compares the encoded names.
fn copy_name(subject: &X509Name<'_>) -> Result<DistinguishedName, CaError> {
    let mut name = DistinguishedName::new();
    for attribute in subject.iter_attributes() {
        let oid = attribute.attr_type().iter();
        let oid: Vec<u64> = oid.map(Iterator::collect).unwrap_or_default();
        name.push(DnType::from_oid(&oid), copy_value(attribute)?);
    }
    Ok(name)
}

fn copy_value(attribute: &AttributeTypeAndValue<'_>) -> Result<DnValue, CaError> {
    let data = attribute.attr_value().data;
    let unsupported = |reason: &dyn std::fmt::Display| {
        CaError::malformed(ERROR_CONTEXT, format!("failed to copy the subject name: {reason}"))
    };
    let text = || std::str::from_utf8(data).map_err(|e| unsupported(&e));
    Ok(match attribute.attr_value().header.tag() {
        Tag::Utf8String => DnValue::Utf8String(text()?.to_owned()),
        Tag::PrintableString => {
            DnValue::PrintableString(text()?.try_into().map_err(|e| unsupported(&e))?)
        }
        Tag::Ia5String => DnValue::Ia5String(text()?.try_into().map_err(|e| unsupported(&e))?),
        Tag::T61String => {
            DnValue::TeletexString(TeletexString::try_from(text()?).map_err(|e| unsupported(&e))?)
        }
        Tag::BmpString => {
            DnValue::BmpString(BmpString::from_utf16be(data.to_vec()).map_err(|e| unsupported(&e))?)
        }
        Tag::UniversalString => DnValue::UniversalString(
            UniversalString::from_utf32be(data.to_vec()).map_err(|e| unsupported(&e))?,
        ),
        tag => return Err(unsupported(&format!("string type {tag}"))),
    })
}
