//! Creation and verification of image signatures in the formats of cosign.
