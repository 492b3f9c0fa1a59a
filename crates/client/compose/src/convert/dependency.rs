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
        let entries = self.report.field_or_default(view, "depends_on", parse_depends_on);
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
        let mut keys = BTreeSet::new();
        let services = self.root.get("services").and_then(|section| section.entries().ok());
        for (_, service) in services.unwrap_or_default() {
            for entry in valid_depends_on(&service) {
                if entry.condition == Some(DependencyCondition::ServiceCompleted) {
                    keys.insert(entry.key);
                }
            }
        }
        keys
    }

    /// Sorts services topologically, otherwise preserving their order. A cycle is broken at a
    /// dependency without a condition, with a warning. A cycle of explicit conditions is an error.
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
            let name = services[to].spec.name().to_owned();
            services[from].spec.depends_on.retain(|dependency| dependency.service != name);

            // A dependency that a key such as `links` implies has no entry to point to.
            let view = self.depends_on_view(&services[from].key, &services[to].key);
            let view = view.as_ref().unwrap_or(&self.root);
            self.report.warn(&view.node.position, &view.path, format!("ignored: {message}"));
        }

        let mut services: Vec<_> = services.into_iter().map(Some).collect();
        order.into_indices().into_iter().filter_map(|index| services[index].take()).collect()
    }

    /// Returns the entry for `dependency` in the `depends_on` of the service `key`.
    fn depends_on_view(&self, key: &str, dependency: &str) -> Option<View<'a>> {
        let service = self.top_level_object("services", key)?;
        let entry = valid_depends_on(&service).into_iter().find(|entry| entry.key == dependency)?;
        Some(entry.view)
    }
}

/// Returns the `depends_on` entries of `service`, or none if the value is invalid. That error is
/// reported when the service is converted.
fn valid_depends_on<'a>(service: &View<'a>) -> Vec<DependsOnEntry<'a>> {
    let Some(view) = service.get("depends_on") else { return Vec::new() };
    parse_depends_on(&view).unwrap_or_default()
}

fn parse_depends_on<'a>(view: &View<'a>) -> Result<Vec<DependsOnEntry<'a>>, Diagnostic> {
    let mut entries = Vec::new();
    for (entry, view) in view.entries()? {
        view.entries()?;
        entries.push(DependsOnEntry {
            key: entry.key.clone(),
            condition: view.parse_optional("condition", |value| value.choice(&CONDITIONS))?,
            required: view.parse_optional("required", View::boolean)?.unwrap_or(true),
            restart: view.parse_or_default("restart", View::boolean)?,
            view,
        });
    }
    Ok(entries)
}
