//! Why a call was not answered. Programs act on the variant; people read what the caller makes of it.

use std::io;

use swarm_api::{InfoResponse, LocalState, NodeRole};
use tonic::{Code, Status};

/// Why a call was not answered.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// The daemon would not do what was asked.
    #[error("{}", .0.message())]
    Rejected(Status),
    /// This node cannot answer for the cluster, however long one waits: it says of itself why.
    #[error("this node is not a manager that can answer")]
    NotManager(Box<InfoResponse>),
    /// The managers have no leader, or none that answers in time.
    #[error("the cluster has no leader: {}", .0.message())]
    NoLeader(Status),
    /// Nobody answers on the daemon's socket.
    #[error("the connection to the daemon was lost")]
    ConnectionLost,
    /// Whether the change was made is not known; the cause says why nobody tells.
    #[error("it is not known whether the change was made")]
    Indeterminate(#[source] Box<CallError>),
}

impl CallError {
    /// What a refused call means on a node that says `info` of itself; `None`: the daemon does not answer any more.
    pub(crate) fn new(status: Status, info: Option<InfoResponse>) -> Self {
        match info {
            None => Self::ConnectionLost,
            Some(info) if !can_serve(&info) => Self::NotManager(Box::new(info)),
            Some(_) if is_transient(&status) => Self::NoLeader(status),
            Some(_) => Self::Rejected(status),
        }
    }
}

/// Whether another attempt may succeed.
pub fn is_transient(status: &Status) -> bool {
    let is_broken = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
        // A daemon's own word has no cause on this side; a connection that broke has.
        || std::error::Error::source(status).is_some();
    is_broken && denial_reason(status).is_none()
}

/// Why no connection is made any more, if whoever makes them was told that he may not.
pub(crate) fn denial_reason(status: &Status) -> Option<String> {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        let io = error.downcast_ref::<io::Error>();
        if let Some(error) = io.filter(|e| e.kind() == io::ErrorKind::PermissionDenied) {
            return Some(error.to_string());
        }
        cause = error.source();
    }
    None
}

/// Whether the refusal may be due to the kind of node that was asked.
pub(crate) fn may_depend_on_role(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) || is_transient(status)
}

/// Whether the node is a manager, or on its way to be one.
fn can_serve(info: &InfoResponse) -> bool {
    let is_manager = info.role() == NodeRole::Manager;
    is_manager && matches!(info.state(), LocalState::InCluster | LocalState::Joining)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transport_errors_are_transient_but_rejections_are_not() {
        let broken = Status::from_error(Box::new(io::Error::from(io::ErrorKind::BrokenPipe)));
        assert!(is_transient(&broken), "{broken:?}");
        let denied = io::Error::new(io::ErrorKind::PermissionDenied, "removed");
        let denied = Status::from_error(Box::new(denied));
        assert!(!is_transient(&denied) && denial_reason(&denied).as_deref() == Some("removed"));
        assert!(is_transient(&Status::unavailable("no leader")));
        for status in [Status::internal("x"), Status::unknown("x"), Status::aborted("x")] {
            assert!(!is_transient(&status), "{status:?}");
        }
    }

    #[test]
    fn non_manager_state_takes_precedence_over_status() {
        let status = || Status::failed_precondition("in use");
        let mut info = InfoResponse::default();
        let error = |info: &InfoResponse| CallError::new(status(), Some(info.clone()));
        assert!(matches!(error(&info), CallError::NotManager(_)));
        info.set_state(LocalState::InCluster);
        assert!(matches!(error(&info), CallError::NotManager(_)));
        info.set_role(NodeRole::Manager);
        assert!(matches!(error(&info), CallError::Rejected(_)));
        info.set_state(LocalState::Locked);
        assert!(matches!(error(&info), CallError::NotManager(_)));
        assert!(matches!(CallError::new(status(), None), CallError::ConnectionLost));
    }
}
