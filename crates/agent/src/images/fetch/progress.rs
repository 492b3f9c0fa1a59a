//! Messages about a slow fetch of an image, so that a task's user sees that it is not stuck.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::size::format_decimal;
use swarm_engine::image::{PullProgress, PullStep};
use tokio::sync::watch;
use tokio::time::Instant;

/// Time between two messages. They are few, because each is written to the managers' log.
const INTERVAL: Duration = Duration::from_secs(10);

/// The progress of one fetch.
pub struct Progress<'a> {
    messages: &'a watch::Sender<String>,
    state: Mutex<State>,
}

struct State {
    /// By digest, the bytes that were fetched and all bytes.
    blobs: BTreeMap<String, (u64, u64)>,
    last_report: Instant,
}

impl<'a> Progress<'a> {
    /// The first message comes after [`INTERVAL`]: most images are there before.
    pub fn new(messages: &'a watch::Sender<String>) -> Self {
        let state = State { blobs: BTreeMap::new(), last_report: Instant::now() };
        Self { messages, state: Mutex::new(state) }
    }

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
        let sum = |field: fn(&(u64, u64)) -> u64| state.blobs.values().map(field).sum::<u64>();
        let (fetched, total) = (sum(|blob| blob.0), sum(|blob| blob.1));
        self.messages.send_replace(if is_unpacking {
            format!("unpacking the image ({})", format_decimal(total))
        } else {
            format!("fetching the image: {} of {}", format_decimal(fetched), format_decimal(total))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_limits_progress_messages() {
        let (sender, messages) = watch::channel(String::new());
        let progress = Progress::new(&sender);
        let step = |digest: &str, current| PullProgress {
            digest: digest.into(),
            step: PullStep::Downloading,
            current,
            total: 50_000_000,
        };
        progress.update(&step("a", 10_000_000));
        assert_eq!(*messages.borrow(), "", "most are done before anybody asks");
        tokio::time::advance(INTERVAL).await;
        progress.update(&step("b", 15_000_000));
        assert_eq!(*messages.borrow(), "fetching the image: 25MB of 100MB");
        progress.update(&step("b", 20_000_000));
        assert_eq!(*messages.borrow(), "fetching the image: 25MB of 100MB");
    }
}
