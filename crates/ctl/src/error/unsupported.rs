//! Error messages for commands that `swarmctl` does not provide.

/// Subcommands that users may type without their parent command.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("df", "'swarmctl system df'"),
    ("rollback", "'swarmctl service rollback SERVICE'"),
    ("sbom", "'swarmctl image sbom IMAGE'"),
    ("scale", "'swarmctl service scale SERVICE=N'"),
    ("sign", "'swarmctl image sign IMAGE'"),
    ("verify", "'swarmctl image verify IMAGE'"),
];

/// Docker commands without an equivalent.
const UNSUPPORTED: &[&str] = &["builder", "buildx", "checkpoint", "compose", "search"];

/// Returns the error message for `command`, or `None` if the command is not recognized.
pub fn message(command: &str) -> Option<String> {
    match REPLACEMENTS.iter().find(|(name, _)| *name == command) {
        Some((_, replacement)) => Some(format!("unknown command '{command}': use {replacement}")),
        None => UNSUPPORTED.contains(&command).then(|| format!("'{command}' is not supported yet")),
    }
}
