//! Conversion of `deploy.resources` and the equivalent service-level keys, such as `mem_limit`.

use swarm_api::container::cgroup::quota_to_nano_cpus;
use swarm_api::{GenericResource, ResourceRequirements, Resources};
use swarm_spec::resource;

use super::Converter;
use super::cgroup::parse_micros;
use crate::diagnostic::Diagnostic;
use crate::view::View;

/// Accessor for one limit or reservation.
type Field = fn(&mut ResourceRequirements) -> &mut i64;

impl<'a> Converter<'a> {
    /// Parses the resource limits and reservations. Returns `None` if none of their keys is set.
    pub fn resources(
        &mut self,
        service: &View<'a>,
        deploy: &View<'a>,
    ) -> Option<ResourceRequirements> {
        let mut resources = self.deploy_resources(deploy);
        let report = &mut *self.report;

        // An invalid period is reported with the cgroup options.
        let period = service.get("cpu_period").and_then(|view| parse_micros(&view).ok());
        let quota = report.parse_field(service, "cpu_quota", parse_micros);
        let quota = quota.map(|quota| quota_to_nano_cpus(quota, period.unwrap_or(0)));
        let cpus = report.parse_field(service, "cpus", parse_cpus);
        let memory = report.parse_field(service, "mem_limit", View::size);
        let reserved = report.parse_field(service, "mem_reservation", View::size);
        let pids = report.parse_field(service, "pids_limit", parse_pids);

        // Each service-level key, its value, the setting that it must agree with, and its field.
        let values: [(&str, Option<i64>, &str, Field); 5] = [
            ("cpus", cpus, "deploy.resources.limits.cpus", |r| &mut limits(r).nano_cpus),
            ("cpu_quota", quota, "the CPU limit", |r| &mut limits(r).nano_cpus),
            ("mem_limit", memory, "deploy.resources.limits.memory", |r| {
                &mut limits(r).memory_bytes
            }),
            ("pids_limit", pids, "deploy.resources.limits.pids", |r| &mut limits(r).pids),
            ("mem_reservation", reserved, "deploy.resources.reservations.memory", |r| {
                &mut r.reservations.get_or_insert_default().memory_bytes
            }),
        ];

        for (key, value, other, field) in values {
            let Some(view) = service.get(key) else { continue };
            // As in Docker, 0 means that the value is not set.
            let Some(value) = value.filter(|value| *value != 0) else { continue };

            let previous = std::mem::replace(field(resources.get_or_insert_default()), value);
            if previous != 0 && previous != value {
                let message = format!("conflicts with {other}: remove one of them");
                report.errors.push(view.error(message));
            }
        }
        resources
    }

    fn deploy_resources(&mut self, deploy: &View<'a>) -> Option<ResourceRequirements> {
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
            nano_cpus: report.field_or_default(&view, "cpus", parse_cpus),
            memory_bytes: report.field_or_default(&view, "memory", View::size),
            pids: report.field_or_default(&view, "pids", parse_pids),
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

fn limits(resources: &mut ResourceRequirements) -> &mut Resources {
    resources.limits.get_or_insert_default()
}

fn parse_cpus(view: &View<'_>) -> Result<i64, Diagnostic> {
    view.parse_with(resource::parse_cpus)
}

fn parse_pids(view: &View<'_>) -> Result<i64, Diagnostic> {
    view.integer_in(-1..=i64::MAX)
}

fn parse_discrete_resource(item: &View<'_>) -> Result<GenericResource, Diagnostic> {
    let missing = || item.error("discrete_resource_spec with kind and value is required");
    let spec = item.get("discrete_resource_spec").ok_or_else(missing)?;
    let kind = spec.get("kind").ok_or_else(missing)?;
    let value = spec.get("value").ok_or_else(missing)?;
    let text = format!("{}={}", kind.str()?, value.str()?);
    resource::parse_generic(&text).map_err(|error| spec.error(error))
}
