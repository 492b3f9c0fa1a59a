//! Conversion of the `deploy.x-…` extension keys, which have no equivalent in the Compose
//! specification. Other tools ignore these keys, so files remain portable. The managers validate
//! the values.

use swarm_api::container::docker_socket;
use swarm_api::{Autoscale, Concurrency, Schedule, ServiceSpec, limits, service_spec::Mode};

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::view::View;

/// Key that sets the Docker API access level for containers that mount the Docker socket.
pub const DOCKER_SOCKET_KEY: &str = "x-docker-socket";

impl<'a> Converter<'a> {
    /// Applies the extension settings to `spec`, which must already have its mode set.
    pub fn apply_extensions(&mut self, deploy: &View<'a>, spec: &mut ServiceSpec) {
        let (is_replicated, is_job) = match spec.mode {
            Some(Mode::Replicated(_)) | None => (true, false),
            Some(Mode::ReplicatedJob(_)) => (true, true),
            Some(Mode::GlobalJob(_)) => (false, true),
            Some(Mode::Global(_)) => (false, false),
        };

        spec.schedule = self.schedule(deploy);
        spec.autoscale = self.autoscale(deploy);
        if let (Some(autoscale), Some(Mode::Replicated(mode))) = (&spec.autoscale, &mut spec.mode) {
            // The service starts within the bounds of its rule.
            mode.replicas = mode.replicas.min(autoscale.max).max(autoscale.min);
        }

        let singleton = self.report.field_or_default(deploy, "x-singleton", View::boolean);
        let access = self.report.field_or_default(deploy, DOCKER_SOCKET_KEY, |view| {
            view.parse_with(docker_socket::parse)
        });
        if let Some(task) = &mut spec.task {
            task.singleton = singleton;
            if let Some(container) = &mut task.container {
                container.set_docker_socket(access);
            }
        }

        spec.priority = self.report.field_or_default(deploy, "x-priority", View::integer);

        for (key, is_set, is_allowed, modes) in [
            ("x-schedule", spec.schedule.is_some(), is_job, "replicated-job or global-job"),
            ("x-autoscale", spec.autoscale.is_some(), is_replicated && !is_job, "replicated"),
            ("x-singleton", singleton, is_replicated, "replicated or replicated-job"),
        ] {
            if is_set && !is_allowed {
                let message = format!("{key} can only be used with {modes} mode");
                self.report.errors.push(deploy.error(message));
            }
        }
    }

    /// Parses `x-schedule`: either a five-field cron expression or a map.
    fn schedule(&mut self, deploy: &View<'a>) -> Option<Schedule> {
        let view = deploy.get("x-schedule")?;
        if matches!(view.node.value, Value::Scalar(_)) {
            let cron = self.report.ok_or_record(view.string())?;
            return Some(Schedule { cron, ..Schedule::default() });
        }

        self.report.ok_or_record(view.entries())?;
        let policies = [
            ("forbid", Concurrency::Forbid),
            ("allow", Concurrency::Allow),
            ("replace", Concurrency::Replace),
        ];

        let report = &mut *self.report;
        let cron = view.required("cron");
        let cron = report.ok_or_record(cron.and_then(|cron| cron.string()))?;
        let concurrency = report.parse_field(&view, "concurrency", |value| value.choice(&policies));
        Some(Schedule {
            cron,
            timezone: report.field_or_default(&view, "timezone", View::string),
            concurrency: concurrency.unwrap_or(Concurrency::Forbid).into(),
            history_limit: report.field_or_default(&view, "history", View::integer),
            timeout: report.parse_field(&view, "timeout", View::duration),
        })
    }

    fn autoscale(&mut self, deploy: &View<'a>) -> Option<Autoscale> {
        let view = deploy.get("x-autoscale")?;
        self.report.ok_or_record(view.entries())?;
        let report = &mut *self.report;
        let error_count = report.errors.len();
        if view.get("max").is_none() {
            report.errors.push(view.error("max is required"));
        }

        let parse_min = |view: &View<'_>| view.integer_in(0..=limits::MAX_REPLICAS);
        let parse_max = |view: &View<'_>| view.integer_in(1..=limits::MAX_REPLICAS);
        let parse_rate = |view: &View<'_>| view.integer_in(1..=u32::MAX);
        let rule = Autoscale {
            min: report.parse_field(&view, "min", parse_min).unwrap_or(1),
            max: report.parse_field(&view, "max", parse_max)?,
            cpu_percent: report.field_or_default(&view, "cpu", parse_percent),
            requests_per_second: report.field_or_default(&view, "rps", parse_rate),
            cooldown: report.parse_field(&view, "cooldown", View::duration),
            idle: report.parse_field(&view, "idle", View::duration),
        };

        // An invalid value was replaced by its default, which could cause a misleading error below.
        if report.errors.len() > error_count {
            return None;
        }
        report.ok_or_record(rule.validate().map_err(|error| view.error(error.to_string())))?;
        Some(rule)
    }
}

fn parse_percent(view: &View<'_>) -> Result<u32, Diagnostic> {
    let text = view.str()?;
    let allowed = limits::AUTOSCALE_PERCENT_RANGE;
    let number = text.strip_suffix('%').and_then(|number| number.parse::<u32>().ok());
    number.filter(|number| allowed.contains(number)).ok_or_else(|| {
        let min = allowed.start();
        let max = allowed.end();
        view.error(format!("must be from {min}% to {max}%, such as 70%, not \"{text}\""))
    })
}
