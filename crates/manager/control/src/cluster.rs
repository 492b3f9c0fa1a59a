//! Reads and updates the cluster object, of which a swarm has exactly one. It holds the settings
//! (its spec), the root CA, the join tokens and the managers' keys.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::text::duration;
use swarm_api::time::to_std;
use swarm_ca::{JoinToken, Root};
use swarm_identity::tunnel_secret;
use swarm_rpc::prelude::*;

use crate::context::{ControlContext, stored_cluster};
use crate::policy::constraints::check_verifiable;
use crate::redact;

pub mod floating_addresses;
pub mod join_token;
pub mod keys;
mod log_settings;
mod remote_access;
pub mod root_ca;
mod rpc;
pub mod suspension;

/// Name of the singleton cluster object.
pub const CLUSTER_NAME: &str = "default";

/// Allowed node certificate validity: one hour to ten years. Shorter values cause excessive
/// renewals. The maximum is half the root CA's lifetime, because a certificate must not outlive its
/// root CA.
const CERT_EXPIRY_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(3600)..=Duration::from_secs(10 * 365 * 24 * 3600);

/// Maximum number of managers that the cluster can be configured to maintain. Every write waits for
/// a quorum, so more managers only add latency.
const MAX_TARGET_MANAGERS: u64 = 31;

/// Minimum delay before a manager is replaced. Allows enough time for a host to reboot.
const MIN_REPLACE_AFTER: Duration = Duration::from_secs(10);

/// Returns the cluster, without the credentials that the caller may not read.
pub async fn get(
    context: &ControlContext,
    _: GetClusterRequest,
) -> Result<GetClusterResponse, ApiError> {
    let view = context.view().await?;
    let cluster = stored_cluster(&view)?.clone();
    let cluster = Some(for_response(context, &view, cluster));
    Ok(GetClusterResponse { cluster, caller: context.client.clone() })
}

/// Adds the clients of all tables, and removes what the caller may not read.
fn for_response(
    context: &ControlContext,
    view: &swarm_raft_store::View,
    cluster: Cluster,
) -> Cluster {
    let api_clients = view.clients().cloned().collect();
    redact::cluster(Cluster { api_clients, ..cluster }, context.client.as_ref())
}

/// Replaces the cluster's spec if the request has one, and rotates the requested tokens and keys.
pub async fn update(
    context: &ControlContext,
    request: UpdateClusterRequest,
) -> Result<UpdateClusterResponse, ApiError> {
    if let Some(spec) = &request.spec {
        validate_spec(spec)?;
    }

    let before = context.store.view();
    let cluster = context
        .update_object(CLUSTER_NAME, |tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let id = cluster.id().to_owned();

            if let Some(spec) = &request.spec {
                let mut spec = spec_to_store(spec, cluster.spec.as_ref())?;
                spec.floating_addresses =
                    floating_addresses::canonicalize(tx.view(), &spec.floating_addresses)?;
                remote_access::validate(tx.view(), &spec)?;
                let added = added_domain_constraints(&cluster, &spec);
                check_verifiable(tx.view(), &added)?;
                cluster.spec = Some(spec);
            }

            rotate_join_tokens(&mut cluster, &request)?;
            // The keys are rotated after the spec is replaced, because turning autolock on or off
            // changes the unlock key.
            keys::rotate(&mut cluster, &request)?;
            if request.rotate_tunnel_secret {
                let now = context.clock.system_time();
                let random_bytes = rand::random();
                tunnel_secret::rotate(&mut cluster, now, random_bytes);
            }

            context.set_expected_version(tx.view(), &mut cluster, request.version);
            tx.update(cluster)?;
            Ok(id)
        })
        .await?;

    keys::confirm_unlock_key(context, stored_cluster(&before)?, &cluster, &request).await?;

    let after = context.store.view();
    let mut warnings = remote_access::warnings(&before, &after);
    for check in context.write_checks.iter() {
        warnings.extend(check.cluster_warnings(&before, &after));
    }

    let cluster = Some(for_response(context, &after, cluster));
    Ok(UpdateClusterResponse { cluster, warnings })
}

