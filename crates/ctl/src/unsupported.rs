//! Error messages for Docker commands that `swarmctl` does not provide.

/// Docker commands with a `swarmctl` equivalent.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("df", "'swarmctl system df'"),
    ("rollback", "'swarmctl service rollback SERVICE'"),
    ("scale", "'swarmctl service scale SERVICE=N'"),
];

/// Docker commands without an equivalent.
const UNSUPPORTED: &[&str] =
    &["builder", "buildx", "checkpoint", "compose", "plugin", "search", "trust"];

/// Returns the error message for `command`, or `None` if it is not a Docker command.
pub fn message(command: &str) -> Option<String> {
    match REPLACEMENTS.iter().find(|(name, _)| *name == command) {
        Some((_, replacement)) => Some(format!("unknown command '{command}': use {replacement}")),
        None => UNSUPPORTED.contains(&command).then(|| format!("'{command}' is not supported yet")),
    }
}
