//! A Git repository and the means to access it.

use serde::{Deserialize, Serialize};
use swarm_api::stack::gitops::url::{GitUrl, is_valid_ref};

use crate::error::{ErrorKind, SourceError};

/// A ref in a remote repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// An `https://`, `http://` or `ssh://` URL, or `[USER@]HOST:PATH`.
    pub url: String,
    /// A branch, a tag, a name that starts with `refs/`, or a full commit ID. If empty, the default
    /// branch. A branch takes precedence over a tag of the same name.
    pub git_ref: String,
    pub credentials: Option<Credentials>,
    /// Host keys of the SSH server, in the format of `known_hosts`.
    pub known_hosts: String,
    /// CA certificates of the HTTPS server. If empty, the system's certificates are used.
    pub ca_pem: String,
}

/// A token or `USER:PASSWORD` for HTTP, or an unencrypted private key for SSH.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials(pub String);

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials(..)")
    }
}

impl Credentials {
    /// Creates credentials from the data of a secret.
    pub fn from_secret(data: &[u8]) -> Result<Self, SourceError> {
        let text = swarm_text::decode_credential(data).map_err(|error| {
            invalid(format!(
                "the credentials are not a token, USER:PASSWORD or an SSH key: {error}"
            ))
        })?;
        Ok(Self(text))
    }

    fn is_private_key(&self) -> bool {
        self.0.contains("PRIVATE KEY-----")
    }
}

impl Repository {
    /// Checks the URL, the ref and the kind of credentials. Does not contact the server.
    pub fn validate(&self) -> Result<GitUrl, SourceError> {
        let url = GitUrl::parse(&self.url).map_err(|error| invalid(error.to_string()))?;
        if !is_valid_ref(&self.git_ref) {
            return Err(invalid(format!(
                "invalid ref {:?}: expected a branch, a tag or a full commit ID",
                self.git_ref
            )));
        }

        match &self.credentials {
            Some(key) if url.is_ssh() && !key.is_private_key() => {
                Err(invalid("the credentials for an SSH URL must be a private key"))
            }
            Some(key) if !url.is_ssh() && key.is_private_key() => Err(invalid(
                "the credentials are a private key: use an SSH URL, or a token or USER:PASSWORD",
            )),
            Some(token) if token.0.trim().is_empty() => Err(invalid("the credentials are empty")),
            _ => Ok(url),
        }
    }
}

/// Returns whether `text` is a full SHA-1 or SHA-256 object ID.
pub fn is_commit_id(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns `url` without its user and password, and these as `SCHEME://USER:PASSWORD@HOST`, the
/// format of git-credential-store(1).
pub fn split_credentials(url: &str) -> (String, Option<Credentials>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.to_owned(), None) };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let Some((user_info, host)) = authority.rsplit_once('@') else { return (url.to_owned(), None) };

    // Some servers accept a token as the user, without a password.
    let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
    let credentials = Credentials(format!("{scheme}://{user}:{password}@{host}"));
    (format!("{scheme}://{host}{path}"), Some(credentials))
}

fn invalid(message: impl Into<String>) -> SourceError {
    SourceError::new(ErrorKind::InvalidRepository, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_has_no_mark_or_line_end() {
        assert_eq!(Credentials::from_secret(b"\xef\xbb\xbftoken\r\n").unwrap().0, "token");
    }

    #[test]
    fn private_key_is_never_sent_over_http() {
        let key = "-----BEGIN OPENSSH PRIVATE KEY-----\nc2VjcmV0";
        let repository = |url: &str, secret: &str| Repository {
            url: url.into(),
            credentials: Some(Credentials(secret.into())),
            ..Repository::default()
        };
        assert!(repository("git@example.com:a.git", key).validate().is_ok());
        assert!(repository("https://example.com/a.git", key).validate().is_err());
        assert!(repository("git@example.com:a.git", "token").validate().is_err());
        assert!(!format!("{:?}", repository("", key)).contains("c2VjcmV0"));
    }
}