/// Returns the constraints of domains that `spec` adds. A stored one must not block other changes
/// after its node was removed.
fn added_domain_constraints(cluster: &Cluster, spec: &ClusterSpec) -> Vec<String> {
    let stored = cluster.http_settings().domain_constraints;
    let requested = spec.http.iter().flat_map(|settings| &settings.domain_constraints);
    requested
        .filter(|entry| !stored.contains(entry))
        .map(|entry| entry.constraint.clone())
        .collect()
}

/// Converts a requested spec to its stored form.
fn spec_to_store(
    requested: &ClusterSpec,
    stored: Option<&ClusterSpec>,
) -> Result<ClusterSpec, ApiError> {
    // A client reads the spec, edits it and sends it back. The log credentials were redacted in
    // what it read, so they are taken from the stored spec.
    let mut spec = log_settings::resolve(requested, stored)?;

    // Default HTTP settings are stored as absent.
    if spec.http == Some(HttpSettings::default()) {
        spec.http = None;
    }
    if let Some(settings) = &mut spec.http {
        swarm_spec::route::canonicalize_settings(settings)
            .map_err(|error| ApiError::Invalid(format!("HTTP settings: {error}")))?;
    }
    Ok(spec)
}

fn validate_spec(spec: &ClusterSpec) -> Result<(), ApiError> {
    let name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name);
    if name != CLUSTER_NAME {
        let message = format!("the swarm's name must be \"{CLUSTER_NAME}\", not \"{name}\"");
        return Err(ApiError::Invalid(message));
    }

    if let Some(expiry) = spec.node_cert_expiry.as_ref().map(to_std)
        && !CERT_EXPIRY_RANGE.contains(&expiry)
    {
        return Err(ApiError::Invalid(format!(
            "certificate expiry {} is out of range: minimum certificate expiry time is: {}, \
             maximum: {}",
            duration::format(expiry),
            duration::format(*CERT_EXPIRY_RANGE.start()),
            duration::format(*CERT_EXPIRY_RANGE.end())
        )));
    }

    keys::check_auto_snapshots(spec)?;

    if spec.target_manager_count > MAX_TARGET_MANAGERS {
        let count = spec.target_manager_count;
        let message =
            format!("spare managers: {count} is out of range, expected 0 to {MAX_TARGET_MANAGERS}");
        return Err(ApiError::Invalid(message));
    }

    if let Some(delay) = spec.manager_replace_after.as_ref().map(to_std)
        && delay < MIN_REPLACE_AFTER
    {
        return Err(ApiError::Invalid(format!(
            "a manager must be unreachable for at least {} before it is replaced, got {}",
            duration::format(MIN_REPLACE_AFTER),
            duration::format(delay)
        )));
    }

    if spec.heartbeat_period.is_some_and(|period| period.seconds < 0 || period.nanos < 0) {
        return Err(ApiError::Invalid(
            "heartbeat time period cannot be a negative duration".into(),
        ));
    }
    Ok(())
}

/// Generates new join tokens and revokes the temporary tokens for the same roles. Existing nodes
/// are not affected.
fn rotate_join_tokens(
    cluster: &mut Cluster,
    request: &UpdateClusterRequest,
) -> Result<(), ApiError> {
    if !request.rotate_worker_token && !request.rotate_manager_token {
        return Ok(());
    }

    let root_ca = cluster.root_ca.as_mut().ok_or_else(ApiError::initializing)?;
    // A token identifies the root CA by its certificate, so the private key is not needed.
    let key_pem = None;
    let root = Root::from_pem(&root_ca.certificate_pem, key_pem)
        .map_err(|error| ApiError::Internal(error.to_string()))?;

    let tokens = root_ca.join_tokens.get_or_insert_default();
    if request.rotate_worker_token {
        tokens.worker = JoinToken::generate(&root, &mut rand::rng()).to_string();
    }
    if request.rotate_manager_token {
        tokens.manager = JoinToken::generate(&root, &mut rand::rng()).to_string();
    }

    root_ca.temporary_tokens.retain(|token| {
        let is_revoked = match token.role() {
            NodeRole::Worker => request.rotate_worker_token,
            NodeRole::Manager => request.rotate_manager_token,
        };
        !is_revoked
    });
    Ok(())
}
