//! Warnings for service specs that are valid but probably unintended. They are returned in the response and never cause
//! rejection, because nodes and labels may change later.

use swarm_api::constraint::Constraint;
use swarm_api::time::{to_std, to_std_or};
use swarm_api::*;
use swarm_raft_store::View;
use swarm_spec::runnable;

use crate::context::ControlContext;

/// Returns all warnings for the service.
pub fn for_service(context: &ControlContext, view: &View, service: &Service) -> Vec<String> {
    let Some(task) = service.task_spec() else { return Vec::new() };
    let placement = task.placement.clone().unwrap_or_default();
    let mut warnings = unmet_constraints(view, &placement.constraints);
    let ports = service.spec.as_ref().map_or(&[][..], ServiceSpec::ports);
    let unrunnable = runnable::check(task, ports).err();
    warnings.extend(unrunnable.map(|error| format!("{error}: tasks will be rejected")));
    warnings
        .extend(placement.preferences.iter().filter_map(|p| ineffective_spread(view, &p.spread)));
    warnings.extend(task.restart.as_ref().and_then(unreachable_restart_limit));
    warnings.extend(ignored_options(view, &task.networks));
    if ports.iter().any(|port| port.target == 0) {
        warnings.push("ports without a target port are not published".to_owned());
    }
    warnings.extend(trust_violations(view, service));
    for check in context.write_checks.iter() {
        warnings.extend(check.service_warnings(view, service));
    }
    warnings.extend(super::ports::daemon_port_warning(view, service));
    warnings.extend((!ports.is_empty()).then(|| blocked_forwarding(view)).flatten());
    warnings
}

/// Warns if an update adds a route to a single replica that remains stop-first, although its tasks
/// could overlap. `before` is the state that preceded the update.
pub fn update_downtime(before: &View, service: &Service) -> Option<String> {
    let old = before.get::<Service>(&service.id)?.spec.as_ref()?;
    let new = service.spec.as_ref()?;

    let is_known = |route: &HttpRoute| old.routes.iter().any(|r| r.matches_same_requests(route));
    if new.routes.iter().all(is_known) {
        return None;
    }

    let is_avoidable = service.replicas() == Some(1)
        && old.update.as_ref()?.order() == UpdateOrder::StopFirst
        && new.update.as_ref()?.order() == UpdateOrder::StopFirst
        && new.default_update_order() == UpdateOrder::StartFirst;
    is_avoidable.then(|| {
        format!(
            "service {}: updates stop its only task first, so requests can fail: use \
             --update-order start-first",
            new.name()
        )
    })
}

/// Warns about the violations of the trust policy that did not prevent the change.
pub fn trust_violations(view: &View, service: &Service) -> Vec<String> {
    let evaluator = view.cluster().and_then(Cluster::trust_evaluator);
    let violations = evaluator.into_iter().flat_map(|policy| policy.service_violations(service));
    violations.map(|violation| format!("warning: {violation}")).collect()
}

/// Warns about nodes whose firewall drops the traffic to published ports.
fn blocked_forwarding(view: &View) -> Option<String> {
    let mut blocked = view.all::<Node>().filter_map(|node| {
        let block = node.firewall_blocks().iter().find(|block| block.forwarding)?;
        Some((node.trusted_name().to_owned(), block.warning()))
    });
    let (name, warning) = blocked.next()?;
    Some(match blocked.count() {
        0 => format!("node {name}: {warning}"),
        others => format!("node {name} ({others} more in 'swarmctl node ls'): {warning}"),
    })
}

