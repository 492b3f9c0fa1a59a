//! Renders progress. Redraws on a terminal; otherwise prints a line for each change.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use swarm_api::TaskState;
use swarm_client::rollout::{Progress, Slot, Status};
use swarm_docker_types::task::state;

use crate::output::redraw::{StatusLines, bar};
use crate::view::{canary, volume_progress};

/// Maximum number of slots displayed with individual progress bars.
const MAX_BARS: usize = 20;
/// Width of a progress bar in characters, excluding the brackets.
const BAR_WIDTH: usize = 50;

/// A service to display.
pub struct ServiceView<'a> {
    /// Service name.
    pub name: &'a str,
    /// Current progress.
    pub progress: &'a Progress,
}

/// Progress display.
pub struct Screen {
    quiet: bool,
    /// Whether to display a single service in detail instead of one line per service.
    is_single_service: bool,
    lines: StatusLines,
    /// Messages already printed, by service name.
    printed_messages: BTreeMap<String, Vec<String>>,
    /// Step and verdicts of the last printed canary comparison, by service name.
    printed_canaries: BTreeMap<String, (u32, i32, i32)>,
}

impl Screen {
    /// Creates an empty display.
    pub fn new(quiet: bool, is_single_service: bool) -> Self {
        Screen {
            quiet,
            is_single_service,
            lines: StatusLines::new(),
            printed_messages: BTreeMap::new(),
            printed_canaries: BTreeMap::new(),
        }
    }

