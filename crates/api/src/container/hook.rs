//! Lifecycle hooks: commands that run in a task's container after it starts and before it stops.

use std::time::Duration;

use crate::generated::{ContainerSpec, Hook};
use crate::service::defaults;
use crate::time;

/// Maximum number of hooks of each kind.
pub const MAX_HOOKS: usize = 16;
/// Maximum timeout of a hook.
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// Error returned for a hook that cannot run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHook {
    /// The program is missing.
    #[error("command must not be empty")]
    NoCommand,
    /// A value cannot be passed to the kernel.
    #[error("values must not contain NUL bytes")]
    NulByte,
    /// The working directory is relative.
    #[error("working directory {0:?} must be an absolute path")]
    RelativeDir(String),
    /// An environment variable lacks a name or a value.
    #[error("invalid environment variable {0:?}: expected NAME=VALUE")]
    Env(String),
    /// The timeout is out of range.
    #[error("timeout must be greater than 0 and at most 24h")]
    Timeout,
}

impl Hook {
    /// Returns the time after which the command is killed.
    pub fn effective_timeout(&self) -> Duration {
        time::to_std_or(self.timeout.as_ref(), defaults::HOOK_TIMEOUT)
    }

    /// Checks that a node can run the hook.
    pub fn validate(&self) -> Result<(), InvalidHook> {
        if self.command.first().is_none_or(String::is_empty) {
            return Err(InvalidHook::NoCommand);
        }
        let mut values = self.command.iter().chain(&self.env).chain([&self.user, &self.dir]);
        if values.any(|value| value.contains('\0')) {
            return Err(InvalidHook::NulByte);
        }
        if !self.dir.is_empty() && !self.dir.starts_with('/') {
            return Err(InvalidHook::RelativeDir(self.dir.clone()));
        }
        if let Some(entry) = self.env.iter().find(|e| e.starts_with('=') || !e.contains('=')) {
            return Err(InvalidHook::Env(entry.clone()));
        }
        match self.timeout.map(Duration::try_from) {
            None => Ok(()),
            Some(Ok(timeout)) if !timeout.is_zero() && timeout <= MAX_TIMEOUT => Ok(()),
            Some(_) => Err(InvalidHook::Timeout),
        }
    }
}

impl ContainerSpec {
    /// Returns all hooks.
    pub fn hooks(&self) -> impl Iterator<Item = &Hook> {
        self.post_start.iter().chain(&self.pre_stop)
    }

    /// Returns the hooks of each kind with its name in Compose files.
    pub fn hooks_by_kind(&self) -> [(&'static str, &[Hook]); 2] {
        [("post_start", self.post_start.as_slice()), ("pre_stop", self.pre_stop.as_slice())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_hooks_that_cannot_run() {
        let check = |edit: fn(&mut Hook)| {
            let mut hook = Hook { command: vec!["true".into()], ..Hook::default() };
            edit(&mut hook);
            hook.validate()
        };
        assert_eq!(check(|hook| hook.env = vec!["A=".into()]), Ok(()));
        assert_eq!(check(|hook| hook.command.clear()), Err(InvalidHook::NoCommand));
        assert_eq!(check(|hook| hook.user = "a\0".into()), Err(InvalidHook::NulByte));
        assert_eq!(check(|hook| hook.dir = "a".into()), Err(InvalidHook::RelativeDir("a".into())));
        assert_eq!(check(|hook| hook.env = vec!["A".into()]), Err(InvalidHook::Env("A".into())));
        let zero = check(|hook| hook.timeout = Some(time::to_proto(Duration::ZERO)));
        assert_eq!(zero, Err(InvalidHook::Timeout));
    }
}
