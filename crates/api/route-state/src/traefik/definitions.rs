//! Lookup of middleware by name. In Traefik, all services share one namespace. Here, a service that an operator has defined
//! provides middleware only to its own stack.

use std::collections::BTreeMap;

use swarm_api::Service;
use swarm_api::stack::stack_of;

use super::labels::{Labels, Name, Options};

/// A middleware and the service whose labels define it.
pub struct Definition<'a> {
    pub service: &'a Service,
    pub options: Options<'a>,
    /// Stack of the service. Each lookup compares it for all definitions of a name.
    stack: &'a str,
}

/// The middleware that the labels of all services define.
#[derive(Default)]
pub struct Definitions<'a>(BTreeMap<Name, Vec<Definition<'a>>>);

/// Returns whether the labels of `service` can affect the routes of other services.
pub fn defines_middleware(service: &Service) -> bool {
    Labels::of(service).is_some_and(|labels| !labels.middlewares.is_empty())
}

impl<'a> Definitions<'a> {
    /// Indexes `services`, the exposed services with their labels.
    pub fn new(services: impl Iterator<Item = (&'a Service, Labels<'a>)>) -> Self {
        let mut definitions = Self::default();
        for (service, labels) in services {
            let stack = stack_of(service);
            for (name, options) in labels.middlewares {
                definitions.0.entry(name).or_default().push(Definition { service, options, stack });
            }
        }
        definitions
    }

    /// Looks up `name` in the labels of `user`, of its stack, and of the services that only admins have defined, in this order.
    pub(super) fn find(&self, user: &Service, name: &Name) -> Result<&Definition<'a>, String> {
        let user_stack = stack_of(user);
        let distance = |definition: &Definition<'a>| {
            if definition.service.id == user.id {
                Some(0)
            } else if definition.stack == user_stack {
                Some(1)
            } else {
                definition.service.dns_scope.is_none().then_some(2)
            }
        };
        let all = self.0.get(name).map(Vec::as_slice).unwrap_or_default();
        let least = all.iter().filter_map(distance).min();
        let mut nearest = all.iter().filter(|d| least.is_some() && distance(d) == least);
        let name = &name.name;
        let first = nearest.next().ok_or_else(|| {
            format!(
                "middleware {name} is not defined: add labels for traefik.http.middlewares.{name} \
                 to a service of this stack or of an admin"
            )
        })?;
        match nearest.find(|other| !other.options.is_equivalent(&first.options)) {
            None => Ok(first),
            Some(other) => Err(format!(
                "services {} and {} define middleware {name} differently",
                first.service.spec_name(),
                other.service.spec_name()
            )),
        }
    }
}
