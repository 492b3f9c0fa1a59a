//! The columns in which clients show a person.

use swarm_api::{ApiClient, ClientKind};

use crate::PersonStatus;

impl From<ApiClient> for PersonStatus {
    fn from(client: ApiClient) -> Self {
        Self {
            id: client.id.clone(),
            name: client.name.clone(),
            created_at: client.created_at,
            client: Some(client),
            ..Self::default()
        }
    }
}

impl PersonStatus {
    /// Returns the user, or `None` for a person of the identity provider.
    pub fn user(&self) -> Option<&ApiClient> {
        self.client.as_ref().filter(|client| client.kind() == ClientKind::User)
    }

    /// Returns the client that has the person's role, or `None` for a visitor.
    pub fn with_role(&self) -> Option<&ApiClient> {
        self.client.as_ref().filter(|client| !client.visitor)
    }

    /// Returns whether the person has accepted the invitation, in a word or two.
    pub fn status(&self) -> &'static str {
        match self.user() {
            Some(_) if self.invitation_expired => "invitation expired",
            Some(user) if !user.has_password() => "invited",
            _ => "active",
        }
    }

    /// Returns how the person signs in.
    pub fn method(&self) -> &'static str {
        match (self.user(), self.has_second_factor) {
            (None, _) => "single sign-on",
            (Some(_), Some(true)) => "password and code",
            (Some(_), Some(false) | None) => "password",
        }
    }
}
