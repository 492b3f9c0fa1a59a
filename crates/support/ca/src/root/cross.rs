//! Cross-signing for root CA rotation. The old root CA signs the name and key of the new one, so
//! nodes that trust only the old root CA accept certificates issued by the new one.

use std::time::SystemTime;

use rcgen::string::{BmpString, TeletexString, UniversalString};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, KeyUsagePurpose,
    SubjectPublicKeyInfo,
};
use time::OffsetDateTime;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

use super::{Root, undated_start};
use crate::CaError;

const ERROR_CONTEXT: &str = "root certificate";

impl Root {
    /// Returns a PEM certificate with the name and key of `new`, signed by this CA. It expires with
    /// the earlier of the two root certificates.
    pub fn cross_sign(&self, new: &Root, now: SystemTime) -> Result<String, CaError> {
        let old = parse_certificate(self)?;
        let new = parse_certificate(new)?;
        let not_after =
            old.validity().not_after.timestamp().min(new.validity().not_after.timestamp());

        let mut params = CertificateParams::default();
        params.distinguished_name = copy_name(new.subject())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = undated_start(now);
        params.not_after = OffsetDateTime::from_unix_timestamp(not_after)
            .map_err(|e| CaError::malformed(ERROR_CONTEXT, e))?;

        let key = SubjectPublicKeyInfo::from_der(new.public_key().raw)
            .map_err(|e| CaError::malformed(ERROR_CONTEXT, e))?;
        self.sign("cross-signed root", |issuer| params.signed_by(&key, issuer))
    }
}

pub(super) fn parse_certificate(root: &Root) -> Result<X509Certificate<'_>, CaError> {
    let (_, certificate) = X509Certificate::from_der(&root.certificate)
        .map_err(|e| CaError::malformed(ERROR_CONTEXT, e))?;
    Ok(certificate)
}

/// Copies a distinguished name exactly, because chain building compares the encoded names.
pub(crate) fn copy_name(subject: &X509Name<'_>) -> Result<DistinguishedName, CaError> {
    let mut name = DistinguishedName::new();
    for attribute in subject.iter_attributes() {
        let oid: Vec<u64> = attribute.attr_type().iter().map(Iterator::collect).unwrap_or_default();
        name.push(DnType::from_oid(&oid), copy_value(attribute)?);
    }
    Ok(name)
}

fn copy_value(attribute: &AttributeTypeAndValue<'_>) -> Result<DnValue, CaError> {
    let data = attribute.attr_value().data;
    let text = std::str::from_utf8(data).map_err(copy_error);

    let value = match attribute.attr_value().header.tag() {
        Tag::Utf8String => Ok(DnValue::Utf8String(text?.to_owned())),
        Tag::PrintableString => text?.try_into().map(DnValue::PrintableString),
        Tag::Ia5String => text?.try_into().map(DnValue::Ia5String),
        Tag::T61String => TeletexString::try_from(text?).map(DnValue::TeletexString),
        Tag::BmpString => BmpString::from_utf16be(data.to_vec()).map(DnValue::BmpString),
        Tag::UniversalString => {
            UniversalString::from_utf32be(data.to_vec()).map(DnValue::UniversalString)
        }
        tag => return Err(copy_error(format!("string type {tag}"))),
    };
    value.map_err(copy_error)
}

fn copy_error(reason: impl std::fmt::Display) -> CaError {
    CaError::malformed(ERROR_CONTEXT, format!("failed to copy the subject name: {reason}"))
}
