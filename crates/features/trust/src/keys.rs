//! Handlers for the keys that sign and verify images. Public keys are part of the trust policy.
//! Private keys are stored with the cluster's other keys, and no RPC returns them.

use std::sync::Arc;

use swarm_access::error::ApiError;
use swarm_api::image::signing::{MAX_KEY_FILE_SIZE, MAX_KEYS, find_key, signing_keys};
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use crate::{KeyCodec, KeyMaterial};

/// Imports the key file in the request, or generates a key pair if there is none.
pub async fn create(
    context: &ControlContext,
    codec: &Arc<dyn KeyCodec>,
    mut request: CreateTrustKeyRequest,
) -> Result<CreateTrustKeyResponse, ApiError> {
    name::validate_secret_or_config(&request.name)
        .map_err(|error| ApiError::Invalid(format!("key: {error}")))?;
    let material = obtain_material(&**codec, request.file.take()).await?;

    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let keys = &mut cluster.trust_policy.get_or_insert_default().keys;
            let created_at = Some(context.clock.now().into());
            keys.push(TrustKey { created_at, ..new_key(keys, &request, &material)? });
            keys.sort_by(|a, b| a.name.cmp(&b.name));

            if let Some(pem) = &material.private_key_pem {
                let private_keys = &mut cluster.keys.get_or_insert_default().signing_keys;
                private_keys.insert(material.fingerprint.clone(), pem.clone());
            }
            Ok(tx.update(cluster)?)
        })
        .await?;

    // A rule may already name the key. A node that does not confirm receives it with its next
    // session.
    if context.store.view().cluster().is_some_and(|cluster| cluster.trust_evaluator().is_some()) {
        crate::policy::nodes::await_policy(context).await;
    }

    let key = find_key(stored_keys(&context.store.view()), &request.name)?.clone();
    Ok(CreateTrustKeyResponse { key: Some(key) })
}

pub async fn list(
    context: &ControlContext,
    _request: ListTrustKeysRequest,
) -> Result<ListTrustKeysResponse, ApiError> {
    let policy = stored_cluster(&context.view().await?)?.trust_policy.clone().unwrap_or_default();
    Ok(ListTrustKeysResponse { keys: policy.keys, rules: policy.rules })
}

/// Sets whether a key signs builds automatically, which requires its private key.
pub async fn update(
    context: &ControlContext,
    request: UpdateTrustKeyRequest,
) -> Result<UpdateTrustKeyResponse, ApiError> {
    context
        .write_idempotent(|tx| {
            find_key(stored_keys(tx.view()), &request.name)?;
            if request.auto_sign {
                signing_keys(stored_keys(tx.view()), &request.name)?;
            }

            let mut cluster = stored_cluster(tx.view())?.clone();
            for key in &mut cluster.trust_policy.get_or_insert_default().keys {
                if key.name == request.name {
                    key.auto_sign = request.auto_sign;
                }
            }
            Ok(tx.update(cluster)?)
        })
        .await?;
    Ok(UpdateTrustKeyResponse {})
}

/// Removes a key even if rules name it, so that a compromised key can be revoked at once.
pub async fn remove(
    context: &ControlContext,
    request: RemoveTrustKeyRequest,
) -> Result<RemoveTrustKeyResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        let removed = find_key(stored_keys(tx.view()), &request.name)?.clone();
        let mut cluster = stored_cluster(tx.view())?.clone();
        cluster.keys.get_or_insert_default().signing_keys.remove(&removed.fingerprint);
        let policy = cluster.trust_policy.get_or_insert_default();
        policy.keys.retain(|key| key.name != removed.name);

        let warnings = removal_warnings(policy, &removed);
        tx.update(cluster)?;
        Ok(warnings)
    });

    let mut warnings = commit.await?.unwrap_or_default();
    warnings.extend(crate::policy::nodes::await_policy(context).await);
    Ok(RemoveTrustKeyResponse { warnings })
}

async fn obtain_material(
    codec: &dyn KeyCodec,
    file: Option<KeyFile>,
) -> Result<KeyMaterial, ApiError> {
    match file {
        None => codec.generate().await.map_err(|error| ApiError::Internal(error.to_string())),
        Some(file) if file.pem.len().max(file.password.len()) > MAX_KEY_FILE_SIZE => {
            Err(ApiError::Invalid(format!("the key or password exceeds {MAX_KEY_FILE_SIZE} bytes")))
        }
        Some(file) => {
            codec.decode(file).await.map_err(|error| ApiError::Invalid(error.to_string()))
        }
    }
}

/// Returns the key that `request` adds to `keys`.
fn new_key(
    keys: &[TrustKey],
    request: &CreateTrustKeyRequest,
    material: &KeyMaterial,
) -> Result<TrustKey, ApiError> {
    let name = &request.name;
    let has_private_key = material.private_key_pem.is_some();

    if find_key(keys, name).is_ok() {
        return Err(ApiError::AlreadyExists(format!("key {name} already exists")));
    }

    // With two names, a key would remain trusted after its removal.
    if let Some(same) = keys.iter().find(|key| key.fingerprint == material.fingerprint) {
        let message = format!("the cluster already has this key under the name {}", same.name);
        return Err(ApiError::AlreadyExists(message));
    }

    if keys.len() >= MAX_KEYS {
        let message = format!("the cluster already has {MAX_KEYS} keys: remove one first");
        return Err(ApiError::Conflict(message));
    }

    if request.auto_sign == Some(true) && !has_private_key {
        let message = "a public key cannot sign: import the private key, or omit --auto-sign";
        return Err(ApiError::Invalid(message.into()));
    }

    let is_first = has_private_key && !keys.iter().any(|key| key.auto_sign);
    Ok(TrustKey {
        name: name.clone(),
        public_key_pem: material.public_key_pem.clone(),
        fingerprint: material.fingerprint.clone(),
        has_private_key,
        auto_sign: request.auto_sign.unwrap_or(is_first),
        ..TrustKey::default()
    })
}

/// Describes the effects of a removal. `policy` no longer contains the key.
fn removal_warnings(policy: &TrustPolicy, removed: &TrustKey) -> Vec<String> {
    let name = &removed.name;
    let rules = policy.rules.iter().filter(|rule| rule.keys.contains(name));
    let prefixes: Vec<&str> = rules.map(|rule| rule.prefix.as_str()).collect();

    let mut warnings = Vec::new();
    if !prefixes.is_empty() {
        warnings.push(format!(
            "signatures by key {name} no longer satisfy the rules for {}: see 'swarmctl trust \
             status' for the affected services",
            prefixes.join(", ")
        ));
    }

    if removed.auto_sign && !policy.keys.iter().any(|key| key.auto_sign) {
        warnings.push(
            "builds are no longer signed: run 'swarmctl trust key create NAME' or 'swarmctl trust \
             key update --auto-sign NAME'"
                .to_owned(),
        );
    }
    warnings
}

/// Returns the public keys.
pub fn stored_keys(view: &View) -> &[TrustKey] {
    let policy = view.cluster().and_then(|cluster| cluster.trust_policy.as_ref());
    policy.map(|policy| policy.keys.as_slice()).unwrap_or_default()
}
