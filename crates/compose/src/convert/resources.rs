//! Conversion of `deploy.resources`.

use swarm_api::{GenericResource, ResourceRequirements, Resources, resource};

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Parses the resource limits and reservations. Returns `None` if `deploy.resources` is not set.
    pub fn resources(&mut self, deploy: &View<'a>) -> Option<ResourceRequirements> {
        let view = deploy.get("resources")?;
        self.report.ok_or_record(view.entries())?;
        let limits = self.resource_values(&view, "limits");
        let mut reservations = self.resource_values(&view, "reservations");
        if let (Some(reserved), Some(view)) = (&mut reservations, view.get("reservations")) {
            reserved.generic = self.generic_resources(&view);
        }
        Some(ResourceRequirements { limits, reservations })
    }

    fn resource_values(&mut self, resources: &View<'a>, key: &str) -> Option<Resources> {
        let view = resources.get(key)?;
        self.report.ok_or_record(view.entries())?;
        let report = &mut *self.report;
        Some(Resources {
            nano_cpus: report
                .parse_field(&view, "cpus", |v| v.parse_with(resource::parse_cpus))
                .unwrap_or_default(),
            memory_bytes: report.parse_field(&view, "memory", View::size).unwrap_or_default(),
            pids: report.parse_field(&view, "pids", View::integer).unwrap_or_default(),
            generic: Vec::new(),
        })
    }

    fn generic_resources(&mut self, reservations: &View<'a>) -> Vec<GenericResource> {
        let items = self.report.list_items(reservations, "generic_resources");
        items
            .iter()
            .filter_map(|item| self.report.ok_or_record(parse_discrete_resource(item)))
            .collect()
    }
}

fn parse_discrete_resource(item: &View<'_>) -> Result<GenericResource, Diagnostic> {
    let missing = || item.error("discrete_resource_spec with kind and value is required");
    let spec = item.get("discrete_resource_spec").ok_or_else(missing)?;
    let kind = spec.get("kind").ok_or_else(missing)?;
    let value = spec.get("value").ok_or_else(missing)?;
    let text = format!("{}={}", kind.str()?, value.str()?);
    resource::parse_generic(&text).map_err(|error| spec.error(error))
}
