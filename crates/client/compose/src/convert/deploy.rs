//! Conversion of `deploy` (replicas, placement and update policy) and the related service-level
//! keys `restart`, `scale` and `platform`.

use swarm_api::service::constraint;
use swarm_api::service::constraint::Constraint;
use swarm_api::{
    EndpointMode, FailureAction, GlobalJobMode, GlobalMode, Placement, PlacementPreference,
    Platform, ReplicatedJobMode, ReplicatedMode, RestartCondition, RestartPolicy, UpdateConfig,
    UpdateOrder, limits, service_spec::Mode,
};

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Returns the service mode. `default_to_job` selects `replicated-job` if no mode is specified.
    /// It is set for cron jobs and for services listed in `depends_on` with
    /// `service_completed_successfully`.
    pub fn mode(&mut self, service: &View<'a>, deploy: &View<'a>, default_to_job: bool) -> Mode {
        let single_replica = ReplicatedMode { replicas: 1 };
        let single_run = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
        let modes = [
            ("replicated", Mode::Replicated(single_replica)),
            ("global", Mode::Global(GlobalMode {})),
            ("replicated-job", Mode::ReplicatedJob(single_run)),
            ("global-job", Mode::GlobalJob(GlobalJobMode {})),
        ];
        let default = if default_to_job {
            Mode::ReplicatedJob(single_run)
        } else {
            Mode::Replicated(single_replica)
        };
        let mode = self
            .report
            .parse_field(deploy, "mode", |value| value.choice(&modes))
            .unwrap_or(default);

        let parse_count = |view: &View<'_>| view.integer_in(0..=limits::MAX_REPLICAS);
        let replicas = self.report.parse_field(deploy, "replicas", parse_count);
        let scale = self.report.parse_field(service, "scale", parse_count);
        if let (Some(replicas), Some(scale)) = (replicas, scale)
            && replicas != scale
        {
            let message = format!(
                "scale ({scale}) conflicts with deploy.replicas ({replicas}): remove one of them"
            );
            self.report.errors.push(service.error(message));
        }

        let Some(replicas) = replicas.or(scale) else { return mode };
        match mode {
            Mode::Replicated(_) => Mode::Replicated(ReplicatedMode { replicas }),
            // As in Docker, the replicas of a job are both its concurrency and its completions.
            Mode::ReplicatedJob(_) => Mode::ReplicatedJob(ReplicatedJobMode {
                max_concurrent: replicas,
                total_completions: replicas,
            }),
            Mode::Global(_) | Mode::GlobalJob(_) => {
                let message = "replicas can only be used with replicated or replicated-job mode";
                self.report.errors.push(deploy.error(message));
                mode
            }
        }
    }

    /// Parses `deploy.endpoint_mode`, which defaults to `vip`.
    pub fn endpoint_mode(&mut self, deploy: &View<'a>) -> EndpointMode {
        let modes = [("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::Dnsrr)];
        self.report.field_or_default(deploy, "endpoint_mode", |value| value.choice(&modes))
    }

    /// Parses `update_config` or `rollback_config`.
    pub fn update_config(
        &mut self,
        deploy: &View<'a>,
        key: &str,
        is_job: bool,
    ) -> Option<UpdateConfig> {
        let view = deploy.get(key)?;
        self.report.ok_or_record(view.entries())?;

        if is_job {
            let message = "update and rollback configuration is not supported for jobs";
            self.report.errors.push(view.error(message));
            return None;
        }

        let actions = [
            ("pause", FailureAction::FailurePause),
            ("continue", FailureAction::FailureContinue),
            ("rollback", FailureAction::FailureRollback),
        ];
        let orders =
            [("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)];

        let report = &mut *self.report;
        let action = report.parse_field(&view, "failure_action", |value| value.choice(&actions));
        let order = report.parse_field(&view, "order", |value| value.choice(&orders));
        Some(UpdateConfig {
            parallelism: report.parse_field(&view, "parallelism", View::integer).unwrap_or(1),
            delay: report.parse_field(&view, "delay", View::duration),
            failure_action: action.unwrap_or_default().into(),
            monitor: report.parse_field(&view, "monitor", View::duration),
            max_failure_ratio: report.field_or_default(&view, "max_failure_ratio", parse_ratio),
            order: order.unwrap_or_default().into(),
            ready_timeout: report.parse_field(&view, "x-ready-timeout", View::duration),
        })
    }

    /// Parses `deploy.restart_policy`, falling back to `restart`.
    pub fn restart_policy(
        &mut self,
        service: &View<'a>,
        deploy: &View<'a>,
    ) -> Option<RestartPolicy> {
        let short_form = service.get("restart");
        let Some(view) = deploy.get("restart_policy") else {
            return self.report.ok_or_record(parse_restart(&short_form?));
        };

        if let Some(short_form) = short_form {
            // Parsed only so that an invalid value is still reported.
            self.report.ok_or_record(parse_restart(&short_form));
            let message = "ignored: deploy.restart_policy takes precedence";
            self.report.warn(&short_form.node.position, &short_form.path, message);
        }

        self.report.ok_or_record(view.entries())?;
        let conditions = [
            ("any", RestartCondition::Any),
            ("on-failure", RestartCondition::OnFailure),
            ("none", RestartCondition::None),
            // Compose also accepts the values of `restart`.
            ("always", RestartCondition::Any),
            ("unless-stopped", RestartCondition::Any),
            ("no", RestartCondition::None),
        ];

        let report = &mut *self.report;
        let condition = report.parse_field(&view, "condition", |value| value.choice(&conditions));
        Some(RestartPolicy {
            condition: condition.unwrap_or_default().into(),
            delay: report.parse_field(&view, "delay", View::duration),
            max_attempts: report.field_or_default(&view, "max_attempts", View::integer),
            window: report.parse_field(&view, "window", View::duration),
        })
    }

    /// Parses `deploy.placement` and the service's `platform`. Returns `None` if neither is set.
    pub fn placement(&mut self, service: &View<'a>, deploy: &View<'a>) -> Option<Placement> {
        let view = deploy.get("placement");
        let platform = self.report.parse_field(service, "platform", parse_platform);
        if view.is_none() && platform.is_none() {
            return None;
        }

        let mut placement =
            Placement { platforms: Vec::from_iter(platform), ..Placement::default() };
        let Some(view) = view else { return Some(placement) };
        self.report.ok_or_record(view.entries())?;

        let report = &mut *self.report;
        let constraints = report.list_items(&view, "constraints");
        let preferences = report.list_items(&view, "preferences");
        for item in &constraints {
            placement.constraints.extend(report.ok_or_record(parse_constraint(item)));
        }

        for item in &preferences {
            let Some(preference) = report.ok_or_record(parse_preference(item)) else { continue };
            if constraint::is_spread_descriptor(&preference.spread) {
                placement.preferences.push(preference);
            } else {
                let message = format!(
                    "spread: {} is ignored: tasks are always spread across nodes; use \
                     node.labels.NAME to spread by label",
                    preference.spread
                );
                report.warn(&item.node.position, &item.path, message);
            }
        }

        placement.max_replicas =
            report.field_or_default(&view, "max_replicas_per_node", View::integer);
        Some(placement)
    }
}

fn parse_ratio(view: &View<'_>) -> Result<f32, Diagnostic> {
    let text = view.str()?;
    let ratio = text.parse::<f32>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or_else(|| view.error(format!("must be a number from 0 to 1, not \"{text}\"")))
}

/// Converts a `restart` value to a restart policy. Docker Swarm ignores `no`, and would repeat a
/// migration forever.
pub fn parse_restart(view: &View<'_>) -> Result<RestartPolicy, Diagnostic> {
    let text = view.str()?;
    let (policy, count) = match text.split_once(':') {
        Some((policy, count)) => (policy, Some(count)),
        None => (text, None),
    };
    let invalid = || {
        view.error(format!(
            "must be one of no, always, unless-stopped, on-failure[:attempts], not \"{text}\""
        ))
    };

    let condition = match (policy, count) {
        ("no", None) => RestartCondition::None,
        ("always" | "unless-stopped", None) => RestartCondition::Any,
        ("on-failure", _) => RestartCondition::OnFailure,
        _ => return Err(invalid()),
    };

    let max_attempts = match count {
        Some(count) => count.parse().map_err(|_| invalid())?,
        None => 0,
    };
    Ok(RestartPolicy { condition: condition.into(), max_attempts, ..Default::default() })
}

fn parse_constraint(view: &View<'_>) -> Result<String, Diagnostic> {
    view.parse_with(Constraint::parse)?;
    view.string()
}

fn parse_preference(view: &View<'_>) -> Result<PlacementPreference, Diagnostic> {
    let spread = view.get("spread").ok_or_else(|| view.error("spread is required"))?;
    Ok(PlacementPreference { spread: spread.string()? })
}

fn parse_platform(view: &View<'_>) -> Result<Platform, Diagnostic> {
    let text = view.str()?;
    match text.split('/').collect::<Vec<_>>().as_slice() {
        // Nodes do not report a variant, such as `v8`.
        [os, architecture] | [os, architecture, _]
            if !os.is_empty() && !architecture.is_empty() =>
        {
            Ok(Platform { os: (*os).to_owned(), architecture: (*architecture).to_owned() })
        }
        _ => Err(view
            .error(format!("invalid platform \"{text}\": expected os/arch, such as linux/amd64"))),
    }
}
