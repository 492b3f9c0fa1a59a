//! Progress lines of volume operations.

use swarm_api::text::size::format_decimal;
use swarm_api::{VolumeOperation, VolumePhase};
use swarm_client::volume::{activity, finalizing_label, percent_done, retry_reason};

use crate::output::redraw::bar;

/// Width of a progress bar in characters, excluding the brackets.
const BAR_WIDTH: usize = 20;
/// Percentage points between two lines if stdout is not a terminal.
const PERCENT_STEP: u8 = 10;

/// Returns the key and text of the status line for an operation in progress.
pub fn line(volume: &str, operation: &VolumeOperation, is_terminal: bool) -> (String, String) {
    let mut text = format!("volume {volume}: {}", activity(operation));
    match percent_done(operation).zip(operation.progress.as_ref()) {
        Some((percent, progress)) if is_terminal => {
            let done = format_decimal(progress.done_bytes);
            let total = format_decimal(progress.total_bytes);
            text += &format!(" {} {done}/{total}", bar(BAR_WIDTH, percent.into(), 100));
        }
        Some((percent, _)) => text += &format!(" {}%", percent - percent % PERCENT_STEP),
        None => {}
    }

    if operation.phase() == VolumePhase::Finalizing {
        text += &format!(" ({})", finalizing_label(operation));
    }
    if !retry_reason(operation).is_empty() {
        text += &format!(" (retrying: {})", retry_reason(operation));
    }
    (format!("volume {volume}"), text)
}

#[cfg(test)]
mod tests {
    use swarm_api::VolumeProgress;

    use super::*;

    #[test]
    fn shows_bar_on_terminal_and_steps_otherwise() {
        let progress = VolumeProgress { done_bytes: 270, total_bytes: 1000, ..Default::default() };
        let mut operation = VolumeOperation { progress: Some(progress), ..Default::default() };
        let on_terminal = "volume db: moving [====>               ] 270B/1kB";
        assert_eq!(line("db", &operation, true).1, on_terminal);
        assert_eq!(line("db", &operation, false).1, "volume db: moving 20%");
        operation.set_phase(VolumePhase::Finalizing);
        operation.progress.as_mut().unwrap().error = "connection reset".into();
        let expected = "volume db: moving 20% (finalizing) (retrying: connection reset)";
        assert_eq!(line("db", &operation, false).1, expected);
    }
}
