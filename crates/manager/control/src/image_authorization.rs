//! Authorizes peer-to-peer image transfers. This runs on the leader because workers do not have
//! each other's tasks.

use swarm_api::id::Id;
use swarm_api::{ImageAccess, ImagePrefetch, Node, Task, stack};
use swarm_raft_store::{Store, View};
use swarm_rpc::{AuthorizeImageRequest, AuthorizeImageResponse, image_authorization_server};
use tonic::{Request, Response, Status};

/// Serves [`ImageAuthorization`](image_authorization_server::ImageAuthorization).
pub struct ImageAuthorizationService {
    pub store: Store,
}

impl image_authorization_server::ImageAuthorization for ImageAuthorizationService {
    async fn authorize_image(
        &self,
        request: Request<AuthorizeImageRequest>,
    ) -> Result<Response<AuthorizeImageResponse>, Status> {
        Ok(Response::new(authorize(&self.store.view(), request.get_ref())))
    }
}

fn authorize(view: &View, request: &AuthorizeImageRequest) -> AuthorizeImageResponse {
    let denied = AuthorizeImageResponse::default();
    if request.task_id.is_empty() {
        let node = view.get::<Node>(Id::new(&request.node_id));
        let copy = node.and_then(|node| node.image_copy(&request.reference));
        return AuthorizeImageResponse {
            allowed: copy.is_some_and(|copy| !copy.is_present),
            access: ImageAccess::Repository.into(),
            ..denied
        };
    }

    let Some(task) = view.get::<Task>(Id::new(&request.task_id)) else { return denied };

    // The task state is reported by the node itself, so the desired state must be checked too.
    let is_active_on_node = task.node_id == request.node_id
        && view.node_of(task).is_some()
        && task.should_run()
        && !task.is_terminal();
    if !is_active_on_node {
        return denied;
    }

    let prefetch = task.image_prefetch(&request.reference).map(ImagePrefetch::allowed_sources);
    let Some(access) = task.image_access_for(&request.reference).or(prefetch) else {
        return denied;
    };
    AuthorizeImageResponse {
        allowed: true,
        access: access.into(),
        stack: stack::namespace(task.service_annotations.as_ref()).to_owned(),
    }
}
