//! Converts a lifecycle hook to the engine's type.

use swarm_api::Hook;
use swarm_engine::{Command, LifecycleHook};

use super::spec::non_empty;

/// Converts a hook. Empty fields default to the container's values.
pub(super) fn to_engine_hook(hook: &Hook) -> LifecycleHook {
    let command = Command {
        args: hook.command.clone(),
        env: hook.env.clone(),
        workdir: non_empty(&hook.dir),
        user: non_empty(&hook.user),
        privileged: hook.privileged,
    };
    LifecycleHook { command, timeout: hook.effective_timeout() }
}
