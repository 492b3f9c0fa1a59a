//! Conversion of `deploy.update_config.x-canary`.

use swarm_api::{CanaryConfig, CanaryTimeoutAction, ServiceSpec};
use swarm_spec::canary;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::view::View;

const KEY: &str = "x-canary";

impl<'a> Converter<'a> {
    /// Sets the canary configuration of `spec`, which must already have its mode, autoscaling rule and task template.
    pub fn apply_canary(&mut self, deploy: &View<'a>, spec: &mut ServiceSpec) {
        // A key without a value is not treated as absent, for the same reason as a misplaced one.
        let in_section = |section: &str| {
            let section = deploy.get(section)?;
            Some(section.child(KEY, section.node.get(KEY)?))
        };
        // Unknown extension keys are ignored, which would deploy without the safeguard that the author expects.
        for misplaced in deploy.get(KEY).into_iter().chain(in_section("rollback_config")) {
            self.report.errors.push(misplaced.error("must be a key of deploy.update_config"));
        }
        if let Some(view) = in_section("update_config") {
            self.report.ok_or_record(apply(&view, spec));
        }
    }
}

fn apply(view: &View<'_>, spec: &mut ServiceSpec) -> Result<(), Diagnostic> {
    spec.canary = match view.node.value {
        Value::Scalar(_) => view.boolean()?.then(CanaryConfig::default),
        Value::Map(_) => Some(parse_map(view)?),
        _ => return Err(view.error("must be true, false or a map")),
    };
    spec.canary.iter_mut().for_each(CanaryConfig::fill_defaults);
    canary::validate(spec).map_err(|error| view.error(error))
}

fn parse_map(view: &View<'_>) -> Result<CanaryConfig, Diagnostic> {
    let duration = |key: &str| view.get(key).map(|value| value.duration()).transpose();
    let percent =
        |key: &str| view.get(key).map(|value| value.parse_with(canary::parse_percent)).transpose();
    let action = view.get("on_timeout").map(|value| value.parse_with(CanaryTimeoutAction::parse));
    Ok(CanaryConfig {
        steps: view.get("steps").map(|steps| parse_steps(&steps)).transpose()?.unwrap_or_default(),
        interval: duration("interval")?,
        min_requests: view.get("min_requests").map(|value| value.integer()).transpose()?,
        max_error_increase: percent("max_error_increase")?,
        max_latency_increase: percent("max_latency_increase")?,
        latency_floor: duration("latency_floor")?,
        timeout: duration("timeout")?,
        timeout_action: action.transpose()?.unwrap_or_default().into(),
    })
}

fn parse_steps(view: &View<'_>) -> Result<Vec<u32>, Diagnostic> {
    let items = view.items()?;
    if items.is_empty() {
        return Err(view.error("must have at least one percentage, such as [10, 50]"));
    }
    items.iter().map(|item| item.parse_with(canary::parse_step)).collect()
}
