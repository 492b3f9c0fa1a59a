//! Starts a root CA rotation, which `identity::root_rotation` completes.

use swarm_access::error::ApiError;
use swarm_ca::Root;
use swarm_identity::root_rotation;
use swarm_rpc::prelude::*;

use super::CLUSTER_NAME;
use crate::context::{ControlContext, stored_cluster};

/// Starts a rotation to the CA in the request, or to a generated CA if the request has none.
pub async fn rotate(
    context: &ControlContext,
    request: RotateRootCaRequest,
) -> Result<RotateRootCaResponse, ApiError> {
    let now = context.clock.system_time();
    let provided = match (request.certificate_pem.as_str(), request.key_pem.as_str()) {
        ("", "") => None,
        (_, "") => {
            return Err(ApiError::Invalid("a CA certificate requires the matching CA key".into()));
        }
        ("", _) => {
            return Err(ApiError::Invalid("a CA key requires the matching CA certificate".into()));
        }
        (certificate, key) => Some(Root::import(certificate, key, now).map_err(invalid_error)?),
    };

    let cluster = context
        .update_object::<Cluster>(CLUSTER_NAME, |tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let id = cluster.id().to_owned();
            let new_root = match &provided {
                Some(root) => root.clone(),
                None => Root::generate(&id, now).map_err(internal_error)?,
            };

            root_rotation::start(&mut cluster, &new_root, now)?;
            context.set_expected_version(tx.view(), &mut cluster, request.version);
            tx.update(cluster)?;
            Ok(id)
        })
        .await?;

    let cluster = super::for_response(context, &context.store.view(), cluster);
    Ok(RotateRootCaResponse { cluster: Some(cluster) })
}

fn invalid_error(error: swarm_ca::CaError) -> ApiError {
    ApiError::Invalid(error.to_string())
}

fn internal_error(error: swarm_ca::CaError) -> ApiError {
    ApiError::Internal(error.to_string())
}
