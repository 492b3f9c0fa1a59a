//! The result of one or more checks.

use std::collections::BTreeMap;

use prost_types::Timestamp;
use swarm_api::ProblemReference;
use swarm_api::text::sanitize;

use crate::{Kind, Object, Problem};

/// Maximum length of a cause or a remedy in bytes.
pub(crate) const MAX_TEXT_LEN: usize = 1_000;

/// Problems, with evidence of what was examined.
#[derive(Debug, Clone, Default)]
pub struct Report {
    pub problems: Vec<Problem>,
    /// Numbers of examined items, by plural noun.
    pub counts: BTreeMap<String, u64>,
}

impl Report {
    /// Adds a problem. `cause` follows the object and a colon, and `remedy` is an instruction.
    pub fn add(
        &mut self,
        kind: &Kind,
        object: Object,
        cause: impl AsRef<str>,
        remedy: impl AsRef<str>,
    ) -> Entry<'_> {
        let index = self.problems.len();
        self.problems.push(Problem {
            code: kind.code.into(),
            severity: kind.severity.into(),
            object: Some(object),
            cause: single_line(cause.as_ref(), MAX_TEXT_LEN),
            remedy: single_line(remedy.as_ref(), MAX_TEXT_LEN),
            ..Problem::default()
        });
        Entry(&mut self.problems[index])
    }

    /// Records that one of the `items`, such as "published ports", was examined.
    pub fn count(&mut self, items: &str) {
        *self.counts.entry(items.to_owned()).or_default() += 1;
    }

    pub fn merge(&mut self, other: Self) {
        self.problems.extend(other.problems);
        for (items, count) in other.counts {
            *self.counts.entry(items).or_default() += count;
        }
    }
}

/// Sets the optional properties of a problem that was just added.
pub struct Entry<'a>(&'a mut Problem);

impl Entry<'_> {
    /// Sets the start time, if the state records it. The default is the first observation.
    pub fn since(self, started_at: Option<Timestamp>) -> Self {
        self.0.started_at = started_at;
        self
    }

    /// Hides the problem while the object with ID `object_id` has a problem of `kind`.
    pub fn caused_by(self, kind: &Kind, object_id: &str) -> Self {
        let cause = ProblemReference { code: kind.code.into(), object_id: object_id.into() };
        self.0.caused_by.push(cause);
        self
    }

    /// Distinguishes the problem from earlier ones of its object, so that each is notified at once.
    pub fn occurrence(self, occurrence: impl ToString) -> Self {
        self.0.occurrence = occurrence.to_string();
        self
    }

    /// Names the part of the object that has the problem, so that the parts are notified separately.
    pub fn part(self, part: &str) -> Self {
        part.clone_into(&mut self.0.part);
        self
    }

    /// Sets the cause for support bundles and notifications, if the real one quotes commands, files
    /// or their output.
    pub fn redacted(self, cause: impl Into<String>) -> Self {
        self.0.redacted_cause = Some(cause.into());
        self
    }

    /// Names the task whose log explains the problem.
    pub fn log_of(self, task_id: &str) -> Self {
        task_id.clone_into(&mut self.0.task_id);
        self
    }

    /// Withholds the name of the object, the cause and the remedy from all roles except admins.
    pub fn admin_only(self) -> Self {
        self.0.admin_only = true;
        self
    }
}

/// Returns `text` without control characters, in at most `max_len` bytes.
pub(crate) fn single_line(text: &str, max_len: usize) -> String {
    let mut line = sanitize::escape_single_line(text).into_owned();
    sanitize::truncate_middle(&mut line, max_len);
    line.shrink_to_fit();
    line
}
