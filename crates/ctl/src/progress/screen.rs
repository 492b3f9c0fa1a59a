//! Shows progress: redrawn in place on a terminal, otherwise a new line for every change.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use swarm_api::TaskState;
use swarm_api::sanitize::{escape_control, escape_single_line};

use super::state::{Progress, Slot, Status};
use crate::output;
use swarm_docker_types::task::state;

/// Most slots that are shown with a bar each.
const MAX_BARS: usize = 20;
/// Characters within a bar's brackets.
const BAR_WIDTH: usize = 50;
/// Width of a terminal that does not report it.
const DEFAULT_WIDTH: usize = 80;

/// A service and its state.
pub struct ServiceView<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its state.
    pub progress: &'a Progress,
}

/// The text on the screen.
pub struct Screen {
    quiet: bool,
    terminal: bool,
    /// Whether one service is shown in detail, not several in a line each.
    single: bool,
    /// Number of lines to redraw.
    lines_drawn: usize,
    /// The last text of each line, where lines cannot be redrawn.
    last_lines: BTreeMap<String, String>,
    /// Messages that were printed, by service.
    printed: BTreeMap<String, Vec<String>>,
}

impl Screen {
    /// An empty screen.
    pub fn new(quiet: bool, single: bool) -> Self {
        Screen {
            quiet,
            terminal: output::is_terminal(),
            single,
            lines_drawn: 0,
            last_lines: BTreeMap::new(),
            printed: BTreeMap::new(),
        }
    }

