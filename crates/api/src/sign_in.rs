//! Accessors for users and single sign-on.

use crate::generated::{ApiClient, ClientKind, ClientRole, Cluster, IdentityProvider, SignInRule};

/// Minimum number of characters in a password.
pub const MIN_PASSWORD_LEN: usize = 12;
/// Path of the web UI to which the identity provider sends the browser back.
pub const CALLBACK_PATH: &str = "/login/callback";

impl Cluster {
    /// Returns the identity providers with the IDs of their entries in `api_clients`. A redacted
    /// cluster has none.
    pub fn identity_providers(&self) -> impl Iterator<Item = (&String, &IdentityProvider)> {
        self.keys.iter().flat_map(|keys| &keys.sign_in).flat_map(|keys| &keys.providers)
    }

    /// Returns the only identity provider through which people sign in, with its ID.
    pub fn provider_for_people(&self) -> Option<(&String, &IdentityProvider)> {
        self.identity_providers().find(|(_, provider)| !provider.for_jobs)
    }
}

impl ApiClient {
    /// Returns whether lists of clients show this entry. Users and providers have their own lists.
    pub fn is_listed(&self) -> bool {
        matches!(self.kind(), ClientKind::Certificate | ClientKind::Session)
    }

    /// Returns whether a user has chosen a password, as opposed to having only an invitation.
    pub fn has_password(&self) -> bool {
        self.kind() == ClientKind::User && !self.digest.is_empty()
    }
}

impl ClientRole {
    /// Returns the role whose [`Self::as_str`] is `name`.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Viewer, Self::Operator, Self::Admin].into_iter().find(|role| role.as_str() == name)
    }
}

impl SignInRule {
    /// Formats the rule as the value of `--rule`, such as `role=admin,groups=ops`.
    pub fn describe(&self) -> String {
        let mut fields = vec![format!("role={}", self.role)];
        fields.extend(self.stacks.iter().map(|stack| format!("stack={stack}")));
        fields.extend(self.claims.iter().map(|(name, value)| format!("{name}={value}")));
        fields.join(",")
    }
}
