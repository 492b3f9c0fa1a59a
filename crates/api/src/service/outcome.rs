//! Accessors for the outcomes of revisions. The managers determine them.

use std::time::Duration;

use crate::time::UnixTime;
use crate::{DeployOutcome, DeployResult, Service, StackRevision};

impl DeployResult {
    /// Returns the user-facing name, which is empty if no outcome was recorded.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "",
            Self::Deploying => "deploying",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
            Self::Superseded => "superseded",
            Self::Scheduled => "scheduled",
        }
    }

    /// Returns whether everything of the revision that has run so far has worked.
    pub fn has_worked(self) -> bool {
        matches!(self, Self::Succeeded | Self::Scheduled)
    }

    /// Returns whether the revision has failed, with or without a rollback.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::RolledBack)
    }
}

impl DeployOutcome {
    /// Returns an outcome without details.
    pub fn new(result: DeployResult) -> Self {
        Self { result: result.into(), ..Self::default() }
    }

    /// Returns the time from `started_at` to the result, in whole seconds.
    pub fn duration_since(&self, started_at: UnixTime) -> Option<Duration> {
        let duration = UnixTime::from(self.finished_at?).saturating_duration_since(started_at);
        Some(Duration::from_secs(duration.as_secs()))
    }

    /// Returns the outcome of a revision that is replaced at `now`.
    #[must_use]
    pub fn replaced(mut self, now: UnixTime) -> Self {
        if self.result() == DeployResult::Deploying {
            self.set_result(DeployResult::Superseded);
            self.finished_at = Some(now.into());
        }
        self
    }
}

impl Service {
    /// Returns the number of the current revision. The service must include its history.
    pub fn revision_number(&self) -> u64 {
        self.history.last().map_or(1, |revision| revision.number + 1)
    }

    /// Returns the outcome of version `number`. That of the `current` version is not stored.
    pub fn outcome_of<'a>(
        &'a self,
        number: u64,
        current: Option<&'a DeployOutcome>,
    ) -> Option<&'a DeployOutcome> {
        let replaced = self.history.iter().find(|revision| revision.number == number);
        replaced.map_or(current, |revision| revision.outcome.as_ref())
    }
}

impl StackRevision {
    /// Returns the result of the deployment.
    pub fn result(&self) -> DeployResult {
        self.outcome.as_ref().map_or(DeployResult::Unknown, DeployOutcome::result)
    }

    /// Returns why the deployment has failed, or what it is waiting for.
    pub fn reason(&self) -> &str {
        self.outcome.as_ref().map_or("", |outcome| &outcome.reason)
    }

    /// Returns the time from the deployment to its result, in whole seconds.
    pub fn duration(&self) -> Option<Duration> {
        self.outcome.as_ref()?.duration_since(self.created_at?.into())
    }
}
