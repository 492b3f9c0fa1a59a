//! The age keys that decrypt SOPS files: one series for the cluster and one for each stack. No RPC
//! returns a private key.

use swarm_access::error::ApiError;
use swarm_api::{AgeKey, name};
use swarm_raft_store::View;
use swarm_rpc::{EnsureAgeKeyRequest, EnsureAgeKeyResponse};

use crate::Sops;
use crate::context::{ControlContext, stored_cluster};
use crate::operator;

/// The stack name under which the cluster-wide keys are stored.
const CLUSTER_WIDE: &str = "";

/// Maximum number of keys in one *scope*: the cluster-wide keys, or the keys of one stack.
const MAX_KEYS_PER_SCOPE: usize = 16;
/// Maximum number of keys in total. They are part of the cluster object.
const MAX_KEYS: usize = 2000;

/// Creates, rotates or removes keys as requested, and returns the public keys.
pub async fn ensure(
    context: &ControlContext,
    request: EnsureAgeKeyRequest,
) -> Result<EnsureAgeKeyResponse, ApiError> {
    authorize(context, &request)?;

    let stack = request.stack.as_str();
    // A helper process generates the key, which must happen before the transaction because a
    // transaction may not perform I/O.
    let needs_key = request.rotate || keys_of(&context.view().await?, stack).next().is_none();
    let new_key = if needs_key { Some(generate(context, stack).await?) } else { None };

    if needs_key || request.remove_previous {
        context
            .write_idempotent(|tx| {
                let mut cluster = stored_cluster(tx.view())?.clone();
                let keys = &mut cluster.keys.get_or_insert_default().age_keys;
                apply_request(keys, &request, new_key.clone())?;
                Ok(tx.update(cluster)?)
            })
            .await?;
    }

    let view = context.store.view();
    // Keys are stored from oldest to newest, and the newest is the current one.
    let mut recipients: Vec<_> = keys_of(&view, stack).map(|key| key.recipient.clone()).collect();
    let recipient = recipients.pop().unwrap_or_default();
    Ok(EnsureAgeKeyResponse { recipient, previous_recipients: recipients })
}

fn authorize(context: &ControlContext, request: &EnsureAgeKeyRequest) -> Result<(), ApiError> {
    let client = context.client.as_ref();
    if !request.stack.is_empty() {
        name::validate_service(&request.stack)
            .map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;
        return operator::check_stack(client, &request.stack);
    }

    let changes_keys = request.rotate || request.remove_previous;
    if changes_keys && operator::restricted_client(client).is_some() {
        let message = "only an admin may rotate or remove the cluster-wide age keys";
        return Err(ApiError::Denied(message.into()));
    }
    Ok(())
}

async fn generate(context: &ControlContext, stack: &str) -> Result<AgeKey, ApiError> {
    let pair = backend(context)?
        .generate_key()
        .await
        .map_err(|error| ApiError::Internal(format!("cannot generate an age key: {error}")))?;
    Ok(AgeKey { stack: stack.to_owned(), recipient: pair.recipient, private_key: pair.private_key })
}

/// Applies the request to the stored `keys` of all stacks.
fn apply_request(
    keys: &mut Vec<AgeKey>,
    request: &EnsureAgeKeyRequest,
    new_key: Option<AgeKey>,
) -> Result<(), ApiError> {
    let in_scope = |key: &AgeKey| key.stack == request.stack;
    // Two concurrent requests can both find that there is no key yet, and both generate one. The
    // one that commits later finds a stored key here, and discards the key that it generated.
    if request.rotate || !keys.iter().any(in_scope) {
        keys.extend(new_key);
    }

    if request.remove_previous {
        let current = keys.iter().rfind(|key| in_scope(key)).cloned();
        keys.retain(|key| !in_scope(key));
        keys.extend(current);
    }

    let keys_in_scope = keys.iter().filter(|key| in_scope(key)).count();
    if keys_in_scope > MAX_KEYS_PER_SCOPE || keys.len() > MAX_KEYS {
        return Err(ApiError::Conflict(format!(
            "too many age keys: the limit is {MAX_KEYS_PER_SCOPE} for the cluster and for each \
             stack, and {MAX_KEYS} in total; remove old keys with the option --remove-previous"
        )));
    }
    Ok(())
}

fn keys_of<'a>(view: &'a View, stack: &'a str) -> impl Iterator<Item = &'a AgeKey> {
    let keys = view.cluster().and_then(|cluster| cluster.keys.as_ref());
    keys.into_iter().flat_map(|keys| &keys.age_keys).filter(move |key| key.stack == stack)
}

/// Returns the keys that may decrypt the secrets of `stack`, which is empty for secrets outside of
/// stacks.
pub fn private_keys(view: &View, stack: &str) -> Vec<String> {
    let mut keys = Vec::new();
    if !stack.is_empty() {
        keys.extend(keys_of(view, stack));
    }
    keys.extend(keys_of(view, CLUSTER_WIDE));

    keys.into_iter().map(|key| key.private_key.clone()).collect()
}

/// Returns the implementation of key generation and decryption.
pub fn backend(context: &ControlContext) -> Result<&dyn Sops, ApiError> {
    context
        .sops
        .as_deref()
        .ok_or_else(|| ApiError::Unsupported("this manager does not support SOPS".into()))
}

/// Describes a request for the audit log.
pub fn describe(request: &EnsureAgeKeyRequest) -> String {
    let mut text = match request.stack.as_str() {
        CLUSTER_WIDE => "age key".to_owned(),
        stack => format!("age key of stack {stack}"),
    };
    if request.rotate {
        text.push_str(" (rotate)");
    }
    if request.remove_previous {
        text.push_str(" (remove previous)");
    }
    text
}
