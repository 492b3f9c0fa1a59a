//! Authorizes peer-to-peer image transfers. This runs on the leader because workers do not have each other's tasks.

use swarm_api::{
    AuthorizeImageRequest, AuthorizeImageResponse, Node, Task, image_authorization_server, stack,
};
use swarm_raft_store::{Store, View};
use tonic::{Request, Response, Status};

/// Serves [`ImageAuthorization`](image_authorization_server::ImageAuthorization).
pub struct ImageAuthorizationService {
    pub store: Store,
}

#[tonic::async_trait]
impl image_authorization_server::ImageAuthorization for ImageAuthorizationService {
    async fn authorize_image(
        &self,
        request: Request<AuthorizeImageRequest>,
    ) -> Result<Response<AuthorizeImageResponse>, Status> {
        Ok(Response::new(authorize(&self.store.view(), request.get_ref())))
    }
}

fn authorize(view: &View, request: &AuthorizeImageRequest) -> AuthorizeImageResponse {
    // The task state is reported by the node itself, so the desired state must be checked too.
    let task = view.get::<Task>(&request.task_id).filter(|task| {
        task.node_id == request.node_id
            && view.get::<Node>(&task.node_id).is_some()
            && task.should_run()
            && !task.is_terminal()
            && task.container().is_some_and(|container| container.image == request.reference)
    });
    task.map_or_else(AuthorizeImageResponse::default, |task| AuthorizeImageResponse {
        allowed: true,
        access: task.image_access,
        stack: stack::namespace(task.service_annotations.as_ref()).to_owned(),
    })
}
