//! Error messages for commands that `swarmctl` does not provide.

/// Words that users may type in the wrong place, or expect from other tools, with the command to use.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("backup", "'swarmctl volume backup create VOLUME'"),
    ("backups", "'swarmctl volume backup ls VOLUME'"),
    ("ca", "'swarmctl cluster ca'"),
    ("copies", "'swarmctl volume copy ls'"),
    ("debug", "'swarmctl debug'"),
    ("df", "'swarmctl system df'"),
    ("discard", "'swarmctl volume copy rm VOLUME COPY'"),
    ("doctor", "'swarmctl doctor'"),
    ("explain", "'swarmctl doctor NAME'"),
    ("failures", "'swarmctl doctor --since 24h'"),
    ("info", "'swarmctl info'"),
    ("join-token", "'swarmctl cluster join-token'"),
    ("leave", "'swarmctl cluster leave'"),
    ("port-forward", "'swarmctl port-forward'"),
    (
        "promote",
        "'swarmctl node promote', 'swarmctl service promote' or 'swarmctl volume copy promote'",
    ),
    ("rebalance", "'swarmctl rebalance'"),
    ("rollback", "'swarmctl service rollback SERVICE'"),
    ("sbom", "'swarmctl image sbom IMAGE'"),
    ("scale", "'swarmctl service scale SERVICE=N'"),
    ("sign", "'swarmctl image sign IMAGE'"),
    ("support-bundle", "'swarmctl support-bundle'"),
    ("unlock", "'swarmctl cluster unlock'"),
    ("unlock-key", "'swarmctl cluster unlock-key'"),
    ("verify", "'swarmctl image verify IMAGE'"),
    ("what-if", "'swarmctl what-if'"),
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
