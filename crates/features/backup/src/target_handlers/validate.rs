//! Validation of backup targets and their credentials.

use swarm_access::error::ApiError;
use swarm_api::{BackupCredentials, BackupTarget, name};
use swarm_identity::backup_target::stored_credentials;
use swarm_raft_store::View;
use swarm_spec::backup_location::Location;

/// Maximum length of a region, in bytes.
const MAX_REGION_LEN: usize = 64;
/// Maximum size of the CA certificates, in bytes.
const MAX_CA_BYTES: usize = 16 << 10;
/// Maximum length of a password or access key, in bytes.
const MAX_CREDENTIAL_LEN: usize = 1024;

/// Validates the fields that the user sets.
pub(super) fn target(target: &BackupTarget) -> Result<(), ApiError> {
    let BackupTarget { name, url, region, ca_pem, .. } = target;
    name::validate_secret_or_config(name)
        .map_err(|error| ApiError::Invalid(format!("backup target: {error}")))?;
    Location::parse(url).map_err(|error| invalid(target, &error.to_string()))?;

    let has_valid_region = region.len() <= MAX_REGION_LEN
        && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));

    let problem = if is_directory(target) && !(region.is_empty() && ca_pem.is_empty()) {
        "a region and CA certificates apply only to S3, not to a directory".into()
    } else if target.is_local && !is_directory(target) {
        "--local applies only to a directory, not to S3".into()
    } else if !has_valid_region {
        format!("invalid region: expected at most {MAX_REGION_LEN} letters, digits, '-' and '_'")
    } else if ca_pem.len() > MAX_CA_BYTES {
        format!("the CA certificates exceed the limit of {MAX_CA_BYTES} bytes")
    } else if !ca_pem.is_empty() && !has_only_certificates(ca_pem) {
        "invalid CA certificates: expected PEM certificates without private keys".into()
    } else {
        return Ok(());
    };
    Err(invalid(target, &problem))
}

/// Validates the credentials to store for `target`.
pub(super) fn credentials(
    target: &BackupTarget,
    credentials: &BackupCredentials,
) -> Result<(), ApiError> {
    let BackupCredentials { password, access_key_id, secret_access_key } = credentials;
    let keys = [access_key_id, secret_access_key];

    let problem = if password.is_empty() {
        "a password is required".into()
    } else if keys.into_iter().chain([password]).any(|value| value.len() > MAX_CREDENTIAL_LEN) {
        format!("passwords and access keys are limited to {MAX_CREDENTIAL_LEN} bytes")
    } else if is_directory(target) && keys.iter().any(|key| !key.is_empty()) {
        "access keys apply only to S3, not to a directory".into()
    } else if access_key_id.is_empty() != secret_access_key.is_empty() {
        "the access key ID and the secret access key must be set together".into()
    } else if keys.iter().any(|key| key.contains(char::is_control)) {
        "access keys must not contain control characters".to_owned()
    } else {
        return Ok(());
    };
    Err(invalid(target, &problem))
}

/// Rejects a password for a target without backups if it ends in white space that its file hides. The
/// copy in a password manager would not open the backups.
pub(super) fn new_password(
    view: &View,
    target: &BackupTarget,
    password: &str,
) -> Result<(), ApiError> {
    let is_stored =
        stored_credentials(view, &target.name).is_ok_and(|old| old.password == password);
    if is_stored || password.trim_end() == password {
        return Ok(());
    }
    Err(invalid(
        target,
        "the password ends with a space or a blank line: remove that from its file",
    ))
}

pub(super) fn is_directory(target: &BackupTarget) -> bool {
    matches!(Location::parse(&target.url), Ok(Location::Directory(_)))
}

/// Returns whether `pem` has a certificate and no other section. Viewers can read it.
fn has_only_certificates(pem: &str) -> bool {
    let certificates = pem.matches("-----BEGIN CERTIFICATE-----").count();
    certificates > 0 && certificates == pem.matches("-----BEGIN ").count()
}

fn invalid(target: &BackupTarget, problem: &str) -> ApiError {
    ApiError::Invalid(format!("backup target {}: {problem}", target.name))
}
