//! Conversion of `deploy.update_config.x-canary`.

use swarm_api::{CanaryConfig, CanaryTimeoutAction, ServiceSpec};
use swarm_spec::canary;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::view::View;

const KEY: &str = "x-canary";

impl<'a> Converter<'a> {
    /// Sets the canary configuration of `spec`, which must already have its mode, autoscaling rule
    /// and task template.
    pub fn apply_canary(&mut self, deploy: &View<'a>, spec: &mut ServiceSpec) {
        // Unknown extension keys are ignored, so a misplaced key would deploy without the
        // safeguard that the author expects.
        let misplaced = [deploy.get(KEY), key_in_section(deploy, "rollback_config")];
        for view in misplaced.into_iter().flatten() {
            self.report.errors.push(view.error("must be a key of deploy.update_config"));
        }

        if let Some(view) = key_in_section(deploy, "update_config") {
            self.report.ok_or_record(apply(&view, spec));
        }
    }
}

/// Returns `x-canary` in a section of `deploy`. Unlike [`View::get`], this also returns a key
/// without a value, so that it is rejected instead of silently disabling the canary.
fn key_in_section<'a>(deploy: &View<'a>, section: &str) -> Option<View<'a>> {
    let section = deploy.get(section)?;
    Some(section.child(KEY, section.node.get(KEY)?))
}

fn apply(view: &View<'_>, spec: &mut ServiceSpec) -> Result<(), Diagnostic> {
    spec.canary = match view.node.value {
        Value::Scalar(_) => view.boolean()?.then(CanaryConfig::default),
        Value::Map(_) => Some(parse_map(view)?),
        _ => return Err(view.error("must be true, false or a map")),
    };

    if let Some(config) = &mut spec.canary {
        config.fill_defaults();
    }
    canary::validate(spec).map_err(|error| view.error(error))
}

fn parse_map(view: &View<'_>) -> Result<CanaryConfig, Diagnostic> {
    let steps = view.parse_optional("steps", parse_steps)?;
    Ok(CanaryConfig {
        steps: steps.unwrap_or_default(),
        interval: view.parse_optional("interval", View::duration)?,
        min_requests: view.parse_optional("min_requests", View::integer)?,
        max_error_increase: view.parse_optional("max_error_increase", |value| {
            value.parse_with(canary::parse_percent)
        })?,
        max_latency_increase: view.parse_optional("max_latency_increase", |value| {
            value.parse_with(canary::parse_percent)
        })?,
        latency_floor: view.parse_optional("latency_floor", View::duration)?,
        timeout: view.parse_optional("timeout", View::duration)?,
        timeout_action: view
            .parse_optional("on_timeout", |value| value.parse_with(CanaryTimeoutAction::parse))?
            .unwrap_or_default()
            .into(),
    })
}

fn parse_steps(view: &View<'_>) -> Result<Vec<u32>, Diagnostic> {
    let items = view.items()?;
    if items.is_empty() {
        return Err(view.error("must have at least one percentage, such as [10, 50]"));
    }
    items.iter().map(|item| item.parse_with(canary::parse_step)).collect()
}