    /// Shows the state of the services.
    pub fn render(&mut self, services: &[ServiceView<'_>]) -> Result<()> {
        if self.quiet {
            return Ok(());
        }
        let messages = self.new_messages(services);
        let lines: Vec<(String, String)> = match (self.single, services) {
            (true, [service]) => detail_lines(service.progress, self.terminal),
            _ => services.iter().map(|s| (s.name.to_owned(), summary_line(s))).collect(),
        };
        if self.terminal { self.redraw(&messages, &lines) } else { self.append(&messages, lines) }
    }

    /// New messages. A finished service keeps its last state, whose messages are printed once.
    fn new_messages(&mut self, services: &[ServiceView<'_>]) -> Vec<String> {
        let mut messages = Vec::new();
        for s in services {
            let printed = self.printed.entry(s.name.to_owned()).or_default();
            if *printed != s.progress.messages {
                messages.extend(s.progress.messages.iter().cloned());
                printed.clone_from(&s.progress.messages);
            }
        }
        messages
    }

    fn redraw(&mut self, messages: &[String], lines: &[(String, String)]) -> Result<()> {
        let width = terminal_size::terminal_size().map_or(DEFAULT_WIDTH, |(w, _)| usize::from(w.0));
        let mut text = String::new();
        if self.lines_drawn > 0 {
            text.push_str(&format!("\x1b[{}A", self.lines_drawn));
        }
        // Clears to the end of the screen, because there may be fewer lines than before.
        text.push_str("\r\x1b[J");
        for line in messages {
            text.push_str(&format!("{}\n", escape_control(line)));
        }
        for (_, line) in lines {
            // Lines are cut at the terminal's width, because a wrapped line cannot be redrawn.
            text.extend(escape_single_line(line).chars().take(width.saturating_sub(1)));
            text.push('\n');
        }
        self.lines_drawn = lines.len();
        let mut out = std::io::stdout().lock();
        out.write_all(text.as_bytes())?;
        Ok(out.flush()?)
    }

    fn append(&mut self, messages: &[String], lines: Vec<(String, String)>) -> Result<()> {
        for line in messages {
            output::line(line)?;
        }
        for (key, line) in lines {
            if self.last_lines.get(&key) != Some(&line) {
                output::line(&line)?;
                self.last_lines.insert(key, line);
            }
        }
        Ok(())
    }
}

/// Lines about one service, each with its key.
fn detail_lines(progress: &Progress, terminal: bool) -> Vec<(String, String)> {
    let (done, desired) = progress.overall;
    let overall = match progress {
        Progress { is_job: true, .. } => format!("job progress: {done} out of {desired} complete"),
        Progress { rolling_back: true, .. } => {
            format!("rolling back update: {done} out of {desired} tasks")
        }
        _ => format!("overall progress: {done} out of {desired} tasks"),
    };
    let mut lines = vec![("overall".to_owned(), overall)];
    if progress.slots.len() <= MAX_BARS {
        for slot in &progress.slots {
            lines.push((slot.label.clone(), slot_line(slot, desired, terminal)));
        }
    } else if !progress.reasons().is_empty() {
        lines.push(("reasons".into(), format!("not running{}", progress.reasons())));
    }
    if let Status::Stabilizing { remaining, total } = &progress.status {
        // Without a terminal each second of a countdown would be a new line.
        let seconds = ceil_seconds(if terminal { *remaining } else { *total });
        let text = format!("verify: Waiting {seconds} seconds to verify that tasks are stable...");
        lines.push(("verify".into(), text));
    }
    lines
}

fn ceil_seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

fn slot_line(slot: &Slot, desired: u64, terminal: bool) -> String {
    let numbered = slot.label.parse::<u64>().is_ok();
    let label = if numbered && slot.label.len() < swarm_api::id::SHORT_LEN {
        format!("{}/{desired}", slot.label)
    } else {
        slot.label.clone()
    };
    let name = state(slot.state);
    // Without a terminal, past failures were printed in lines of their own.
    let reason = if terminal || is_current_reason(slot.state) { slot.reason.as_str() } else { "" };
    if !reason.is_empty() {
        return format!("{label}: {name}: {}", reason.replace('\n', " "));
    }
    if terminal {
        format!("{label}: {name:<9} {}", progress_bar(slot.state))
    } else {
        format!("{label}: {name}")
    }
}

/// Whether the reason is that of the present task, not of the one before it.
fn is_current_reason(task_state: TaskState) -> bool {
    task_state <= TaskState::Pending || task_state > TaskState::Running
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
    let Some(index) = steps.iter().position(|s| *s == task_state) else { return String::new() };
    let filled = BAR_WIDTH * (index + 1) / steps.len();
    let arrow = if filled < BAR_WIDTH { ">" } else { "" };
    format!(
        "[{:<BAR_WIDTH$}]",
        format!("{}{arrow}", "=".repeat(filled.saturating_sub(arrow.len())))
    )
}

/// One line about a service among several.
fn summary_line(view: &ServiceView<'_>) -> String {
    let (done, desired) = view.progress.overall;
    let name = view.name;
    match &view.progress.status {
        Status::Done if view.progress.is_job => format!("{name}: job complete"),
        Status::Done => format!("{name}: {done} out of {desired} tasks: converged"),
        Status::Failed(reason) => format!("{name}: failed: {reason}"),
        Status::Stabilizing { .. } => {
            format!("{name}: {done} out of {desired} tasks: verifying that they are stable")
        }
        Status::InProgress => {
            format!("{name}: {done} out of {desired} tasks{}", view.progress.reasons())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_progress() -> Progress {
        Progress {
            overall: (1, 2),
            slots: vec![
                Slot { label: "1".into(), state: TaskState::Running, reason: String::new() },
                Slot {
                    label: "2".into(),
                    state: TaskState::Pending,
                    reason: "no suitable node".into(),
                },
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
        let text = summary_line(&ServiceView { name: "web", progress: &sample_progress() });
        assert_eq!(text, "web: 1 out of 2 tasks: no suitable node");
    }

    #[test]
    fn progress_bar_reflects_task_state() {
        assert_eq!(progress_bar(TaskState::Running), format!("[{}]", "=".repeat(BAR_WIDTH)));
        assert!(progress_bar(TaskState::Preparing).contains("=>"));
        assert_eq!(progress_bar(TaskState::Failed), "");
    }

    #[test]
    fn omits_slot_lines_above_limit() {
        let slot = |n: usize| Slot {
            label: n.to_string(),
            state: TaskState::Running,
            reason: String::new(),
        };
        let many = Progress { slots: (0..30).map(slot).collect(), ..sample_progress() };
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
