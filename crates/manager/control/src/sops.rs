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

/// A secret of a request, whose data may be encrypted.
struct RequestedSecret<'a> {
    spec: &'a mut SecretSpec,
    /// Position in the stack file, which prefixes errors. Empty outside of a stack file.
    location: &'a str,
}

/// Replaces the data of one secret with its plaintext, if it is encrypted. `stack` is empty if the
/// secret belongs to no stack.
pub async fn decrypt_secret(
    context: &ControlContext,
    stack: &str,
    spec: &mut SecretSpec,
) -> Result<(), ApiError> {
    decrypt(context, stack, vec![RequestedSecret { spec, location: "" }]).await
}

/// Replaces the data of the stack's encrypted secrets with their plaintext.
pub async fn decrypt_stack(context: &ControlContext, spec: &mut StackSpec) -> Result<(), ApiError> {
    let mut secrets = Vec::new();
    for declaration in spec.secrets.iter_mut().filter(|declaration| !declaration.external) {
        if let Some(secret) = &mut declaration.spec {
            secrets.push(RequestedSecret { spec: secret, location: &declaration.location });
        }
    }
    decrypt(context, &spec.name, secrets).await
}

/// Replaces the data of the encrypted `secrets` with their plaintext, using the cluster-wide keys
/// and the keys of `stack`.
async fn decrypt(
    context: &ControlContext,
    stack: &str,
    mut secrets: Vec<RequestedSecret<'_>>,
) -> Result<(), ApiError> {
    for secret in &mut secrets {
        // A request can omit the data, for example to keep the current version. There is nothing
        // to decrypt then.
        if secret.spec.data.is_empty() {
            secret.spec.sops = None;
        }
    }
    secrets.retain(|secret| secret.spec.sops.is_some());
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
    for RequestedSecret { spec, .. } in &secrets {
        // Invalid UTF-8 is not rejected here. The helper process that decrypts the file then fails
        // to parse it or to verify its MAC, and its error names the line.
        let text = swarm_text::decode_lossy(&spec.data).into_owned();
        files.push(EncryptedFile { text, source: spec.sops.clone().unwrap_or_default() });
    }

    let plaintexts = match age_key::backend(context)?.decrypt(keys, files).await {
        Ok(plaintexts) if plaintexts.len() == secrets.len() => plaintexts,
        Err(SopsError::File { index, line, message }) if index < secrets.len() => {
            let RequestedSecret { spec, location } = &secrets[index];
            let name = spec.sops.as_ref().map_or("", |source| source.file_name.as_str());
            return Err(ApiError::Invalid(format!("{name}:{line}: {message}")).at(location));
        }
        Ok(_) => return Err(ApiError::Internal("cannot decrypt: incomplete response".into())),
        Err(error) => return Err(ApiError::Internal(format!("cannot decrypt: {error}"))),
    };

    for (RequestedSecret { spec, location }, plaintext) in secrets.into_iter().zip(plaintexts) {
        let name = spec.sops.take().unwrap_or_default().file_name;
        if plaintext.is_empty() {
            let message = format!("{name}: the decrypted data is empty, which a secret cannot be");
            return Err(ApiError::Invalid(message).at(location));
        }
        spec.data = plaintext;
    }
    Ok(())
}
