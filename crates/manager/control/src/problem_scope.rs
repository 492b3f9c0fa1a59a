//! Selects the problems of one service, stack or task.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Problem, Service, Stack};
use swarm_raft_store::View;
use swarm_spec::volume::claim::find_mount;

use crate::operator::ownership::members;
use crate::service::causes::failed_dependencies;
use crate::task::find::service_or_task;

/// The objects whose problems a reference selects.
pub struct ProblemScope<'v> {
    stack: Option<String>,
    services: Vec<&'v Service>,
}

impl<'v> ProblemScope<'v> {
    /// Resolves the name of a service, the name of a stack, or another reference to a service or a
    /// task, in this order.
    pub fn resolve(view: &'v View, reference: &str, now: UnixTime) -> Result<Self, ApiError> {
        let members: Vec<&Service> = members::<Service>(view, reference).collect();
        let is_stack = !members.is_empty() || view.by_name::<Stack>(reference).is_some();
        if is_stack && view.by_name::<Service>(reference).is_none() {
            return Ok(Self { stack: Some(reference.to_owned()), services: members });
        }

        let (service, _) = service_or_task(view, reference).map_err(|error| match error {
            ApiError::NotFound(_) => {
                ApiError::NotFound(format!("no such task, service or stack: {reference}"))
            }
            error => error,
        })?;
        let mut services = vec![service];
        services.extend(failed_dependencies(view, service, now));
        Ok(Self { stack: None, services })
    }

    /// Returns the sorted names of the selected services.
    pub fn service_names(&self) -> Vec<String> {
        let names: BTreeSet<&str> = self.services.iter().map(|service| service.name()).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// Returns whether the problem concerns the stack, one of the services, or one of their volumes
    /// or routes.
    pub fn contains(&self, problem: &Problem) -> bool {
        let Some(object) = &problem.object else { return false };
        let is_stack = object.kind == Stack::NOUN && self.stack.as_ref() == Some(&object.name);
        if is_stack || self.stack.as_ref() == Some(&object.stack) {
            return true;
        }

        self.services.iter().any(|service| {
            let routes = swarm_api::ingress::route::effective_routes(service);
            match object.kind.as_str() {
                "service" => object.name == service.name(),
                "volume" => find_mount(service, &object.name).is_some(),
                "route" => routes.iter().any(|route| route.name() == object.name),
                _ => false,
            }
        })
    }
}
