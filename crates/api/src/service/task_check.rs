//! The checks that a service defines: periodic commands that withhold traffic from a task, or report a
//! problem. They never stop the task. The node runs them, and reports one verdict for each.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::feature_gate::{Gate, containers_of};
use crate::cluster::version::MinorVersion;
use crate::generated::{Task, TaskCheck};
use crate::time;

/// Maximum number of checks of a container.
pub const MAX_CHECKS: usize = 8;
/// Maximum length of a check's name, in bytes.
pub const MAX_NAME_LEN: usize = 64;
/// Maximum length of a problem or a remedy, in bytes.
const MAX_TEXT_LEN: usize = 500;
/// Bounds of the interval and the timeout. Each changed verdict is a write to the replicated store.
const MIN_DURATION: Duration = Duration::from_millis(250);
const MAX_DURATION: Duration = Duration::from_secs(24 * 60 * 60);

const DEFAULT_TRAFFIC_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_PROBLEM_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// An older manager would send connections to every task.
pub const GATE: Gate = Gate {
    name: "x-checks",
    since: MinorVersion::FIRST.next(),
    fields: &["ContainerSpec.checks"],
    count_uses: |stored| containers_of(stored).iter().map(|spec| spec.checks.len()).sum(),
};

/// Error returned for checks that cannot run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCheck {
    #[error("at most {MAX_CHECKS} checks are allowed")]
    TooMany,
    #[error("invalid check name {0:?}: expected up to {MAX_NAME_LEN} letters, digits, - and _")]
    Name(String),
    #[error("check {0} is defined twice")]
    Duplicate(String),
    #[error("check {0} needs a command without NUL bytes")]
    Command(String),
    #[error("the interval and the timeout of check {0} must be from 250ms to 24h")]
    Duration(String),
    #[error("check {0} needs either traffic: true, or a problem with an optional remedy")]
    Effect(String),
    #[error("the problem and the remedy of check {0} must have at most {MAX_TEXT_LEN} bytes each")]
    TextTooLong(String),
}

impl TaskCheck {
    /// Returns the time from the end of a run to the start of the next.
    pub fn effective_interval(&self) -> Duration {
        let default =
            if self.traffic { DEFAULT_TRAFFIC_INTERVAL } else { DEFAULT_PROBLEM_INTERVAL };
        time::to_std_or(self.interval.as_ref(), default)
    }

    /// Returns the time after which the command is killed.
    pub fn effective_timeout(&self) -> Duration {
        time::to_std_or(self.timeout.as_ref(), DEFAULT_TIMEOUT)
    }

    fn validate(&self) -> Result<(), InvalidCheck> {
        let name = self.name.clone();
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if name.is_empty() || name.len() > MAX_NAME_LEN || !name.bytes().all(is_name_byte) {
            return Err(InvalidCheck::Name(name));
        }

        let has_nul_byte = self.command.iter().any(|word| word.contains('\0'));
        if has_nul_byte || self.command.first().is_none_or(String::is_empty) {
            return Err(InvalidCheck::Command(name));
        }

        let mut durations = self.interval.iter().chain(&self.timeout).map(time::to_std);
        if durations.any(|duration| !(MIN_DURATION..=MAX_DURATION).contains(&duration)) {
            return Err(InvalidCheck::Duration(name));
        }

        let has_text = !self.problem.is_empty() || !self.remedy.is_empty();
        let has_one_effect = if self.traffic { !has_text } else { !self.problem.is_empty() };
        if !has_one_effect {
            return Err(InvalidCheck::Effect(name));
        }
        if self.problem.len().max(self.remedy.len()) > MAX_TEXT_LEN {
            return Err(InvalidCheck::TextTooLong(name));
        }
        Ok(())
    }
}

/// Checks that a node can run the checks of a container.
pub fn validate(checks: &[TaskCheck]) -> Result<(), InvalidCheck> {
    if checks.len() > MAX_CHECKS {
        return Err(InvalidCheck::TooMany);
    }

    let mut names = BTreeSet::new();
    for check in checks {
        check.validate()?;
        if !names.insert(&check.name) {
            return Err(InvalidCheck::Duplicate(check.name.clone()));
        }
    }
    Ok(())
}

impl Task {
    /// Returns the checks in the task's spec.
    pub fn checks(&self) -> &[TaskCheck] {
        self.container().map(|spec| spec.checks.as_slice()).unwrap_or_default()
    }

    /// Returns whether the check passes, or `None` if the node has not reported a verdict.
    pub fn passes(&self, check: &TaskCheck) -> Option<bool> {
        self.observations()?.checks.get(&check.name).copied()
    }

    /// Returns a traffic check that keeps new connections from the task, because it fails or has no
    /// verdict yet.
    pub fn withholding_check(&self) -> Option<&TaskCheck> {
        self.checks().iter().find(|check| check.traffic && self.passes(check) != Some(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic_check() -> TaskCheck {
        let command = vec!["true".into()];
        TaskCheck { name: "a".into(), command, traffic: true, ..TaskCheck::default() }
    }

    #[test]
    fn rejects_checks_that_cannot_run() {
        let error = |edit: fn(&mut TaskCheck)| {
            let mut check = traffic_check();
            edit(&mut check);
            validate(&[check]).err()
        };
        let name = || "a".to_owned();

        assert_eq!(error(|_| {}), None);
        assert_eq!(error(|check| check.name.push(' ')), Some(InvalidCheck::Name("a ".into())));
        assert_eq!(error(|check| check.command.clear()), Some(InvalidCheck::Command(name())));
        assert_eq!(error(|check| check.traffic = false), Some(InvalidCheck::Effect(name())));
        assert_eq!(error(|check| check.remedy.push('x')), Some(InvalidCheck::Effect(name())));
        let zero = error(|check| check.interval = Some(time::to_proto(Duration::ZERO)));
        assert_eq!(zero, Some(InvalidCheck::Duration(name())));

        let twice = [traffic_check(), traffic_check()];
        assert_eq!(validate(&twice), Err(InvalidCheck::Duplicate(name())));
    }
}
