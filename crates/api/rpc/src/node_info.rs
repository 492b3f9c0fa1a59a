//! Accessors for the response of `NodeControl.Info`.

use crate::{InfoResponse, LocalState};

impl InfoResponse {
    /// Returns Docker's name for the local node state.
    pub fn state_name(&self) -> &'static str {
        match self.state() {
            LocalState::Inactive => "inactive",
            LocalState::Joining => "pending",
            LocalState::InCluster => "active",
            LocalState::Error => "error",
            LocalState::Locked => "locked",
        }
    }
}
