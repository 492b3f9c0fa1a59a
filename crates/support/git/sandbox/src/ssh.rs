//! The SSH transport.

use std::path::Path;
use std::process::{Command, Stdio};

use swarm_git::{ErrorKind, Repository, SourceError};

use crate::git::{Git, HOME, SEARCH_PATH, missing_program, write_private};

/// Configures `git` and `ssh` for the repository.
pub fn configure(repository: &Repository) -> Result<Git, SourceError> {
    if !SEARCH_PATH.split(':').any(|dir| Path::new(dir).join("ssh").exists()) {
        return Err(missing_program("ssh", "OpenSSH client"));
    }

    if let Some(key) = &repository.credentials {
        // `ssh` rejects a key with carriage returns or without a final newline.
        write_private("key", &format!("{}\n", key.0.trim().replace('\r', "")))?;
    }
    write_private("known_hosts", &format!("{}\n", repository.known_hosts))?;

    // `KnownHostsCommand` adds no keys. It records the one that the server offered, for the error
    // message. The sntrup key exchanges take 85 ms of CPU time, four times as much as the rest of a
    // poll. ML-KEM remains enabled.
    let config = format!(
        "IgnoreUnknown KnownHostsCommand\n\
         BatchMode yes\nLogLevel ERROR\nConnectTimeout 20\nServerAliveInterval 20\n\
         PreferredAuthentications publickey\nIdentitiesOnly yes\nIdentityFile {HOME}/key\n\
         KexAlgorithms -sntrup*\n\
         StrictHostKeyChecking yes\nCheckHostIP no\nUpdateHostKeys no\n\
         GlobalKnownHostsFile /dev/null\nUserKnownHostsFile {HOME}/known_hosts\n\
         KnownHostsCommand /bin/sh -c \"echo $1 $2 $3 $4 > {HOME}/offered\" sh %f %H %t %K\n"
    );
    write_private("ssh_config", &config)?;

    let config = format!(
        "[protocol \"ssh\"]\nallow = always\n[ssh]\nvariant = ssh\n\
         [core]\nsshCommand = ssh -F {HOME}/ssh_config\n"
    );
    Git::new(&config, Vec::new())
}

/// Adds the cause to the error of a command that contacted the server.
pub fn explain(repository: &Repository, error: SourceError) -> SourceError {
    let offered = std::fs::read_to_string(Path::new(HOME).join("offered")).unwrap_or_default();
    let fields: Vec<&str> = offered.split_whitespace().collect();
    // The placeholders are `NONE` until the server has sent its key.
    let [fingerprint, host, kind, key] = fields[..] else { return error };
    if key == "NONE" {
        return error;
    }

    let Some(known) = keygen(&["-F", host, "-f", "known_hosts"]) else { return error };
    if !known.contains(key) && !known.contains("@cert-authority") {
        let state = if known.is_empty() { "is not known" } else { "differs from the known key" };
        let message = format!(
            "the host key of {host} {state}: its fingerprint is {fingerprint}; if the server's \
             operator confirms it, add this line to the known hosts (--known-hosts): \
             {host} {kind} {key}"
        );
        return SourceError::new(ErrorKind::UnknownHostKey, message);
    }

    if repository.credentials.is_none() {
        return SourceError::new(error.kind, format!("{error} (no private key is configured)"));
    }

    // `ssh-keygen -y` prints the public key only if it can read the private one.
    let public_key = keygen(&["-y", "-P", "", "-f", "key"]);
    if public_key.is_some_and(|key| key.is_empty()) {
        let message = "the private key is malformed or has a passphrase";
        return SourceError::new(ErrorKind::InvalidRepository, message);
    }
    error
}

/// Returns the output of `ssh-keygen`, or `None` if it cannot be run.
fn keygen(args: &[&str]) -> Option<String> {
    let mut command = Command::new("ssh-keygen");
    command.args(args).env("PATH", SEARCH_PATH).current_dir(HOME).stdin(Stdio::null());
    String::from_utf8(command.output().ok()?.stdout).ok()
}
