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
const OF_CLUSTER: [&str; 3] = ["configs", "secrets", "services"];
/// Container endpoints that only signal or wait for the container.
const LIFECYCLE: [&str; 4] = ["kill", "restart", "stop", "wait"];
/// Container endpoints that reach its processes, files or network, and with them its host access.
const ENTRY: [&str; 6] = ["archive", "attach", "exec", "export", "port-forward", "resize"];

impl Api {
    /// Refuses an operator what concerns this node and not the cluster.
    pub fn refuse_operator(&self, what: &str) -> Result<()> {
        match self.user().filter(|user| !user.is_admin()) {
            Some(user) => Err(user.refusal(what)),
            None => Ok(()),
        }
    }

    /// Returns the task of a container if `user` may change its service.
    fn own_task(&self, user: &User, container: &str) -> Result<Arc<Task>> {
        let missing = |_| Error::not_found(format!("No such container: {container}"));
        let found = self.engine().inspect(container).map_err(missing)?;
        let id = found.task_labels().and_then(|labels| labels.get(TASK_LABEL));
        // The stack comes from the managers' assignment: users choose a container's labels.
        let task = (self.facts().assigned)().tasks.into_iter().find(|task| Some(&task.id) == id);
        task.filter(|task| user.client.may_change_object(task.service_annotations.as_ref()))
            .ok_or_else(|| user.refusal(&format!("container {}", found.name)))
    }

    /// Denies entry to a container of another stack, or with host access. The task's own spec
    /// decides, because the service may have changed since the task was created.
    fn check_entry(&self, user: &User, container: &str) -> Result<()> {
        let task = self.own_task(user, container)?;
        let Some(access) = task.spec.as_deref().and_then(grant::host_access) else { return Ok(()) };
        let (name, client) = (task.full_name(), &user.client.name);
        let text = format!(
            "container {name} has {access}: entering it requires an admin, and client {client} is \
             an operator"
        );
        Err(Error::new(StatusCode::FORBIDDEN, text))
    }
}

/// Refuses an operator what is beyond his role.
pub async fn judge(State(api): State<Api>, request: Request, next: Next) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    match api.user().map_or(Ok(()), |user| check(&api, user, method, path)) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

fn check(api: &Api, user: &User, method: &Method, path: &str) -> Result<()> {
    if access::shows(method, path) {
        return Ok(());
    }
    match Call::of(method, path) {
        Call::OfManagers => Ok(()),
        Call::Lifecycle(name) => api.own_task(user, name).map(drop),
        Call::Entry(name) => api.check_entry(user, name),
        Call::Exec(id) => {
            let exec = api.execs().get(id)?;
            // An admin may have created it, and its id is visible in the container's state.
            if exec.wanted.command.privileged {
                return Err(user.refusal("a privileged command"));
            }
            api.check_entry(user, &exec.wanted.container)
        }
        Call::Other => Err(user.refusal(&format!("{method} {path}"))),
    }
}

/// What a call that is more than a look is about.
#[derive(Debug, PartialEq)]
enum Call<'a> {
    /// The managers judge it.
    OfManagers,
    /// A [`LIFECYCLE`] endpoint of this container.
    Lifecycle(&'a str),
    /// An [`ENTRY`] endpoint of this container.
    Entry(&'a str),
    /// A command in a container, by its id.
    Exec(&'a str),
    Other,
}

impl<'a> Call<'a> {
    fn of(method: &Method, path: &'a str) -> Self {
        let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
        match parts[..] {
            // An encoded name could be read as another one further on.
            _ if path.contains('%') => Self::Other,
            ["containers", name, verb] if LIFECYCLE.contains(&verb) => Self::Lifecycle(name),
            ["containers", name, verb] if ENTRY.contains(&verb) => Self::Entry(name),
            ["exec", id, _] => Self::Exec(id),
            ["auth"] if *method == Method::POST => Self::OfManagers,
            ["distribution", ..] if *method == Method::GET => Self::OfManagers,
            // Those of a node are refused where they are told from the cluster's.
            ["networks", "create"] => Self::OfManagers,
            ["networks", _] if *method == Method::DELETE => Self::OfManagers,
            [kind, ..] if OF_CLUSTER.contains(&kind) => Self::OfManagers,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operator_works_in_containers_and_neither_makes_nor_changes_them() {
        let call = |path: &'static str| Call::of(&Method::POST, path);
        assert_eq!(call("/containers/web.1/exec"), Call::Entry("web.1"));
        assert_eq!(call("/containers/web.1/port-forward"), Call::Entry("web.1"));
        assert_eq!(call("/containers/web.1/kill"), Call::Lifecycle("web.1"));
        assert_eq!(call("/exec/abc/start"), Call::Exec("abc"));
        for path in ["/auth", "/services/create", "/services/web/update", "/networks/create"] {
            assert_eq!(call(path), Call::OfManagers, "{path}");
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
            assert_eq!(call(path), Call::Other, "{path}");
        }
        assert_eq!(Call::of(&Method::DELETE, "/networks/shop_net"), Call::OfManagers);
        assert_eq!(Call::of(&Method::DELETE, "/containers/web.1"), Call::Other);
    }
}
