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
    /// Returns whether the client may scale and restart the services of `stack`. An empty `stack`
    /// means objects that belong to no stack, which only admins may change.
    pub fn may_restart(&self, stack: &str) -> bool {
        match self.role() {
            ClientRole::Admin => true,
            ClientRole::Operator => self.stacks.iter().any(|own| own == stack),
            ClientRole::Viewer => false,
        }
    }

    /// Returns whether the client may modify the objects of `stack`, and access its containers and
    /// volumes.
    pub fn may_change(&self, stack: &str) -> bool {
        self.may_restart(stack) && !self.host_stacks.iter().any(|own| own == stack)
    }

    /// Like [`Self::may_restart`], for the service with these annotations. System objects are
    /// admin-only.
    pub fn may_restart_object(&self, annotations: Option<&Annotations>) -> bool {
        let is_system = stack::is_system(annotations.map(|annotations| &annotations.labels));
        self.may_restart(stack::namespace(annotations))
            && (!is_system || self.role() == ClientRole::Admin)
    }

    /// Like [`Self::may_change`], for the object with these annotations.
    pub fn may_change_object(&self, annotations: Option<&Annotations>) -> bool {
        self.may_restart_object(annotations) && self.may_change(stack::namespace(annotations))
    }

    /// Returns whether the client may read the logs of the service with these annotations. Reading
    /// is the purpose of a viewer, whereas an operator is often a pipeline for one stack.
    pub fn may_read_logs(&self, annotations: Option<&Annotations>) -> bool {
        self.role() != ClientRole::Operator || self.may_restart_object(annotations)
    }

    /// Describes the client's permissions, as a phrase that follows "may" in error messages.
    pub fn describe_permissions(&self) -> String {
        let changeable: Vec<&str> =
            self.stacks.iter().map(String::as_str).filter(|stack| self.may_change(stack)).collect();

        let mut rights = Vec::new();
        match changeable.as_slice() {
            [] => {}
            [stack] => rights.push(format!("change stack {stack}")),
            stacks => rights.push(format!("change stacks {}", stacks.join(", "))),
        }
        if !self.host_stacks.is_empty() {
            let stacks = self.host_stacks.join(", ");
            let reason = "host access, or a pending change of the policy";
            rights.push(format!("scale and restart the services of {stacks} ({reason})"));
        }

        if rights.is_empty() {
            return "only read".to_owned();
        }
        format!("only {}", rights.join(", and "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_is_limited_to_assigned_stacks() {
        let operator = ApiClient {
            role: ClientRole::Operator.into(),
            stacks: vec!["shop".into(), "agents".into()],
            host_stacks: vec!["agents".into()],
            ..ApiClient::default()
        };
        let rights =
            |client: &ApiClient, stack| (client.may_restart(stack), client.may_change(stack));
        assert_eq!(rights(&operator, "shop"), (true, true));
        assert_eq!(rights(&operator, "agents"), (true, false));
        assert_eq!(rights(&operator, "blog"), (false, false));
        assert_eq!(rights(&operator, ""), (false, false));

        let admin = ApiClient { role: ClientRole::Admin.into(), ..ApiClient::default() };
        assert_eq!(rights(&admin, ""), (true, true));
        assert_eq!(rights(&ApiClient::default(), "shop"), (false, false));
    }
}
