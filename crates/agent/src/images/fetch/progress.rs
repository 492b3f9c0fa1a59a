//! Progress messages for slow image fetches, which show the user that the task is not stuck.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::text::size::format_decimal;
use swarm_image::{PullProgress, PullStep};
use tokio::time::Instant;

/// Minimum interval between messages. Kept long because each message is written to the Raft log.
const INTERVAL: Duration = Duration::from_secs(10);

/// Receives the messages of a fetch.
pub type OnProgress<'a> = &'a (dyn Fn(String) + Sync);

/// Progress of a single fetch.
pub struct Progress<'a> {
    messages: OnProgress<'a>,
    state: Mutex<State>,
}

struct State {
    /// Fetched and total bytes, by blob digest.
    blobs: BTreeMap<String, (u64, u64)>,
    last_report: Instant,
}

impl<'a> Progress<'a> {
    /// Creates a reporter. The first message is sent after `INTERVAL`, so most fetches send none.
    pub fn new(messages: OnProgress<'a>) -> Self {
        let state = State { blobs: BTreeMap::new(), last_report: Instant::now() };
        Self { messages, state: Mutex::new(state) }
    }

    /// Records the progress of a blob and sends a message if `INTERVAL` has elapsed.
    pub fn update(&self, step: &PullProgress) {
        let mut state = self.state.lock();
        let is_unpacking = step.step == PullStep::Unpacking;
        if !is_unpacking {
            state.blobs.insert(step.digest.clone(), (step.current, step.total));
        }

        if state.last_report.elapsed() < INTERVAL {
            return;
        }
        state.last_report = Instant::now();

        let fetched: u64 = state.blobs.values().map(|(fetched, _)| fetched).sum();
        let total: u64 = state.blobs.values().map(|(_, total)| total).sum();
        (self.messages)(if is_unpacking {
            format!("unpacking image ({})", format_decimal(total))
        } else {
            format!("fetching image: {} of {}", format_decimal(fetched), format_decimal(total))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_limits_progress_messages() {
        let (sender, messages) = tokio::sync::watch::channel(String::new());
        let on_progress = |message| drop(sender.send_replace(message));
        let progress = Progress::new(&on_progress);
        let step = |digest: &str, current| PullProgress {
            digest: digest.into(),
            step: PullStep::Downloading,
            current,
            total: 50_000_000,
        };
        progress.update(&step("a", 10_000_000));
        assert_eq!(*messages.borrow(), "", "first message should be delayed");
        tokio::time::advance(INTERVAL).await;
        progress.update(&step("b", 15_000_000));
        assert_eq!(*messages.borrow(), "fetching image: 25MB of 100MB");
        progress.update(&step("b", 20_000_000));
        assert_eq!(*messages.borrow(), "fetching image: 25MB of 100MB");
    }
}
