//! Accessors for users and single sign-on.

use crate::cluster::feature_gate::Gate;
use crate::cluster::version::MinorVersion;
use crate::generated::{
    ApiClient, ClientKind, ClientRole, Cluster, IdentityProvider, Object, SignInKeys, SignInRule,
    StoredClient, StoredProvider, StoredSession, object,
};
use crate::object::Stored;

/// Minimum number of characters in a password.
pub const MIN_PASSWORD_LEN: usize = 12;
/// Path of the web UI to which the identity provider sends the browser back.
pub const CALLBACK_PATH: &str = "/login/callback";

/// The tables of clients, sessions and providers, and the fields that need them.
pub const GATE: Gate = Gate {
    name: "a second factor",
    since: MinorVersion::FIRST.next(),
    fields: &[
        "Object.stored_client",
        "Object.stored_session",
        "Object.stored_provider",
        "Object.used_token",
        "Object.person",
        "Cluster.requires_second_factor",
        "UserCredential.password_phc",
        "UserCredential.second_factor",
    ],
    count_uses,
};

/// Counts a user once, so that an older client can still reset a user who has a second factor.
fn count_uses(stored: &Object) -> usize {
    match &stored.object {
        Some(object::Object::Cluster(cluster)) => {
            let mut users = cluster.sign_in_keys().into_iter().flat_map(|keys| keys.users.values());
            let has_new_credential =
                users.any(|user| !user.password_phc.is_empty() || user.second_factor.is_some());
            usize::from(cluster.requires_second_factor || has_new_credential)
        }
        Some(
            object::Object::StoredClient(_)
            | object::Object::StoredSession(_)
            | object::Object::StoredProvider(_)
            | object::Object::UsedToken(_)
            | object::Object::Person(_),
        ) => 1,
        _ => 0,
    }
}

/// Returns the clients in an object of any kind, for the gates of their fields.
pub fn clients_in(stored: &Object) -> impl Iterator<Item = &ApiClient> {
    let in_cluster = Cluster::from_object(stored).into_iter().flat_map(|c| &c.api_clients);
    in_cluster
        .chain(StoredClient::from_object(stored).and_then(|row| row.client.as_ref()))
        .chain(StoredSession::from_object(stored).and_then(|row| row.client.as_ref()))
        .chain(StoredProvider::from_object(stored).and_then(|row| row.client.as_ref()))
}

/// Like [`clients_in`], for identity providers.
pub fn providers_in(stored: &Object) -> impl Iterator<Item = &IdentityProvider> {
    let keys = Cluster::from_object(stored).and_then(Cluster::sign_in_keys);
    let in_cluster = keys.into_iter().flat_map(|keys| keys.providers.values());
    in_cluster.chain(StoredProvider::from_object(stored).and_then(|row| row.provider.as_ref()))
}

impl Cluster {
    /// Returns the credentials that a cluster of version 0.1 keeps in this object.
    pub fn sign_in_keys(&self) -> Option<&SignInKeys> {
        self.keys.as_ref()?.sign_in.as_ref()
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