/// Warns about constraints that no node satisfies, individually or in combination.
fn unmet_constraints(view: &View, constraints: &[String]) -> Vec<String> {
    let parsed: Vec<Constraint> =
        constraints.iter().filter_map(|expression| Constraint::parse(expression).ok()).collect();
    let effect = "tasks will remain pending";
    let is_unmet = |c: &&Constraint| view.all::<Node>().all(|node| !c.matches(node));
    let individual: Vec<String> = parsed
        .iter()
        .filter(is_unmet)
        .map(|c| match Constraint::parse_satisfiable(&c.to_string()) {
            Ok(_) => format!("no node satisfies the constraint {c}: {effect}"),
            Err(error) => format!("{effect}: {error}"),
        })
        .collect();
    let is_satisfiable = view.all::<Node>().any(|node| parsed.iter().all(|c| c.matches(node)));
    if individual.is_empty() && !is_satisfiable && !parsed.is_empty() {
        vec![format!("no node satisfies all constraints: {effect}")]
    } else {
        individual
    }
}

/// Warns about network driver options that have no effect.
fn ignored_options(view: &View, networks: &[NetworkAttachmentConfig]) -> Vec<String> {
    let message = |network: &NetworkAttachmentConfig, key: &String| {
        let name = view.get::<Network>(&network.target).map_or("", Network::spec_name);
        format!("network {name}: driver option {key} has no effect")
    };
    networks.iter().flat_map(|n| n.driver_opts.keys().map(move |key| message(n, key))).collect()
}

/// Warns about a spread preference that is not a label, or a label that no node has.
fn ineffective_spread(view: &View, spread: &str) -> Option<String> {
    if !constraint::is_spread_descriptor(spread) {
        return Some(format!(
            "tasks are not spread by {spread}: expected node.labels.NAME or engine.labels.NAME"
        ));
    }
    // Parse a placeholder constraint only to reuse its label lookup; the value `x` is never compared.
    let lookup = Constraint::parse(&format!("{spread}!=x")).ok()?;
    let has_label =
        |node: &Node| lookup.label_value(node).is_some_and(|has_label| !has_label.is_empty());
    let message = format!("no node has {spread}: the spread preference currently has no effect");
    (!view.all::<Node>().any(has_label)).then_some(message)
}

/// Warns about a restart limit that is never reached because attempts expire from the window as fast as they occur.
fn unreachable_restart_limit(policy: &RestartPolicy) -> Option<String> {
    let window = policy.window.as_ref().map(to_std).filter(|w| !w.is_zero())?;
    let delay = to_std_or(policy.delay.as_ref(), defaults::RESTART_DELAY);
    let attempts = u32::try_from(policy.max_attempts).unwrap_or(u32::MAX);
    let needed = delay.saturating_mul(attempts);
    let message = || {
        let [window, delay, needed] = [window, delay, needed].map(duration::format);
        format!(
            "the limit of {attempts} restarts is never reached: the window is {window}, but \
             {attempts} restarts {delay} apart take {needed}; increase or remove the window"
        )
    };
    (attempts > 0 && window <= needed).then(message)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn policy(attempts: u64, delay: u64, window: u64) -> RestartPolicy {
        let seconds = |n| Some(time::to_proto(Duration::from_secs(n)));
        let (delay, window) = (seconds(delay), seconds(window));
        RestartPolicy { max_attempts: attempts, delay, window, ..RestartPolicy::default() }
    }

    #[test]
    fn warns_about_ineffective_spread_preferences() {
        let view = View::default();
        for (spread, expected) in [
            ("node.labels.az", "no node has node.labels.az"),
            ("node.labels.", "expected node.labels.NAME"),
            ("com.example", "expected node.labels.NAME"),
        ] {
            let warning = ineffective_spread(&view, spread).unwrap();
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn warns_about_unreachable_restart_limit() {
        let message = unreachable_restart_limit(&policy(3, 3, 2)).unwrap();
        assert!(message.contains("the window is 2s, but 3 restarts 3s apart take 9s"));
        for (attempts, delay, window) in [(3, 3, 10), (0, 3, 2), (3, 3, 0)] {
            assert_eq!(
                unreachable_restart_limit(&policy(attempts, delay, window)),
                None,
                "{attempts} {window}"
            );
        }
    }
}
