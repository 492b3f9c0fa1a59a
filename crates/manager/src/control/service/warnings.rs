//! Warnings about a service that is valid and most likely not what the user meant. They come with the answer to a change; nothing
//! is refused for them, as nodes may join and labels may change.

use swarm_api::constraint::Constraint;
use swarm_api::time::{or_default, to_std};
use swarm_api::*;
use swarm_raft_store::View;

/// All warnings about the service.
pub fn of(view: &View, service: &Service) -> Vec<String> {
    let Some(task) = service.task_spec() else { return Vec::new() };
    let placement = task.placement.clone().unwrap_or_default();
    let mut warnings = unmet(view, &placement.constraints);
    warnings.extend(placement.preferences.iter().filter_map(|p| unspread(view, &p.spread)));
    warnings.extend(task.restart.as_ref().and_then(endless));
    warnings.extend(idle_options(view, &task.networks));
    warnings.extend(super::ports::warnings(view, service));
    warnings
}

/// Constraints that no node satisfies: each by itself, or else all together.
fn unmet(view: &View, constraints: &[String]) -> Vec<String> {
    let parsed: Vec<Constraint> =
        constraints.iter().filter_map(|text| Constraint::parse(text).ok()).collect();
    let wait = "its tasks wait until one does";
    let nowhere = |c: &&Constraint| view.all::<Node>().all(|node| !c.matches(node));
    let alone: Vec<String> = parsed
        .iter()
        .filter(nowhere)
        .map(|c| format!("no node satisfies the constraint {c}: {wait}"))
        .collect();
    let together = view.all::<Node>().any(|node| parsed.iter().all(|c| c.matches(node)));
    if alone.is_empty() && !together && !parsed.is_empty() {
        vec![format!("no node satisfies all of its constraints: {wait}")]
    } else {
        alone
    }
}

/// Options of networks that no driver knows.
fn idle_options(view: &View, networks: &[NetworkAttachmentConfig]) -> Vec<String> {
    let text = |network: &NetworkAttachmentConfig, key: &String| {
        let name = view.get::<Network>(&network.target).map_or("", Network::spec_name);
        format!("network {name}: driver option {key} has no effect")
    };
    networks.iter().flat_map(|n| n.driver_opts.keys().map(move |key| text(n, key))).collect()
}

/// A preference for what is no label, or for a label that no node has.
fn unspread(view: &View, spread: &str) -> Option<String> {
    if !constraint::is_spread(spread) {
        return Some(format!(
            "tasks are not spread by {spread}: want node.labels.NAME or engine.labels.NAME"
        ));
    }
    // This constraint serves only to read the label.
    let has = Constraint::parse(&format!("{spread}!=x")).ok()?;
    let value = |node: &Node| has.label(node).is_some_and(|value| !value.is_empty());
    let text = format!("no node has {spread}: tasks are not spread by it until one does");
    (!view.all::<Node>().any(value)).then_some(text)
}

/// Warns of a restart limit that is never reached, because old attempts leave the window as fast as new ones are made.
fn endless(policy: &RestartPolicy) -> Option<String> {
    let window = policy.window.as_ref().map(to_std).filter(|w| !w.is_zero())?;
    let delay = or_default(policy.delay.as_ref(), defaults::RESTART_DELAY);
    let attempts = u32::try_from(policy.max_attempts).unwrap_or(u32::MAX);
    let needed = delay.saturating_mul(attempts);
    let text = || {
        let [window, delay, needed] = [window, delay, needed].map(duration::format);
        format!(
            "the limit of {attempts} restarts is never reached: only those within {window} count, \
             and {attempts} of them, {delay} apart, take {needed}; choose a longer window, or none"
        )
    };
    (attempts > 0 && window <= needed).then(text)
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
    fn tasks_are_spread_over_labels_and_nothing_else() {
        let view = View::default();
        for (spread, expected) in [
            ("node.labels.az", "no node has node.labels.az"),
            ("node.labels.", "want node.labels.NAME"),
            ("com.example", "want node.labels.NAME"),
        ] {
            let warning = unspread(&view, spread).unwrap();
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn a_restart_limit_that_its_window_makes_void_is_named_with_what_would_do() {
        let text = endless(&policy(3, 3, 2)).unwrap();
        assert!(text.contains("only those within 2s count, and 3 of them, 3s apart, take 9s"));
        for (attempts, delay, window) in [(3, 3, 10), (0, 3, 2), (3, 3, 0)] {
            assert_eq!(endless(&policy(attempts, delay, window)), None, "{attempts} {window}");
        }
    }
}
