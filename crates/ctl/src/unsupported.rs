//! Explains Docker's commands that this program does not have: what to use instead, or that they are not built.

/// Commands that have a replacement.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("df", "'swarmctl system df'"),
    ("rollback", "'swarmctl service rollback SERVICE'"),
    ("scale", "'swarmctl service scale SERVICE=N'"),
];

/// Commands that have no replacement.
const UNSUPPORTED: &[&str] =
    &["builder", "buildx", "checkpoint", "compose", "plugin", "search", "trust"];

/// The explanation for `command`; `None` if Docker has no such command either.
pub fn message(command: &str) -> Option<String> {
    match REPLACEMENTS.iter().find(|(name, _)| *name == command) {
        Some((_, replacement)) => {
            Some(format!("there is no command '{command}' here: use {replacement}"))
        }
        None => UNSUPPORTED.contains(&command).then(|| format!("'{command}' is not built yet")),
    }
}
