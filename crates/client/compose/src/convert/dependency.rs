//! Conversion of `depends_on`, and the resulting deployment order of services.

use std::collections::BTreeSet;

use swarm_api::{Dependency, DependencyCondition};

use super::start_order::StartOrder;
use super::{Converter, service_name};
use crate::diagnostic::Diagnostic;
use crate::stack::StackService;
use crate::view::View;

const CONDITIONS: [(&str, DependencyCondition); 3] = [
    ("service_started", DependencyCondition::ServiceStarted),
    ("service_healthy", DependencyCondition::ServiceHealthy),
    ("service_completed_successfully", DependencyCondition::ServiceCompleted),
];

/// A `depends_on` entry. `key` identifies the referenced service.
struct DependsOnEntry<'a> {
    key: String,
    /// `None` in the short form, which only orders startup.
    condition: Option<DependencyCondition>,
    required: bool,
    restart: bool,
    view: View<'a>,
}

impl<'a> Converter<'a> {
    /// Returns the dependencies of the service at `view`, using cluster service names.
    pub fn dependencies(&mut self, view: &View<'a>) -> Vec<Dependency> {
        let entries =
            self.report.parse_field(view, "depends_on", parse_depends_on).unwrap_or_default();
        let mut dependencies = Vec::new();
        for entry in entries {
            if self.top_level_object("services", &entry.key).is_some() {
                let service = service_name(self.stack, &entry.key);
                dependencies.push(Dependency {
                    service,
                    condition: entry.condition.unwrap_or_default().into(),
                    ordering_only: entry.condition.is_none() && !entry.restart,
                    restart: entry.restart,
                });
            } else if entry.required {
                let message =
                    format!("ignored: service \"{}\" is not defined in this stack", entry.key);
                self.report.warn(&entry.view.node.position, &entry.view.path, message);
            }
        }
        dependencies
    }

    /// Returns the keys of services referenced with `service_completed_successfully`.
    pub fn find_must_complete_services(&self) -> BTreeSet<String> {
        let services = self.root.get("services").and_then(|s| s.entries().ok()).unwrap_or_default();
        // Invalid values are reported when the dependent service is converted.
        let entries = services
            .iter()
            .filter_map(|(_, service)| parse_depends_on(&service.get("depends_on")?).ok())
            .flatten();
        let needs_completion =
            |n: &DependsOnEntry<'_>| n.condition == Some(DependencyCondition::ServiceCompleted);
        entries.filter(needs_completion).map(|n| n.key).collect()
    }

    /// Sorts services topologically, otherwise preserving their order. A cycle is broken at a dependency without a
    /// condition, with a warning. A cycle of explicit conditions is an error.
    pub fn sort_by_dependencies(&mut self, mut services: Vec<StackService>) -> Vec<StackService> {
        let mut order = StartOrder::new(&services);
        while let Some(cycle) = order.next_cycle() {
            let keys: Vec<&str> =
                cycle.iter().map(|(index, _)| services[*index].key.as_str()).collect();
            let message = format!("circular dependency in depends_on: {}", keys.join(", "));
            let Some(&(from, to)) = cycle.iter().rev().find(|edge| order.is_ordering_only(**edge))
            else {
                self.report.errors.push(self.root.error(message));
                return services;
            };
            order.remove_dependency((from, to));
            let (name, key) = (services[to].spec.name().to_owned(), services[to].key.clone());
            services[from].spec.depends_on.retain(|dependency| dependency.service != name);
            let service = self.top_level_object("services", &services[from].key);
            let entries = service.and_then(|s| parse_depends_on(&s.get("depends_on")?).ok());
            let entry = entries.into_iter().flatten().find(|entry| entry.key == key);
            let view = entry.map_or_else(|| self.root.clone(), |entry| entry.view);
            self.report.warn(&view.node.position, &view.path, format!("ignored: {message}"));
        }
        let mut services: Vec<_> = services.into_iter().map(Some).collect();
        order.into_indices().into_iter().filter_map(|index| services[index].take()).collect()
    }
}

fn parse_depends_on<'a>(view: &View<'a>) -> Result<Vec<DependsOnEntry<'a>>, Diagnostic> {
    let parse_entry = |key: &str, view: View<'a>| {
        view.entries()?;
        let condition = view.get("condition").map(|v| v.choice(&CONDITIONS)).transpose()?;
        let required = view.get("required").map(|v| v.boolean()).transpose()?;
        let restart = view.get("restart").map(|v| v.boolean()).transpose()?;
        Ok(DependsOnEntry {
            key: key.to_owned(),
            condition,
            required: required.unwrap_or(true),
            restart: restart.unwrap_or(false),
            view,
        })
    };
    view.entries()?.into_iter().map(|(entry, view)| parse_entry(&entry.key, view)).collect()
}
