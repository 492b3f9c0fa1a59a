//! Certificate digests, which identify root CAs in join tokens and node reports: SHA-256 encoded as
//! 50 base 36 digits.

use aws_lc_rs::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::CaError;

/// Length of a digest: 256 bits in base 36.
pub(crate) const DIGEST_LEN: usize = 50;

/// Returns the digest of a certificate.
pub(crate) fn der_digest(certificate: &CertificateDer<'_>) -> String {
    bytes_digest(certificate)
}

/// Returns the digest of arbitrary data.
pub(crate) fn bytes_digest(data: &[u8]) -> String {
    base36(digest(&SHA256, data).as_ref())
}

/// Returns the digest of the first certificate in `pem`.
pub fn pem_digest(pem: &str) -> Result<String, CaError> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|e| CaError::malformed("certificate", e))?;
    Ok(der_digest(&der))
}

/// Encodes 32 bytes as a base 36 number, zero-padded to 50 characters.
fn base36(bytes: &[u8]) -> String {
    let mut number = bytes.to_vec();
    let mut digits = vec![b'0'; DIGEST_LEN];
    for digit in digits.iter_mut().rev() {
        // Long division of the number by 36; the remainder is the next digit.
        let mut remainder = 0u32;
        for byte in &mut number {
            let value = remainder * 256 + u32::from(*byte);
            // The quotient fits in a byte because `remainder` is less than 36.
            *byte = (value / 36) as u8;
            remainder = value % 36;
        }
        *digit = b"0123456789abcdefghijklmnopqrstuvwxyz"[remainder as usize];
    }
    String::from_utf8_lossy(&digits).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_digest_in_base36() {
        assert_eq!(base36(&[0; 32]), "0".repeat(50));
        let mut bytes = [0; 32];
        bytes[31] = 37;
        assert!(base36(&bytes).ends_with("0011"));
    }
}
