//! The latest sign-ins through identity providers, from which an admin learns why a rule does not
//! match. Claims are personal data, so only the leader keeps them, and only in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_rpc::SignInReport;

/// Maximum number of reports, which must fit into one response.
const MAX_REPORTS: usize = 20;

/// The reports, newest first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Reports(Arc<Mutex<VecDeque<SignInReport>>>);

impl Reports {
    /// Adds a report. It replaces the previous one about the same person, or with the same error.
    pub(super) fn add(&self, report: SignInReport) {
        let mut reports = self.0.lock();
        reports.retain(|old| {
            (&old.provider, &old.name, &old.error)
                != (&report.provider, &report.name, &report.error)
        });
        reports.push_front(report);
        reports.truncate(MAX_REPORTS);
    }

    pub(super) fn list(&self) -> Vec<SignInReport> {
        self.0.lock().iter().cloned().collect()
    }
}
