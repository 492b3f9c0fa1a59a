//! `depends_on`: what a service waits for, and in which order services are deployed.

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

/// One entry, with the key of the service that it names.
struct DependsOnEntry<'a> {
    key: String,
    condition: DependencyCondition,
    required: bool,
    view: View<'a>,
}

impl<'a> Converter<'a> {
    /// The services that the one at `view` waits for, by their names in the cluster.
    pub fn dependencies(&mut self, view: &View<'a>) -> Vec<Dependency> {
        let entries = self.report.field(view, "depends_on", parse_depends_on).unwrap_or_default();
        let mut dependencies = Vec::new();
        for entry in entries {
            if self.top_level("services", &entry.key).is_some() {
                let service = scoped_name(self.stack, &entry.key, None);
                dependencies.push(Dependency { service, condition: entry.condition.into() });
            } else if entry.required {
                let message = format!(
                    "ignored: there is no service \"{}\" in this stack to wait for",
                    entry.key
                );
                self.report.warn(&entry.view.node.position, &entry.view.path, message);
            }
        }
        dependencies
    }

    /// The keys of services that others wait for to complete.
    pub fn find_completion_deps(&self) -> BTreeSet<String> {
        let services = self.root.get("services").and_then(|s| s.entries().ok()).unwrap_or_default();
        // Unreadable values are reported where the service itself is converted.
        let entries = services
            .iter()
            .filter_map(|(_, service)| parse_depends_on(&service.get("depends_on")?).ok())
            .flatten();
        let needs_completion =
            |n: &DependsOnEntry<'_>| n.condition == DependencyCondition::ServiceCompleted;
        entries.filter(needs_completion).map(|n| n.key).collect()
    }

    /// Sorts services so that each comes after those that it depends on, and otherwise stays where it is. Circular dependencies
    /// are a problem.
    pub fn sort_by_dependencies(&mut self, services: Vec<StackService>) -> Vec<StackService> {
        let indices: BTreeMap<String, usize> = services.iter().map(service_name).zip(0..).collect();
        // The places of those that wait for each one, and for how many each one waits.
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
            let message = format!("depends_on leads in a circle: {}", keys.join(", "));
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
