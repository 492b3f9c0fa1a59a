//! Join tokens in the format `SWMTKN-1-<root CA digest>-<secret>`, with 50 and 25 base 36 digits
//! respectively. The digest lets a joining node verify the root CA before it sends the secret.

use std::fmt::{Display, Formatter};
use std::str::FromStr;

use rand::Rng;
use subtle::ConstantTimeEq;
use swarm_api::id::{ID_LEN, new_id, random_id};

use crate::{Root, digest};

const PREFIX: &str = "SWMTKN";
const VERSION: &str = "1";

/// A parsed join token. The secret grants access to the cluster, so `Debug` omits it.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    root_digest: String,
    secret: String,
}

/// Error returned for a malformed join token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid join token: expected SWMTKN-1-<50 characters>-<25 characters>, as printed by \
     join-token"
)]
pub struct TokenError;

impl JoinToken {
    /// Generates a token for `root`.
    pub fn generate(root: &Root, rng: &mut impl Rng) -> Self {
        Self { root_digest: root.digest(), secret: new_id(rng) }
    }

    /// Generates a token for the root CA with the digest `root_digest`.
    pub fn random(root_digest: &str) -> Self {
        Self { root_digest: root_digest.to_owned(), secret: random_id() }
    }

    /// Returns the digest of the whole token, which identifies it without revealing the secret.
    pub fn digest(&self) -> String {
        digest::bytes_digest(self.to_string().as_bytes())
    }

    /// Returns whether `text` has the format of a digest.
    pub fn is_valid_digest(text: &str) -> bool {
        text.len() == digest::DIGEST_LEN && is_base36(text)
    }

    /// Returns the digest of the pinned root CA.
    pub fn root_digest(&self) -> &str {
        &self.root_digest
    }

    /// Compares two tokens in constant time.
    pub fn matches(&self, other: &JoinToken) -> bool {
        let digest = self.root_digest.as_bytes().ct_eq(other.root_digest.as_bytes());
        let secret = self.secret.as_bytes().ct_eq(other.secret.as_bytes());
        (digest & secret).into()
    }
}

fn is_base36(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_lowercase())
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let parts: Vec<&str> = text.trim().split('-').collect();
        let [PREFIX, VERSION, digest, secret] = parts[..] else { return Err(TokenError) };
        if !Self::is_valid_digest(digest) || secret.len() != ID_LEN || !is_base36(secret) {
            return Err(TokenError);
        }

        Ok(Self { root_digest: digest.to_owned(), secret: secret.to_owned() })
    }
}

impl Display for JoinToken {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{PREFIX}-{VERSION}-{}-{}", self.root_digest, self.secret)
    }
}

impl std::fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinToken").field("digest", &self.root_digest).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn token_round_trips() {
        let root = Root::generate("c1", SystemTime::now()).unwrap();
        let token = JoinToken::generate(&root, &mut rand::rng());
        let parsed: JoinToken = token.to_string().parse().unwrap();
        assert!(parsed.matches(&token));
        assert_eq!(parsed.root_digest(), root.digest());
        let other = JoinToken::generate(&root, &mut rand::rng());
        assert!(!other.matches(&token));
    }

    #[test]
    fn rejects_malformed_tokens() {
        let (digest, secret) = ("1".repeat(50), "2".repeat(25));
        assert!(format!("SWMTKN-1-{digest}-{secret}").parse::<JoinToken>().is_ok());
        for text in [
            String::new(),
            format!("SWMTKN-2-{digest}-{secret}"),
            format!("SWMTKN-1-{digest}-{}", &secret[1..]),
            format!("SWMTKN-1-{digest}-{}", secret.replace('2', "A")),
            format!("SWMTKN-1-{digest}"),
        ] {
            assert_eq!(text.parse::<JoinToken>(), Err(TokenError), "{text}");
        }
    }

    #[test]
    fn token_debug_output_omits_secret() {
        let text = format!("SWMTKN-1-{}-{}", "1".repeat(50), "z".repeat(25));
        let token: JoinToken = text.parse().unwrap();
        assert!(!format!("{token:?}").contains("zzz"));
    }
}
