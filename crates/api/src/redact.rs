//! Custom `Debug` implementations for messages that contain secrets. They print names and IDs and
//! omit the secret values.

use std::fmt::{Debug, Formatter, Result};

use crate::generated::{
    AcmeOrder, AgeKey, BackupCredentials, CertificateAssignment, CertificateKeys,
    ChallengeAssignment, ClusterKeys, ConfigAssignment, ConfigSpec, EmailSettings, HttpBasicAuth,
    IdentityProvider, IssuedCertificate, JoinTokens, LogExport, MigratedService, RegistryAuth,
    RegistryState, ReplacedData, RootCa, RootRotation, SecondFactor, SecretAssignment, SecretSpec,
    SignInKeys, StackInputs, StackVariables, TunnelSecret, UserCredential, VariableChanges,
    WebhookEndpoint,
};

/// Replaces a value that may contain credentials in a response.
pub const REDACTED: &str = "<redacted>";
/// Replaces a secret in `Debug` output.
pub const HIDDEN: &str = "<hidden>";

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

impl Debug for EmailSettings {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("EmailSettings").field("to", &self.to).finish_non_exhaustive()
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

/// Implements `Debug` for messages so that it prints only their names.
#[macro_export]
macro_rules! impl_opaque_debug {
    ($($type:ident),*) => {
        $(impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($type)).finish_non_exhaustive()
            }
        })*
    };
}

impl_opaque_debug!(SignInKeys, UserCredential, SecondFactor, IdentityProvider);

impl Debug for JoinTokens {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("JoinTokens").finish_non_exhaustive()
    }
}

impl Debug for RegistryState {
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

impl_opaque_debug!(
    BackupCredentials,
    AgeKey,
    HttpBasicAuth,
    CertificateAssignment,
    ChallengeAssignment,
    AcmeOrder,
    CertificateKeys,
    IssuedCertificate,
    MigratedService,
    ReplacedData,
    StackInputs,
    StackVariables,
    VariableChanges
);
