//! Conversion of `depends_on`, and the resulting deployment order of services.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Dependency, DependencyCondition};

use super::{Converter, scoped_name};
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
    condition: DependencyCondition,
    required: bool,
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
                let service = scoped_name(self.stack, &entry.key, None);
                dependencies.push(Dependency { service, condition: entry.condition.into() });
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
            |n: &DependsOnEntry<'_>| n.condition == DependencyCondition::ServiceCompleted;
        entries.filter(needs_completion).map(|n| n.key).collect()
    }

    /// Sorts services topologically, otherwise preserving their order. Reports an error for circular dependencies.
    pub fn sort_by_dependencies(&mut self, services: Vec<StackService>) -> Vec<StackService> {
        let indices: BTreeMap<String, usize> = services.iter().map(service_name).zip(0..).collect();
        // For each service, record the indices of its dependents and its number of unresolved dependencies.
        let mut dependents = vec![Vec::new(); services.len()];
        let mut in_degree = vec![0; services.len()];
        for (index, service) in services.iter().enumerate() {
            let dependencies =
                service.spec.depends_on.iter().filter_map(|d| indices.get(&d.service));
            for dependency in dependencies {
                dependents[*dependency].push(index);
                in_degree[index] += 1;
            }
        }
        let ready = in_degree.iter().enumerate().filter(|(_, in_degree)| **in_degree == 0);
        let mut ready: BTreeSet<usize> = ready.map(|(index, _)| index).collect();
        let mut remaining: Vec<_> = services.into_iter().map(Some).collect();
        let mut ordered = Vec::with_capacity(remaining.len());
        while let Some(index) = ready.pop_first() {
            ordered.extend(remaining[index].take());
            for next in std::mem::take(&mut dependents[index]) {
                in_degree[next] -= 1;
                if in_degree[next] == 0 {
                    ready.insert(next);
                }
            }
        }
        let remaining: Vec<StackService> = remaining.into_iter().flatten().collect();
        if !remaining.is_empty() {
            let keys: Vec<&str> = remaining.iter().map(|s| s.key.as_str()).collect();
            let message = format!("circular dependency in depends_on: {}", keys.join(", "));
            self.report.errors.push(self.root.error(message));
        }
        ordered.extend(remaining);
        ordered
    }
}

fn service_name(service: &StackService) -> String {
    service.spec.annotations.as_ref().map_or_else(String::new, |a| a.name.clone())
}

fn parse_depends_on<'a>(view: &View<'a>) -> Result<Vec<DependsOnEntry<'a>>, Diagnostic> {
    let parse_entry = |key: &str, view: View<'a>| {
        view.entries()?;
        let condition = view.get("condition").map(|v| v.choice(&CONDITIONS)).transpose()?;
        let required = view.get("required").map(|v| v.boolean()).transpose()?;
        Ok(DependsOnEntry {
            key: key.to_owned(),
            condition: condition.unwrap_or_default(),
            required: required.unwrap_or(true),
            view,
        })
    };
    view.entries()?.into_iter().map(|(entry, view)| parse_entry(&entry.key, view)).collect()
}
