//! Conversion of `x-auto-update`, which may be a key of the service or, like the other extensions,
//! of its `deploy` section.

use swarm_api::service::auto_update;
use swarm_api::{AutoUpdate, ServiceSpec};

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::view::View;

const KEY: &str = "x-auto-update";

impl<'a> Converter<'a> {
    /// Sets the auto-update policy of `spec`, which must already have its image, mode and schedule.
    pub fn apply_auto_update(&mut self, service: &View<'a>, spec: &mut ServiceSpec) {
        let in_deploy = service.get("deploy").and_then(|deploy| deploy.get(KEY));
        let result = match (service.get(KEY), in_deploy) {
            (None, None) => return,
            (Some(view), Some(_)) => Err(view.error("also set in deploy: remove one of them")),
            (Some(view), None) | (None, Some(view)) => apply(&view, service, spec),
        };
        self.report.ok_or_record(result);
    }
}

fn apply(view: &View<'_>, service: &View<'_>, spec: &mut ServiceSpec) -> Result<(), Diagnostic> {
    spec.auto_update = parse(view)?;
    if spec.auto_update.is_some() && service.get("build").is_some() {
        return Err(view.error("cannot be used with build: the deployment selects the image"));
    }
    auto_update::validate(spec).map_err(|error| view.error(error.to_string()))
}

/// Parses a boolean, `digest`, a version range, or a map with `semver` and `interval`.
fn parse(view: &View<'_>) -> Result<Option<AutoUpdate>, Diagnostic> {
    if matches!(view.node.value, Value::Scalar(_)) {
        return match view.str()? {
            "false" | "off" => Ok(None),
            "true" => parse_policy(view, auto_update::DIGEST).map(Some),
            text => parse_policy(view, text).map(Some),
        };
    }

    view.entries()?;
    let mut policy = match view.get("semver") {
        Some(range) => parse_policy(view, range.str()?)?,
        None => parse_policy(view, auto_update::DIGEST)?,
    };
    if let Some(interval) = view.get("interval") {
        policy.interval = Some(interval.duration()?);
    }
    Ok(Some(policy))
}

fn parse_policy(view: &View<'_>, text: &str) -> Result<AutoUpdate, Diagnostic> {
    AutoUpdate::parse(text).map_err(|error| view.error(error))
}
