//! `Debug` implementations that omit the secrets in requests and responses. The tests also cover
//! the messages of `swarm-api`.

use std::fmt::{Debug, Formatter, Result};

use swarm_api::HIDDEN;
use swarm_api::impl_opaque_debug;

use crate::{
    EnableAcmeRequest, EngineChunk, GetRecoveryKeyResponse, GetTemplateRequest,
    GetTemplateResponse, GetUnlockKeyResponse, InvitationResponse, IssueCertificateRequest,
    JoinRequest, KeyFile, RotateRootCaRequest, SetDnsProviderRequest, SignInRequest,
    SignInResponse, UnlockRequest, UpdateClusterRequest, UpdateConfigDataRequest,
    UpdateSecretDataRequest, VolumeChunk,
};

impl Debug for EngineChunk {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("EngineChunk")
            .field("node", &self.node)
            .field("bytes", &self.data.len())
            .finish()
    }
}

impl Debug for RotateRootCaRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("RotateRootCaRequest")
            .field("version", &self.version)
            .field("certificate_pem", &self.certificate_pem)
            .field("key_pem", &HIDDEN)
            .finish()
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

impl_opaque_debug!(
    GetTemplateRequest,
    GetTemplateResponse,
    VolumeChunk,
    GetUnlockKeyResponse,
    GetRecoveryKeyResponse,
    UnlockRequest,
    UpdateClusterRequest,
    KeyFile,
    InvitationResponse,
    SignInRequest,
    SignInResponse,
    UpdateSecretDataRequest,
    UpdateConfigDataRequest,
    EnableAcmeRequest,
    SetDnsProviderRequest
);

#[cfg(test)]
mod tests;
