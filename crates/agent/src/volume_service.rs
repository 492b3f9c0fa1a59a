//! gRPC service for listing, creating and removing this node's volumes.

use swarm_api::time::from_nanos;
use swarm_api::volumes_server::Volumes;
use swarm_api::{
    ClientRole, CreateVolumeRequest, CreateVolumeResponse, ListVolumesRequest, ListVolumesResponse,
    RemoveVolumeRequest, RemoveVolumeResponse, Volume, audit, name, volume_credentials,
};
use swarm_ca::Caller;
use swarm_engine::{Engine, EngineError, volume};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::session_state::SessionState;

/// Implementation of the [`Volumes`] gRPC service.
pub struct VolumeService {
    engine: Engine,
    /// Provides the roles of the API clients.
    session: watch::Receiver<SessionState>,
}

impl VolumeService {
    pub fn new(engine: Engine, session: watch::Receiver<SessionState>) -> Self {
        Self { engine, session }
    }

    /// Returns whether the caller is root on this host or an admin client.
    fn is_admin(&self, caller: Option<&Caller>) -> bool {
        let Some(Caller::Client { client_id }) = caller else { return true };
        let session = self.session.borrow();
        let client = session.find_api_client(|client| client.id == *client_id);
        client.is_some_and(|client| client.role() == ClientRole::Admin)
    }
}

#[tonic::async_trait]
impl Volumes for VolumeService {
    async fn list_volumes(
        &self,
        request: Request<ListVolumesRequest>,
    ) -> Result<Response<ListVolumesResponse>, Status> {
        let list = self.engine.volumes().list().await.map_err(to_status)?;
        let mut volumes: Vec<Volume> = list.into_iter().map(to_proto).collect();
        if !self.is_admin(request.extensions().get()) {
            for volume in &mut volumes {
                volume_credentials::redact_options(&mut volume.options);
            }
        }
        Ok(Response::new(ListVolumesResponse { volumes }))
    }

    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Result<Response<CreateVolumeResponse>, Status> {
        audit::set_object(&request, |request| format!("volume {}", request.name));
        let request = request.into_inner();
        name::validate_volume(&request.name)
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        let created = self
            .engine
            .volumes()
            .create(&request.name, "local", request.labels, request.options)
            .await;
        Ok(Response::new(CreateVolumeResponse {
            volume: Some(to_proto(created.map_err(to_status)?)),
        }))
    }

    async fn remove_volume(
        &self,
        request: Request<RemoveVolumeRequest>,
    ) -> Result<Response<RemoveVolumeResponse>, Status> {
        audit::set_object(&request, |request| format!("volume {}", request.name));
        let request = request.into_inner();
        match self.engine.volumes().remove(&request.name).await {
            Err(EngineError::VolumeNotFound(_)) if request.force => {}
            other => other.map_err(to_status)?,
        }
        Ok(Response::new(RemoveVolumeResponse {}))
    }
}

fn to_proto(volume: volume::Volume) -> Volume {
    Volume {
        name: volume.name,
        driver: "local".into(),
        labels: volume.labels,
        options: volume.options,
        mountpoint: volume.mountpoint.display().to_string(),
        created_at: Some(from_nanos(i64::try_from(volume.created_at).unwrap_or(i64::MAX))),
        anonymous: volume.anonymous,
    }
}

fn to_status(error: EngineError) -> Status {
    let message = swarm_api::sanitize::error_message(&error);
    match error {
        EngineError::VolumeNotFound(_) => Status::not_found(format!("{message} on this node")),
        EngineError::VolumeInUse { .. } => Status::failed_precondition(message),
        EngineError::InvalidVolume { .. } | EngineError::VolumeMount { .. } => {
            Status::invalid_argument(message)
        }
        _ => Status::internal(message),
    }
}
