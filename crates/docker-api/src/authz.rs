//! Authorization of operator requests to the local engine. Operators may only access containers of
//! services in their own stacks. Requests for cluster objects are forwarded on the operator's
//! behalf and authorized by the managers.

use std::sync::Arc;

use axum::http::StatusCode;
use swarm_api::{TASK_LABEL, Task};
use swarm_engine::ContainerState;
use swarm_spec::permission;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::route::{Effect, Match, Role, Scope};
use crate::user::User;

impl Api {
    /// Denies the node-local `action` if the caller is an operator.
    pub fn deny_operator(&self, action: &str) -> Result<()> {
        match self.user().filter(|user| !user.is_admin()) {
            Some(user) => Err(user.permission_denied(action)),
            None => Ok(()),
        }
    }

    /// Returns whether the caller may run commands in the container. Such a caller can read
    /// everything in the container anyway, so nothing from inside it needs to be hidden.
    pub fn may_exec(&self, container: &ContainerState) -> bool {
        if self.is_read_only() {
            return false;
        }

        match self.user().filter(|user| !user.is_admin()) {
            Some(operator) => self.check_container_access(operator, &container.id).is_ok(),
            None => true,
        }
    }

    /// Returns a container and its task if `user` is allowed to restart its service.
    pub fn authorized_task(
        &self,
        user: &User,
        container: &str,
    ) -> Result<(ContainerState, Arc<Task>)> {
        let state = self
            .engine()
            .inspect(container)
            .map_err(|_| Error::not_found(format!("No such container: {container}")))?;
        let task_id = state.task_labels().and_then(|labels| labels.get(TASK_LABEL));

        // Use the stack from the task assignment, because container labels are user-controlled.
        let tasks = (self.system_info().assignments)().tasks;
        match tasks.into_iter().find(|task| Some(&task.id) == task_id) {
            Some(task) if user.client.may_restart_object(task.service_annotations.as_ref()) => {
                Ok((state, task))
            }
            _ => Err(user.permission_denied(&format!("container {}", state.name))),
        }
    }

    /// Denies access to the inside of a container, unless `user` may change its stack and the
    /// container is confined like every task of a restricted stack.
    fn check_container_access(&self, user: &User, container: &str) -> Result<()> {
        let (state, task) = self.authorized_task(user, container)?;
        let name = task.full_name();
        if !user.client.may_change_object(task.service_annotations.as_ref()) {
            return Err(user.permission_denied(&format!("container {name}")));
        }

        // The container can be older than the stack's policy, or be an admin's debugging session.
        // Only the container shows whether `auto` has fallen back to the host's user namespace.
        let access = match task.spec.as_deref().and_then(permission::first_host_access) {
            Some(access) => access,
            None if state.spec().users.is_none() => {
                "the host's user namespace (see 'service update --userns private')".to_owned()
            }
            None => return Ok(()),
        };

        let client = &user.client.name;
        let message = format!(
            "container {name} has {access}: accessing it requires the admin role, but client \
             {client} is an operator"
        );
        Err(Error::new(StatusCode::FORBIDDEN, message))
    }
}

/// Adds the missing right to the denial of a request that only reads from inside a container. A
/// caller who may read everything else would not expect `docker top` to be denied.
pub fn explain_denial(matched: &Match, error: Error) -> Error {
    let reads_contents = matched.role() == Role::Operator(Scope::Contents)
        && matched.route.is_some_and(|route| route.effect == Effect::ReadOnly);
    if !reads_contents || error.status != StatusCode::FORBIDDEN {
        return error;
    }

    let message = format!("{error}; this request needs the right to exec into the container");
    Error::new(error.status, message)
}

/// Returns an error unless `user`, an admin or operator, may make the request.
pub fn authorize(api: &Api, user: &User, matched: &Match) -> Result<()> {
    if user.is_admin() {
        return Ok(());
    }

    let scope = match matched.role() {
        Role::Viewer => return Ok(()),
        // The handler checks the decoded name.
        Role::Operator(Scope::Images) => Scope::Images,
        // The other objects that operators can modify have no names that require percent-encoding.
        Role::Operator(scope) if !matched.path.contains('%') => scope,
        Role::Operator(_) | Role::Admin => return Err(user.permission_denied(&matched.to_string())),
    };

    match scope {
        Scope::Managers | Scope::Images => Ok(()),
        Scope::Lifecycle => api.authorized_task(user, &matched.name).map(drop),
        Scope::Contents => api.check_container_access(user, &matched.name),
        Scope::ExecInstance => {
            let exec = api.execs().get(&matched.name)?;
            // An operator can find the ID of an admin's exec instance by inspecting the container,
            // so privileged commands must be rejected here too.
            if exec.config.command.privileged {
                return Err(user.permission_denied("a privileged command"));
            }
            api.check_container_access(user, &exec.config.container)
        }
    }
}
