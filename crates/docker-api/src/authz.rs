//! Authorization of operator requests to the local engine. Operators may only access containers of services in their own
//! stacks. Requests for cluster objects are forwarded on the operator's behalf and authorized by the managers.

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

/// Object types that exist only at cluster scope.
const CLUSTER_OBJECTS: [&str; 3] = ["configs", "secrets", "services"];
/// Container endpoints that only signal or wait for a container.
const LIFECYCLE_ENDPOINTS: [&str; 4] = ["kill", "restart", "stop", "wait"];
/// Container endpoints that expose a container's processes, files or network, and therefore any host access it has.
const ACCESS_ENDPOINTS: [&str; 6] =
    ["archive", "attach", "exec", "export", "port-forward", "resize"];

impl Api {
    /// Denies the node-local `action` if the caller is an operator.
    pub fn deny_operator(&self, action: &str) -> Result<()> {
        match self.user().filter(|user| !user.is_admin()) {
            Some(user) => Err(user.permission_denied(action)),
            None => Ok(()),
        }
    }

    /// Returns a container's task if `user` is allowed to modify its service.
    fn authorized_task(&self, user: &User, container: &str) -> Result<Arc<Task>> {
        let not_found = |_| Error::not_found(format!("No such container: {container}"));
        let state = self.engine().inspect(container).map_err(not_found)?;
        let id = state.task_labels().and_then(|labels| labels.get(TASK_LABEL));
        // Use the stack from the task assignment, because container labels are user-controlled.
        let task =
            (self.system_info().assignments)().tasks.into_iter().find(|task| Some(&task.id) == id);
        task.filter(|task| user.client.may_change_object(task.service_annotations.as_ref()))
            .ok_or_else(|| user.permission_denied(&format!("container {}", state.name)))
    }

    /// Denies access to a container that belongs to another stack or has host access. Checks the task spec, because the
    /// service may have changed since the task was created.
    fn check_container_access(&self, user: &User, container: &str) -> Result<()> {
        let task = self.authorized_task(user, container)?;
        let Some(host_access) = task.spec.as_deref().and_then(grant::first_host_access) else {
            return Ok(());
        };
        let (name, client) = (task.full_name(), &user.client.name);
        let message = format!(
            "container {name} has {host_access}: accessing it requires the admin role, but client \
             {client} is an operator"
        );
        Err(Error::new(StatusCode::FORBIDDEN, message))
    }
}

/// Middleware that denies requests not permitted for the operator role.
pub async fn authorize(State(api): State<Api>, request: Request, next: Next) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    match api.user().map_or(Ok(()), |user| check_request(&api, user, method, path)) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

/// Returns an error unless the operator `user` may make this request.
fn check_request(api: &Api, user: &User, method: &Method, path: &str) -> Result<()> {
    if access::is_read_only_route(method, path) {
        return Ok(());
    }
    match RequestKind::classify(method, path) {
        RequestKind::Cluster => Ok(()),
        RequestKind::Lifecycle(name) => api.authorized_task(user, name).map(drop),
        RequestKind::Access(name) => api.check_container_access(user, name),
        RequestKind::Exec(id) => {
            let exec = api.execs().get(id)?;
            // An operator can find the ID of an admin's exec instance by inspecting the container, so privileged
            // commands must be rejected here too.
            if exec.config.command.privileged {
                return Err(user.permission_denied("a privileged command"));
            }
            api.check_container_access(user, &exec.config.container)
        }
        RequestKind::Denied => Err(user.permission_denied(&format!("{method} {path}"))),
    }
}

/// Classification of a request that is not read-only.
#[derive(Debug, PartialEq)]
enum RequestKind<'a> {
    /// Authorized by the managers.
    Cluster,
    /// A request to one of the [`LIFECYCLE_ENDPOINTS`] of the named container.
    Lifecycle(&'a str),
    /// A request to one of the [`ACCESS_ENDPOINTS`] of the named container.
    Access(&'a str),
    /// A request for the exec instance with the given ID.
    Exec(&'a str),
    /// Any other request. Operators are always denied.
    Denied,
}

impl<'a> RequestKind<'a> {
    fn classify(method: &Method, path: &'a str) -> Self {
        let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
        match segments[..] {
            // Reject percent-encoded paths, which could decode to a different name in the handler.
            _ if path.contains('%') => Self::Denied,
            ["containers", name, verb] if LIFECYCLE_ENDPOINTS.contains(&verb) => {
                Self::Lifecycle(name)
            }
            ["containers", name, verb] if ACCESS_ENDPOINTS.contains(&verb) => Self::Access(name),
            ["exec", id, _] => Self::Exec(id),
            ["auth"] if *method == Method::POST => Self::Cluster,
            ["distribution", ..] if *method == Method::GET => Self::Cluster,
            // The handlers deny operations on node-local networks.
            ["networks", "create"] => Self::Cluster,
            ["networks", _] if *method == Method::DELETE => Self::Cluster,
            [kind, ..] if CLUSTER_OBJECTS.contains(&kind) => Self::Cluster,
            _ => Self::Denied,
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
            assert_eq!(classify(path), RequestKind::Denied, "{path}");
        }
        assert_eq!(
            RequestKind::classify(&Method::DELETE, "/networks/shop_net"),
            RequestKind::Cluster
        );
        assert_eq!(
            RequestKind::classify(&Method::DELETE, "/containers/web.1"),
            RequestKind::Denied
        );
    }
}
