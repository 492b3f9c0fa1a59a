//! Decrypts the SOPS files of a request before its transaction. Later steps see only plaintext, so
//! encrypting the same data again changes nothing.

pub(crate) mod backend;

use swarm_access::error::ApiError;
use swarm_api::{SecretSpec, StackSpec};

use crate::age_key;
use crate::context::ControlContext;
use crate::operator;
use crate::{EncryptedFile, SopsError};

/// Maximum number of encrypted files in a request.
const MAX_FILES: usize = 500;

/// Replaces the data of the stack's encrypted secrets with their plaintext.
pub async fn decrypt_stack(context: &ControlContext, spec: &mut StackSpec) -> Result<(), ApiError> {
    let mut secrets = Vec::new();
    for declaration in spec.secrets.iter_mut().filter(|declaration| !declaration.external) {
        if let Some(secret) = &mut declaration.spec {
            secrets.push((secret, declaration.location.as_str()));
        }
    }
    decrypt(context, &spec.name, secrets).await
}

/// Replaces the data of the encrypted `secrets` with their plaintext, using the cluster-wide keys
/// and the keys of `stack`. Each secret has the source position that prefixes its errors.
pub async fn decrypt(
    context: &ControlContext,
    stack: &str,
    mut secrets: Vec<(&mut SecretSpec, &str)>,
) -> Result<(), ApiError> {
    for (spec, _) in secrets.iter_mut().filter(|(spec, _)| spec.data.is_empty()) {
        // The data was omitted, which later steps handle.
        spec.sops = None;
    }
    secrets.retain(|(spec, _)| spec.sops.is_some());
    if secrets.is_empty() {
        return Ok(());
    }

    operator::check_stack(context.client.as_ref(), stack)?;
    if secrets.len() > MAX_FILES {
        let message = format!("a request can have at most {MAX_FILES} SOPS-encrypted secrets");
        return Err(ApiError::Invalid(message));
    }

    let keys = age_key::private_keys(&context.view().await?, stack);
    let mut files = Vec::new();
    for (spec, _) in &secrets {
        // Invalid UTF-8 fails the MAC or the parser, which report its line.
        let text = String::from_utf8_lossy(&spec.data).into_owned();
        files.push(EncryptedFile { text, source: spec.sops.clone().unwrap_or_default() });
    }

    let plaintexts = match age_key::helper(context)?.decrypt(keys, files).await {
        Ok(plaintexts) if plaintexts.len() == secrets.len() => plaintexts,
        Err(SopsError::File { index, line, message }) if index < secrets.len() => {
            let (spec, location) = &secrets[index];
            let name = spec.sops.as_ref().map_or("", |source| source.file_name.as_str());
            return Err(ApiError::Invalid(format!("{name}:{line}: {message}")).at(location));
        }
        Ok(_) => return Err(ApiError::Internal("cannot decrypt: incomplete response".into())),
        Err(error) => return Err(ApiError::Internal(format!("cannot decrypt: {error}"))),
    };

    for ((spec, location), plaintext) in secrets.into_iter().zip(plaintexts) {
        let name = spec.sops.take().unwrap_or_default().file_name;
        if plaintext.is_empty() {
            let message = format!("{name}: the decrypted data is empty, which a secret cannot be");
            return Err(ApiError::Invalid(message).at(location));
        }
        spec.data = plaintext;
    }
    Ok(())
}
