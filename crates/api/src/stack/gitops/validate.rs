//! Validation of a follow spec. Errors never quote the URL, which may contain a password.

use std::time::Duration;

use prost::Message;

use super::url::{GitUrl, InvalidUrl, Scheme, is_valid_ref};
use crate::stack::stack_clone::{Allowance, InvalidAllowance};
use crate::text::duration;
use crate::{FollowSpec, name};

/// Shortest time between polls.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between polls.
const MAX_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum encoded size of a spec, including its certificates.
const MAX_SPEC_BYTES: usize = 64 << 10;
/// Maximum length of a path or profile.
const MAX_NAME_BYTES: usize = 1024;
/// Maximum number of paths or profiles.
const MAX_ITEMS: usize = 32;

/// Error for an invalid follow spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFollow {
    #[error("the options and certificates exceed {MAX_SPEC_BYTES} bytes")]
    TooLarge,
    #[error(transparent)]
    Url(#[from] InvalidUrl),
    #[error(
        "the repository URL must not contain a token: store it in a secret and specify \
         --credentials"
    )]
    TokenInUrl,
    #[error("invalid ref {0:?}: expected a branch, a tag or a commit ID")]
    Ref(String),
    #[error(
        "invalid interval: must be between {} and {}",
        duration::format(MIN_INTERVAL),
        duration::format(MAX_INTERVAL)
    )]
    Interval,
    #[error("secret: {0}")]
    SecretName(name::NameError),

    #[error("an SSH URL requires the server's host key: specify --known-hosts")]
    MissingKnownHosts,
    #[error("--known-hosts applies only to SSH URLs")]
    KnownHostsWithoutSsh,
    #[error("an SSH URL requires a secret with a private key: specify --credentials")]
    MissingSshKey,
    #[error("--known-hosts and --ca must not contain a private key: viewers can read them")]
    ExposedPrivateKey,
    #[error("--ca applies only to HTTPS URLs")]
    CaWithoutHttps,
    #[error("invalid --ca: expected certificates in PEM format")]
    CaFormat,

    #[error("too many paths or profiles: the limit is {MAX_ITEMS}")]
    TooManyItems,
    #[error(
        "invalid path {0:?}: expected a path relative to the root of the repository, without .."
    )]
    Path(String),
    #[error("invalid profile {0:?}: expected a name")]
    Profile(String),
    #[error(transparent)]
    Allowance(#[from] InvalidAllowance),
}

impl FollowSpec {
    /// Checks everything that does not depend on the cluster's state, and returns the URL's
    /// protocol.
    pub fn validate(&self) -> Result<Scheme, InvalidFollow> {
        if self.encoded_len() > MAX_SPEC_BYTES {
            return Err(InvalidFollow::TooLarge);
        }

        let url = GitUrl::parse(&self.url)?;
        // Hosting services also accept a token as the user name.
        if !url.is_ssh() && url.user.is_some() && self.credentials_secret.is_empty() {
            return Err(InvalidFollow::TokenInUrl);
        }
        self.validate_trust(url.scheme)?;

        if !is_valid_ref(&self.git_ref) {
            return Err(InvalidFollow::Ref(self.git_ref.clone()));
        }
        if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&self.poll_interval()) {
            return Err(InvalidFollow::Interval);
        }
        for secret in self.secret_names() {
            name::validate_secret_or_config(secret).map_err(InvalidFollow::SecretName)?;
        }
        for text in self.rehearsal.iter().flat_map(|rehearsal| &rehearsal.allow) {
            text.parse::<Allowance>()?;
        }
        self.validate_lists()?;
        Ok(url.scheme)
    }

    fn validate_trust(&self, transport: Scheme) -> Result<(), InvalidFollow> {
        let has_known_hosts = !self.known_hosts.trim().is_empty();
        if transport == Scheme::Ssh {
            if !has_known_hosts {
                return Err(InvalidFollow::MissingKnownHosts);
            }
            if self.credentials_secret.is_empty() {
                return Err(InvalidFollow::MissingSshKey);
            }
        } else if has_known_hosts {
            return Err(InvalidFollow::KnownHostsWithoutSsh);
        }

        if [&self.known_hosts, &self.ca_pem].iter().any(|text| text.contains("PRIVATE KEY-----")) {
            return Err(InvalidFollow::ExposedPrivateKey);
        }

        if self.ca_pem.is_empty() {
            return Ok(());
        }
        if transport != Scheme::Https {
            return Err(InvalidFollow::CaWithoutHttps);
        }
        if !self.ca_pem.contains("-----BEGIN CERTIFICATE-----") {
            return Err(InvalidFollow::CaFormat);
        }
        Ok(())
    }

    fn validate_lists(&self) -> Result<(), InvalidFollow> {
        if self.paths.len().max(self.profiles.len()) > MAX_ITEMS {
            return Err(InvalidFollow::TooManyItems);
        }

        for path in &self.paths {
            let is_inside = !path.starts_with('/') && path.split('/').all(|part| part != "..");
            if !is_plain(path) || !is_inside {
                return Err(InvalidFollow::Path(path.clone()));
            }
        }
        if let Some(profile) = self.profiles.iter().find(|profile| !is_plain(profile)) {
            return Err(InvalidFollow::Profile(profile.clone()));
        }
        Ok(())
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
        let edits: [fn(&mut FollowSpec); 9] = [
            |spec| spec.url = "https://token@h/a".into(),
            |spec| spec.git_ref = "--upload-pack=x".into(),
            |spec| spec.git_ref = "a:b".into(),
            |spec| spec.paths = vec!["a/../../b".into()],
            |spec| spec.paths = vec!["/etc/passwd".into()],
            |spec| spec.interval = Some(crate::time::to_proto(Duration::from_millis(1))),
            |spec| spec.known_hosts = "h ssh-ed25519 AAAA".into(),
            |spec| spec.url = "git@h:a".into(),
            |spec| spec.ca_pem = "text".into(),
        ];
        for edit in edits {
            let mut spec = valid.clone();
            edit(&mut spec);
            assert!(spec.validate().is_err(), "{spec:?}");
        }
    }
}
