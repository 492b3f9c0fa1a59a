//! What an operator may do with the engine of a node: work in the containers of its stacks' services. What concerns the cluster's
//! objects is passed on in the operator's name, and judged by the managers.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use swarm_api::{TASK_LABEL, Task, grant};

use crate::access;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::user::User;

/// Kinds of objects that are the cluster's alone.
const CLUSTER_OBJECTS: [&str; 3] = ["configs", "secrets", "services"];
/// Container endpoints that only signal or wait for the container.
const LIFECYCLE_ENDPOINTS: [&str; 4] = ["kill", "restart", "stop", "wait"];
/// Container endpoints that reach its processes, files or network, and with them its host access.
const ACCESS_ENDPOINTS: [&str; 6] =
    ["archive", "attach", "exec", "export", "port-forward", "resize"];

impl Api {
    /// Refuses an operator what concerns this node and not the cluster.
    pub fn deny_operator(&self, action: &str) -> Result<()> {
        match self.user().filter(|user| !user.is_admin()) {
            Some(user) => Err(user.permission_denied(action)),
            None => Ok(()),
        }
    }

    /// Returns the task of a container if `user` may change its service.
    fn authorized_task(&self, user: &User, container: &str) -> Result<Arc<Task>> {
        let not_found = |_| Error::not_found(format!("No such container: {container}"));
        let state = self.engine().inspect(container).map_err(not_found)?;
        let id = state.task_labels().and_then(|labels| labels.get(TASK_LABEL));
        // The stack comes from the managers' assignment: users choose a container's labels.
        let task =
            (self.system_info().assignments)().tasks.into_iter().find(|task| Some(&task.id) == id);
        task.filter(|task| user.client.may_change_object(task.service_annotations.as_ref()))
            .ok_or_else(|| user.permission_denied(&format!("container {}", state.name)))
    }

    /// Denies entry to a container of another stack, or with host access. The task's own spec
    /// decides, because the service may have changed since the task was created.
    fn check_access(&self, user: &User, container: &str) -> Result<()> {
        let task = self.authorized_task(user, container)?;
        let Some(access) = task.spec.as_deref().and_then(grant::host_access) else { return Ok(()) };
        let (name, client) = (task.full_name(), &user.client.name);
        let message = format!(
            "container {name} has {access}: entering it requires an admin, and client {client} is \
             an operator"
        );
        Err(Error::new(StatusCode::FORBIDDEN, message))
    }
}

/// Refuses an operator what is beyond his role.
pub async fn authorize(State(api): State<Api>, request: Request, next: Next) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    match api.user().map_or(Ok(()), |user| check(&api, user, method, path)) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

fn check(api: &Api, user: &User, method: &Method, path: &str) -> Result<()> {
    if access::is_read_only_route(method, path) {
        return Ok(());
    }
    match RequestKind::classify(method, path) {
        RequestKind::Cluster => Ok(()),
        RequestKind::Lifecycle(name) => api.authorized_task(user, name).map(drop),
        RequestKind::Access(name) => api.check_access(user, name),
        RequestKind::Exec(id) => {
            let exec = api.execs().get(id)?;
            // An admin may have created it, and its id is visible in the container's state.
            if exec.config.command.privileged {
                return Err(user.permission_denied("a privileged command"));
            }
            api.check_access(user, &exec.config.container)
        }
        RequestKind::Other => Err(user.permission_denied(&format!("{method} {path}"))),
    }
}

/// What a call that is more than a look is about.
#[derive(Debug, PartialEq)]
enum RequestKind<'a> {
    /// The managers judge it.
    Cluster,
    /// A [`LIFECYCLE`] endpoint of this container.
    Lifecycle(&'a str),
    /// An [`ENTRY`] endpoint of this container.
    Access(&'a str),
    /// A command in a container, by its id.
    Exec(&'a str),
    Other,
}

impl<'a> RequestKind<'a> {
    fn classify(method: &Method, path: &'a str) -> Self {
        let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
        match parts[..] {
            // An encoded name could be read as another one further on.
            _ if path.contains('%') => Self::Other,
            ["containers", name, verb] if LIFECYCLE_ENDPOINTS.contains(&verb) => {
                Self::Lifecycle(name)
            }
            ["containers", name, verb] if ACCESS_ENDPOINTS.contains(&verb) => Self::Access(name),
            ["exec", id, _] => Self::Exec(id),
            ["auth"] if *method == Method::POST => Self::Cluster,
            ["distribution", ..] if *method == Method::GET => Self::Cluster,
            // Those of a node are refused where they are told from the cluster's.
            ["networks", "create"] => Self::Cluster,
            ["networks", _] if *method == Method::DELETE => Self::Cluster,
            [kind, ..] if CLUSTER_OBJECTS.contains(&kind) => Self::Cluster,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_operator_requests() {
        let classify = |path: &'static str| RequestKind::classify(&Method::POST, path);
        assert_eq!(classify("/containers/web.1/exec"), RequestKind::Access("web.1"));
        assert_eq!(classify("/containers/web.1/port-forward"), RequestKind::Access("web.1"));
        assert_eq!(classify("/containers/web.1/kill"), RequestKind::Lifecycle("web.1"));
        assert_eq!(classify("/exec/abc/start"), RequestKind::Exec("abc"));
        for path in ["/auth", "/services/create", "/services/web/update", "/networks/create"] {
            assert_eq!(classify(path), RequestKind::Cluster, "{path}");
        }
        for path in [
            "/containers/create",
            "/containers/web.1/start",
            "/containers/web.1/update",
            "/containers/%77eb/exec",
            "/images/load",
            "/networks/prune",
            "/networks/x/connect",
            "/swarm/leave",
            "/nodes/m1/update",
            "/volumes/create",
            "/build",
        ] {
            assert_eq!(classify(path), RequestKind::Other, "{path}");
        }
        assert_eq!(
            RequestKind::classify(&Method::DELETE, "/networks/shop_net"),
            RequestKind::Cluster
        );
        assert_eq!(RequestKind::classify(&Method::DELETE, "/containers/web.1"), RequestKind::Other);
    }
}
