//! Validation of a follow spec. Errors never quote the URL, which may contain a password.

use std::time::Duration;

use prost::Message;

use super::url::{GitUrl, Scheme, is_valid_ref};
use crate::{FollowSpec, GrantKind, duration, image_access, name};

/// Shortest time between polls.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between polls.
const MAX_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum encoded size of a spec, including its certificates and variables.
const MAX_SPEC_BYTES: usize = 64 << 10;
/// Maximum length of a path, profile or variable name.
const MAX_NAME_BYTES: usize = 1024;
/// Maximum number of paths, profiles, grants or image patterns.
const MAX_ITEMS: usize = 32;

/// Error for an invalid follow spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidFollow(String);

fn require(is_valid: bool, message: impl FnOnce() -> String) -> Result<(), InvalidFollow> {
    if is_valid { Ok(()) } else { Err(InvalidFollow(message())) }
}

impl FollowSpec {
    /// Checks everything that does not depend on the cluster's state, and returns the protocol of the URL.
    pub fn validate(&self) -> Result<Scheme, InvalidFollow> {
        require(self.encoded_len() <= MAX_SPEC_BYTES, || {
            format!("the options, variables and certificates exceed {MAX_SPEC_BYTES} bytes")
        })?;
        let url = GitUrl::parse(&self.url).map_err(|error| InvalidFollow(error.to_string()))?;
        // Hosting services also accept a token as the user name.
        require(url.is_ssh() || url.user.is_none() || !self.credentials_secret.is_empty(), || {
            "the repository URL must not contain a token: store it in a secret and specify \
             --credentials"
                .into()
        })?;
        let transport = url.scheme;
        self.validate_trust(transport)?;
        require(is_valid_ref(&self.git_ref), || {
            format!("invalid ref {:?}: expected a branch, a tag or a commit ID", self.git_ref)
        })?;
        require((MIN_INTERVAL..=MAX_INTERVAL).contains(&self.poll_interval()), || {
            let [min, max] = [MIN_INTERVAL, MAX_INTERVAL].map(duration::format);
            format!("invalid interval: must be between {min} and {max}")
        })?;
        for secret in self.secret_names() {
            name::validate_secret_or_config(secret)
                .map_err(|error| InvalidFollow(format!("secret: {error}")))?;
        }
        self.validate_lists().map(|()| transport)
    }

    fn validate_trust(&self, transport: Scheme) -> Result<(), InvalidFollow> {
        let is_ssh = transport == Scheme::Ssh;
        require(is_ssh != self.known_hosts.trim().is_empty(), || match is_ssh {
            true => "an SSH URL requires the server's host key: specify --known-hosts".into(),
            false => "--known-hosts applies only to SSH URLs".into(),
        })?;
        require(!is_ssh || !self.credentials_secret.is_empty(), || {
            "an SSH URL requires a secret with a private key: specify --credentials".into()
        })?;
        let has_private_key =
            [&self.known_hosts, &self.ca_pem].iter().any(|text| text.contains("PRIVATE KEY-----"));
        require(!has_private_key, || {
            "--known-hosts and --ca must not contain a private key: viewers can read them".into()
        })?;
        if self.ca_pem.is_empty() {
            return Ok(());
        }
        require(transport == Scheme::Https, || "--ca applies only to HTTPS URLs".into())?;
        require(self.ca_pem.contains("-----BEGIN CERTIFICATE-----"), || {
            "invalid --ca: expected certificates in PEM format".into()
        })
    }

    fn validate_lists(&self) -> Result<(), InvalidFollow> {
        let counts = [self.paths.len(), self.profiles.len(), self.grants.len(), self.images.len()];
        require(counts.iter().all(|count| *count <= MAX_ITEMS), || {
            format!("too many paths, profiles, grants or image patterns: the limit is {MAX_ITEMS}")
        })?;
        let check = |noun: &str, item: &str, is_valid: bool, expected: &str| {
            require(is_valid, || format!("invalid {noun} {item:?}: expected {expected}"))
        };
        for path in &self.paths {
            let is_inside = !path.starts_with('/') && path.split('/').all(|part| part != "..");
            let expected = "a path relative to the root of the repository, without ..";
            check("path", path, is_plain(path) && is_inside, expected)?;
        }
        for profile in &self.profiles {
            check("profile", profile, is_plain(profile), "a name")?;
        }
        for (name, value) in &self.env {
            let is_valid = is_plain(name) && !name.contains(['=', ' ']) && !value.contains('\0');
            check("variable", name, is_valid, "NAME=VALUE")?;
        }
        for pattern in &self.images {
            let expected = "a repository without a tag, or a prefix followed by *";
            check("image pattern", pattern, image_access::is_valid_pattern(pattern), expected)?;
        }
        let is_known = |kind: &i32| GrantKind::ALL.iter().any(|known| i32::from(*known) == *kind);
        require(self.grants.iter().all(is_known), || "unknown grant: upgrade the managers".into())
    }
}

fn is_plain(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len()) && !text.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_options() {
        let valid = FollowSpec { url: "https://h/a".into(), ..FollowSpec::default() };
        assert_eq!(valid.validate(), Ok(Scheme::Https));
        let edits: [fn(&mut FollowSpec); 10] = [
            |spec| spec.url = "https://token@h/a".into(),
            |spec| spec.git_ref = "--upload-pack=x".into(),
            |spec| spec.git_ref = "a:b".into(),
            |spec| spec.paths = vec!["a/../../b".into()],
            |spec| spec.paths = vec!["/etc/passwd".into()],
            |spec| spec.interval = Some(crate::time::to_proto(Duration::from_millis(1))),
            |spec| spec.known_hosts = "h ssh-ed25519 AAAA".into(),
            |spec| spec.url = "git@h:a".into(),
            |spec| spec.ca_pem = "text".into(),
            |spec| spec.grants = vec![99],
        ];
        for edit in edits {
            let mut spec = valid.clone();
            edit(&mut spec);
            assert!(spec.validate().is_err(), "{spec:?}");
        }
    }
}
