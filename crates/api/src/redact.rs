//! Custom `Debug` implementations for messages that contain secrets. They print names and IDs and omit the secret values.

use std::fmt::{Debug, Formatter, Result};

use crate::generated::{AcmeOrder, CertificateKeys, IssuedCertificate};
use crate::generated::{AgeKey, KeyFile, UpdateConfigDataRequest, UpdateSecretDataRequest};
use crate::generated::{
    BackupCredentials, ClusterKeys, ConfigAssignment, ConfigSpec, EngineChunk,
    GetRecoveryKeyResponse, GetUnlockKeyResponse, IssueCertificateRequest, JoinRequest, JoinTokens,
    LogExport, RegistryAuth, RootCa, RootRotation, RotateRootCaRequest, SecretAssignment,
    SecretSpec, TunnelSecret, UnlockRequest, VolumeChunk, WebhookEndpoint,
};
use crate::generated::{CertificateAssignment, ChallengeAssignment, HttpBasicAuth};
use crate::generated::{EnableAcmeRequest, SetDnsProviderRequest};

/// Replaces a value that may contain credentials in a response.
pub const REDACTED: &str = "<redacted>";
const HIDDEN: &str = "<hidden>";

impl Debug for SecretSpec {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("SecretSpec")
            .field("annotations", &self.annotations)
            .field("data", &HIDDEN)
            .finish()
    }
}

impl Debug for LogExport {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("LogExport")
            .field("endpoint", &self.endpoint)
            .field("headers", &self.headers.keys())
            .finish()
    }
}

impl Debug for WebhookEndpoint {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("WebhookEndpoint").finish_non_exhaustive()
    }
}

impl Debug for EngineChunk {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("EngineChunk")
            .field("node", &self.node)
            .field("bytes", &self.data.len())
            .finish()
    }
}

impl Debug for ConfigSpec {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("ConfigSpec")
            .field("annotations", &self.annotations)
            .field("bytes", &self.data.len())
            .finish()
    }
}

impl Debug for SecretAssignment {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("SecretAssignment").field("id", &self.id).field("data", &HIDDEN).finish()
    }
}

impl Debug for ConfigAssignment {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("ConfigAssignment")
            .field("id", &self.id)
            .field("bytes", &self.data.len())
            .finish()
    }
}

impl Debug for RootCa {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("RootCa")
            .field("certificate_pem", &self.certificate_pem)
            .field("key_pem", &HIDDEN)
            .field("rotation", &self.rotation)
            .finish_non_exhaustive()
    }
}

impl Debug for TunnelSecret {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("TunnelSecret").field("epoch", &self.epoch).finish_non_exhaustive()
    }
}

impl Debug for ClusterKeys {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("ClusterKeys")
            .field("data_key_epoch", &self.data_key_epoch)
            .finish_non_exhaustive()
    }
}

impl Debug for RootRotation {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("RootRotation")
            .field("certificate_pem", &self.certificate_pem)
            .field("key_pem", &HIDDEN)
            .finish_non_exhaustive()
    }
}

macro_rules! impl_opaque_debug {
    ($($type:ident),*) => {
        $(impl Debug for $type {
            fn fmt(&self, f: &mut Formatter<'_>) -> Result {
                f.debug_struct(stringify!($type)).finish_non_exhaustive()
            }
        })*
    };
}

impl_opaque_debug!(
    BackupCredentials,
    VolumeChunk,
    GetUnlockKeyResponse,
    GetRecoveryKeyResponse,
    UnlockRequest
);

impl_opaque_debug!(AgeKey, KeyFile, UpdateSecretDataRequest, UpdateConfigDataRequest);

impl_opaque_debug!(HttpBasicAuth, CertificateAssignment, ChallengeAssignment);

impl_opaque_debug!(AcmeOrder, CertificateKeys, IssuedCertificate);
impl_opaque_debug!(EnableAcmeRequest, SetDnsProviderRequest);

impl Debug for RotateRootCaRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("RotateRootCaRequest")
            .field("version", &self.version)
            .field("certificate_pem", &self.certificate_pem)
            .field("key_pem", &HIDDEN)
            .finish()
    }
}

impl Debug for JoinTokens {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("JoinTokens").finish_non_exhaustive()
    }
}

impl Debug for IssueCertificateRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("IssueCertificateRequest")
            .field("hostname", &self.hostname)
            .field("token", &HIDDEN)
            .finish_non_exhaustive()
    }
}

impl Debug for JoinRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("JoinRequest")
            .field("remote_addrs", &self.remote_addrs)
            .field("token", &HIDDEN)
            .finish_non_exhaustive()
    }
}

impl Debug for crate::generated::RegistryState {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("RegistryState")
            .field("secret_ids", &self.secret_ids)
            .finish_non_exhaustive()
    }
}

impl Debug for RegistryAuth {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("RegistryAuth")
            .field("registry", &self.registry)
            .field("password", &HIDDEN)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
