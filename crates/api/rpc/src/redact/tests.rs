use std::collections::BTreeSet;

use crate::prelude::*;
use crate::schema;

/// Substrings of field names that indicate sensitive data.
const SENSITIVE_KEYWORDS: [&str; 7] =
    ["key", "token", "password", "secret", "unlock", "data", "passphrase"];

/// Fields that match [`SENSITIVE_KEYWORDS`] but are not secret: IDs, addresses, names, public
/// certificates and container output.
const NON_SECRET_FIELDS: [&str; 35] = [
    "BlobChunk.data",
    "FollowSpec.credentials_secret",
    "FollowSpec.registry_auth_secret",
    "FollowSpec.webhook_secret",
    "GetTemplateLogoResponse.data",
    // Events, usage and container output.
    "HistoryRecord.data",
    "InitRequest.data_path_addr",
    "JoinRequest.data_path_addr",
    "LogMessage.data",
    "NodeDescription.data_path_addr",
    "PeerAssignment.data_path_addr",
    "RemoveSecretRequest.secret",
    // TLS records of a connection between two other nodes.
    "ReverseChunk.data",
    "RouteCertificate.secret",
    "RouteCertificate.key_secret",
    "SecretReference.secret_id",
    // Encrypted.
    "SnapshotChunk.data",
    "SecretReference.secret_name",
    "UpdateSecretRequest.secret_id",
    "GetSecretRequest.secret",
    "GetStackResponse.secrets",
    "SiteAuthority.public_key",
    "TunnelKey.public_key",
    "GetAutoSigningResponse.keys",
    "ImageSigner.key_fingerprint",
    "SignImageRequest.key",
    "SignImageResponse.keys",
    "TrustKey.public_key_pem",
    "TrustRule.keys",
    "VerifyImageRequest.keys",
    "ScanArchiveRequest.data",
    "ScannerChunk.data",
    // Validation rejects credentials in the URL.
    "ScannerConfig.database_url",
    "SetupScannerRequest.database_url",
    "StackPlan.secrets",
];

const SENTINEL: &str = "hunter2-hunter2";

/// Sets each field to [`SENTINEL`] and returns the field names with the `Debug` output of their
/// messages.
macro_rules! debug_outputs {
    ($($message:ident.$field:ident),* $(,)?) => {
        [$((
            concat!(stringify!($message), ".", stringify!($field)),
            format!("{0:?}{0:#?}", $message { $field: SENTINEL.into(), ..$message::default() }),
        )),*]
    };
}

#[expect(clippy::needless_update, reason = "some messages have only one field")]
fn redacted_fields() -> Vec<(&'static str, String)> {
    debug_outputs![
        SecretSpec.data,
        SecretAssignment.data,
        ConfigSpec.data,
        ConfigAssignment.data,
        EngineChunk.data,
        RootCa.key_pem,
        RootRotation.key_pem,
        RotateRootCaRequest.key_pem,
        JoinTokens.worker,
        JoinTokens.manager,
        IssueCertificateRequest.token,
        JoinRequest.token,
        RegistryAuth.password,
        RegistryAuth.identity_token,
        ClusterKeys.unlock_key,
        ClusterKeys.recovery_key,
        GetUnlockKeyResponse.unlock_key,
        GetRecoveryKeyResponse.recovery_key,
        UnlockRequest.key,
        UpdateClusterRequest.new_unlock_key,
        TunnelSecret.secret,
        AgeKey.private_key,
        UpdateSecretDataRequest.secret,
        UpdateSecretDataRequest.data,
        UpdateConfigDataRequest.data,
        WebhookEndpoint.url,
        WebhookEndpoint.signing_secret,
        EmailSettings.password,
        IssuedCertificate.key_pem,
        AcmeOrder.key_pem,
        CertificateAssignment.key_pem,
        ChallengeAssignment.token,
        ChallengeAssignment.key_authorization,
        ChallengeAssignment.key_pem,
        HttpBasicAuth.secret,
        CertificateKeys.ca_key_pem,
        CertificateKeys.account_key,
        EnableAcmeRequest.eab_key,
        SetDnsProviderRequest.secret,
        BackupCredentials.password,
        BackupCredentials.access_key_id,
        BackupCredentials.secret_access_key,
        VolumeChunk.data,
        RegistryState.ca_key_pem,
        KeyFile.pem,
        KeyFile.password,
        SignInRequest.password,
        SignInRequest.id_token,
        SignInRequest.new_totp_secret,
        SignInRequest.browser_token,
        SignInResponse.totp_secret,
        SignInResponse.browser_token,
        UserCredential.password_phc,
        SecondFactor.totp_secret,
        InvitationResponse.link,
        UserCredential.password_hash,
        IdentityProvider.client_secret,
    ]
    .into()
}

#[test]
fn debug_output_omits_secrets() {
    let bytes = format!("{:?}", SENTINEL.as_bytes());
    let numbers = bytes.trim_matches(['[', ']']);
    for (field, output) in redacted_fields() {
        let compact = output.replace(['\n', ' '], "");
        let is_redacted =
            !compact.contains(SENTINEL) && !compact.contains(&numbers.replace(' ', ""));
        assert!(is_redacted, "{field}: {output}");
    }
}

#[test]
fn sensitive_fields_are_redacted_or_allow_listed() {
    use prost_types::field_descriptor_proto::Type;
    let classified: BTreeSet<&str> =
        redacted_fields().iter().map(|(name, _)| *name).chain(NON_SECRET_FIELDS).collect();
    let mut unclassified = Vec::new();
    for message in schema::messages() {
        for field in &message.field {
            let is_data = matches!(field.r#type(), Type::String | Type::Bytes);
            let name = format!("{}.{}", message.name(), field.name());
            let is_sensitive =
                SENSITIVE_KEYWORDS.iter().any(|keyword| field.name().contains(keyword));
            if is_data && is_sensitive && !classified.contains(name.as_str()) {
                unclassified.push(name);
            }
        }
    }
    assert!(
        unclassified.is_empty(),
        "redact these fields or add them to NON_SECRET_FIELDS: {unclassified:?}"
    );
}