    /// Renders the progress of the services.
    pub fn render(&mut self, services: &[ServiceView<'_>]) -> Result<()> {
        if self.quiet {
            return Ok(());
        }

        let messages = self.new_messages(services);
        let is_terminal = self.lines.is_terminal();
        let mut lines: Vec<(String, String)> = match (self.is_single_service, services) {
            (true, [service]) => detail_lines(service.progress, is_terminal),
            _ => services
                .iter()
                .map(|service| (service.name.to_owned(), summary_line(service, is_terminal)))
                .collect(),
        };
        lines.extend(services.iter().flat_map(|service| self.canary_lines(service, is_terminal)));

        // Services that share a volume report the same operation.
        let operations = services.iter().flat_map(|service| &service.progress.volume_operations);
        let operations: BTreeMap<_, _> =
            operations.map(|(name, op)| volume_progress::line(name, op, is_terminal)).collect();
        lines.extend(operations.into_iter().take(MAX_BARS));

        Ok(self.lines.update(&messages, lines)?)
    }

    /// Returns the comparison of a canary release. The figures change every second, so without a
    /// terminal they are printed only when a verdict changes.
    fn canary_lines(
        &mut self,
        service: &ServiceView<'_>,
        is_terminal: bool,
    ) -> Vec<(String, String)> {
        let Some(status) = &service.progress.canary else { return Vec::new() };
        let state = (status.step, status.errors, status.latency);
        let has_changed =
            self.printed_canaries.insert(service.name.to_owned(), state) != Some(state);
        let has_requests = status.canary.is_some_and(|traffic| traffic.requests > 0);
        if !(is_terminal || (has_changed && has_requests)) {
            return Vec::new();
        }

        let prefix =
            if self.is_single_service { String::new() } else { format!("{}: ", service.name) };
        let mut lines = Vec::new();
        for (label, value) in canary::describe(status) {
            let label = format!("{}:", label.to_lowercase());
            // With the state in the key, all lines are printed again, even if they are unchanged.
            let key = format!("{prefix}{label}{state:?}");
            lines.push((key, format!("{prefix}{label:<10}{value}")));
        }
        lines
    }

    /// Returns the messages that have not been printed yet. A finished service retains its final
    /// messages, which are printed only once.
    fn new_messages(&mut self, services: &[ServiceView<'_>]) -> Vec<String> {
        let mut messages = Vec::new();
        for ServiceView { name, progress } in services {
            let printed = self.printed_messages.entry((*name).to_owned()).or_default();
            if *printed != progress.messages {
                messages.extend(progress.messages.iter().cloned());
                printed.clone_from(&progress.messages);
            }
        }
        messages
    }
}

/// Returns the detailed view of one service as `(key, line)` pairs.
fn detail_lines(progress: &Progress, is_terminal: bool) -> Vec<(String, String)> {
    let (done, desired) = progress.done_and_desired;
    let overall = match progress {
        Progress { is_scheduled: true, .. } => "job progress: waiting for its schedule".to_owned(),
        Progress { is_job: true, .. } => format!("job progress: {done} out of {desired} complete"),
        Progress { rolling_back: true, .. } => {
            format!("rolling back update: {done} out of {desired} tasks")
        }
        _ => format!("overall progress: {}", format_count(progress)),
    };
    let mut lines = vec![("overall".to_owned(), overall)];

    if progress.slots.len() <= MAX_BARS {
        for slot in &progress.slots {
            lines.push((slot.label.clone(), slot_line(slot, desired, is_terminal)));
        }
    } else {
        let reasons = format_reasons(progress, is_terminal);
        if !reasons.is_empty() {
            lines.push(("reasons".into(), format!("not running{reasons}")));
        }
    }

    if let Status::Stabilizing { remaining, total } = &progress.status {
        // Without a terminal, a countdown would print a new line every second.
        let seconds = ceil_seconds(if is_terminal { *remaining } else { *total });
        let text = format!("verify: Waiting {seconds} seconds to verify that tasks are stable...");
        lines.push(("verify".into(), text));
    }
    lines
}

/// Formats the number of converged tasks. During an update, the others are usually still serving.
fn format_count(progress: &Progress) -> String {
    let (done, desired) = progress.done_and_desired;
    let suffix = if progress.updating && done < desired { " updated" } else { "" };
    format!("{done} out of {desired} tasks{suffix}")
}

/// Without a terminal, each failure already has a separate line, which is never redrawn.
fn format_reasons(progress: &Progress, is_terminal: bool) -> String {
    if is_terminal { progress.reasons_suffix() } else { progress.waiting_reasons_suffix() }
}

fn ceil_seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

fn slot_line(slot: &Slot, desired: u64, is_terminal: bool) -> String {
    // A label is a slot number or a short node ID, which may consist of digits too.
    let numbered = slot.label.parse::<u64>().is_ok();
    let label = if numbered && slot.label.len() < swarm_api::id::SHORT_ID_LEN {
        format!("{}/{desired}", slot.label)
    } else {
        slot.label.clone()
    };

    let name = state(slot.state);
    // Without a terminal, failures were already printed on separate lines.
    let reason = if is_terminal || !slot.is_failure { slot.reason.as_str() } else { "" };
    if !reason.is_empty() {
        return format!("{label}: {name}: {}", reason.replace('\n', " "));
    }

    if is_terminal {
        format!("{label}: {name:<9} {}", progress_bar(slot.state))
    } else {
        format!("{label}: {name}")
    }
}

fn progress_bar(task_state: TaskState) -> String {
    let steps = [
        TaskState::New,
        TaskState::Pending,
        TaskState::Assigned,
        TaskState::Accepted,
        TaskState::Preparing,
        TaskState::Ready,
        TaskState::Starting,
        TaskState::Running,
    ];
    let Some(index) = steps.iter().position(|step| *step == task_state) else {
        return String::new();
    };
    bar(BAR_WIDTH, index + 1, steps.len())
}

/// Returns the one-line summary used when several services are displayed.
fn summary_line(view: &ServiceView<'_>, is_terminal: bool) -> String {
    let count = format_count(view.progress);
    let name = view.name;
    match &view.progress.status {
        Status::Done if view.progress.is_scheduled => format!("{name}: job scheduled"),
        Status::Done if view.progress.is_job => format!("{name}: job complete"),
        Status::Done => format!("{name}: {count}: converged"),
        // The command's error has the reason.
        Status::Failed(_) if view.progress.is_superseded => format!("{name}: superseded"),
        Status::Failed(_) => format!("{name}: failed"),
        Status::Stabilizing { .. } => {
            format!("{name}: {count}: verifying stability")
        }
        Status::InProgress => {
            format!("{name}: {count}{}", format_reasons(view.progress, is_terminal))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: usize, state: TaskState, reason: &str) -> Slot {
        let is_failure = state == TaskState::Failed;
        Slot { label: number.to_string(), state, reason: reason.into(), is_failure }
    }

    fn sample_progress() -> Progress {
        Progress {
            done_and_desired: (1, 2),
            slots: vec![
                slot(1, TaskState::Running, ""),
                slot(2, TaskState::Pending, "no suitable node"),
            ],
            ..Progress::default()
        }
    }

    #[test]
    fn single_service_shows_slots_and_reasons() {
        let lines: Vec<String> =
            detail_lines(&sample_progress(), false).into_iter().map(|(_, l)| l).collect();
        let expected = [
            "overall progress: 1 out of 2 tasks",
            "1/2: running",
            "2/2: pending: no suitable node",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn multiple_services_show_one_line_each() {
        let text = summary_line(&ServiceView { name: "web", progress: &sample_progress() }, false);
        assert_eq!(text, "web: 1 out of 2 tasks: no suitable node");
    }

    #[test]
    fn failing_update_counts_updated_tasks_and_repeats_no_failure_in_a_log() {
        let slots = vec![slot(1, TaskState::Failed, "exit 1")];
        let progress =
            Progress { done_and_desired: (0, 2), updating: true, slots, ..Progress::default() };
        let view = ServiceView { name: "web", progress: &progress };

        assert_eq!(summary_line(&view, true), "web: 0 out of 2 tasks updated: exit 1");
        assert_eq!(summary_line(&view, false), "web: 0 out of 2 tasks updated");
        assert_eq!(detail_lines(&progress, false)[1].1, "1/2: failed");
    }

    #[test]
    fn progress_bar_reflects_task_state() {
        assert_eq!(progress_bar(TaskState::Running), format!("[{}]", "=".repeat(BAR_WIDTH)));
        assert!(progress_bar(TaskState::Preparing).contains("=>"));
        assert_eq!(progress_bar(TaskState::Failed), "");
    }

    #[test]
    fn omits_slot_lines_above_limit() {
        let slots = (0..30).map(|number| slot(number, TaskState::Running, "")).collect();
        let many = Progress { slots, ..sample_progress() };
        assert_eq!(detail_lines(&many, false).len(), 1);
    }

    #[test]
    fn countdown_is_static_without_terminal() {
        let (remaining, total) = (Duration::from_millis(1200), Duration::from_secs(5));
        let progress =
            Progress { status: Status::Stabilizing { remaining, total }, ..Progress::default() };
        assert!(detail_lines(&progress, true)[1].1.contains("Waiting 2 seconds"));
        assert!(detail_lines(&progress, false)[1].1.contains("Waiting 5 seconds"));
    }
}
