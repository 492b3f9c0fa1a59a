//! Accessors and permission checks for API clients.

use crate::generated::{Annotations, ApiClient, ClientRole};
use crate::stack;

impl ClientRole {
    /// Returns the user-facing role name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl ApiClient {
    /// Returns whether the client may modify objects in `stack`. An empty `stack` means objects
    /// that belong to no stack. Always false for viewers.
    pub fn may_change(&self, stack: &str) -> bool {
        match self.role() {
            ClientRole::Admin => true,
            ClientRole::Operator => {
                self.stacks.is_empty() || self.stacks.iter().any(|s| s == stack)
            }
            ClientRole::Viewer => false,
        }
    }

    /// Returns whether the client may modify the object with these annotations. System objects are
    /// admin-only.
    pub fn may_change_object(&self, annotations: Option<&Annotations>) -> bool {
        let is_system = stack::is_system(annotations.map(|annotations| &annotations.labels));
        self.may_change(stack::namespace(annotations))
            && (!is_system || self.role() == ClientRole::Admin)
    }

    /// Describes the client's permissions, as a phrase that follows "may" in error messages.
    pub fn describe_permissions(&self) -> String {
        match (self.role(), self.stacks.as_slice()) {
            (ClientRole::Viewer, _) => "only read".to_owned(),
            (_, []) => "change the services of all stacks".to_owned(),
            (_, [stack]) => format!("only change stack {stack}"),
            (_, stacks) => format!("only change stacks {}", stacks.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_is_limited_to_assigned_stacks() {
        let may = |role: ClientRole, stacks: &[&str], stack: &str| {
            let stacks = stacks.iter().map(|stack| (*stack).to_owned()).collect();
            ApiClient { role: role.into(), stacks, ..ApiClient::default() }.may_change(stack)
        };
        assert!(may(ClientRole::Operator, &["shop"], "shop"));
        assert!(!may(ClientRole::Operator, &["shop"], "blog"));
        assert!(!may(ClientRole::Operator, &["shop"], ""));
        assert!(may(ClientRole::Operator, &[], "") && may(ClientRole::Admin, &[], "blog"));
        assert!(!may(ClientRole::Viewer, &[], "shop"));
    }
}
