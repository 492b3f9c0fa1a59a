//! Errors from control API calls.

use std::collections::BTreeSet;
use std::io;

use swarm_api::NodeRole;
use swarm_rpc::{ErrorReason, InfoResponse, LocalState};
use swarm_spec::volume::accept::{self, EffectName};
use tonic::{Code, Status};

/// Error returned by a failed call.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// The daemon rejected the request.
    #[error("{}", .0.message())]
    Rejected(Status),
    /// The node cannot serve cluster requests, and retrying will not help. The node information
    /// contains the reason.
    #[error("{}", not_manager_message(.0))]
    NotManager(Box<InfoResponse>),
    /// The manager has reported that it cannot reach a leader.
    #[error("{}", no_leader_message(.0))]
    NoLeader(Status),
    /// The manager is running, but did not respond to the request in time.
    #[error(
        "the request timed out: it may be too large, or the managers may be overloaded; try again, \
         or run 'swarmctl doctor'"
    )]
    TimedOut,
    /// The daemon is not responding, or the connection failed during the call.
    #[error("the connection to the daemon was lost")]
    ConnectionLost,
    /// The write may or may not have been applied. The source is the error that prevented
    /// confirmation.
    #[error("the outcome of the request is unknown")]
    Indeterminate(#[source] Box<CallError>),
}

impl CallError {
    /// Returns the effects on data for which the request was rejected. Empty for any other error.
    pub fn unaccepted_effects(&self) -> BTreeSet<EffectName> {
        match self {
            Self::Rejected(status)
                if ErrorReason::from_status(status) == ErrorReason::UnacceptedEffects =>
            {
                accept::parse_list(&ErrorReason::cause(status)).unwrap_or_default()
            }
            _ => BTreeSet::new(),
        }
    }

    /// Classifies a failed call using the node's `info`, which is `None` if the daemon no longer
    /// responds.
    pub(crate) fn new(status: Status, info: Option<InfoResponse>) -> Self {
        match info {
            None => Self::ConnectionLost,
            Some(info) if !can_serve(&info) => Self::NotManager(Box::new(info)),
            // The information came through a new connection.
            Some(info) if info.control_available && is_transport_error(&status) => {
                Self::ConnectionLost
            }
            // A manager without a leader says so itself, before the client's timeout.
            Some(_) if status.code() == Code::DeadlineExceeded => Self::TimedOut,
            Some(_) if is_transient(&status) => Self::NoLeader(status),
            Some(_) => Self::Rejected(status),
        }
    }
}

/// Formats the reason for the missing leader in parentheses, or returns an empty string.
pub fn format_cause(status: &Status) -> String {
    let cause = match ErrorReason::from_status(status) {
        ErrorReason::NoLeader => ErrorReason::cause(status),
        _ => status.message().to_owned(),
    };
    if cause.is_empty() { cause } else { format!(" ({cause})") }
}

fn no_leader_message(status: &Status) -> String {
    let cause = format_cause(status);
    format!(
        "the cluster has no leader: a majority of managers must be running and able to reach each \
         other{cause}"
    )
}

/// Returns the reason that this node cannot serve cluster requests.
fn not_manager_message(info: &InfoResponse) -> String {
    let cause = match info.error.as_str() {
        "" => String::new(),
        error => format!(": {error}"),
    };

    match info.state() {
        LocalState::Inactive => {
            "this node is not part of a cluster: create one with 'swarmctl init' or join one \
             with 'swarmctl join --token TOKEN ADDR'"
                .into()
        }
        LocalState::Joining => format!("this node is still joining the cluster{cause}"),
        LocalState::Locked => info.error.clone(),
        LocalState::InCluster if info.role() == NodeRole::Worker => format!(
            "this node is a worker: run this command on a manager, or promote this node from a \
             manager with 'swarmctl node promote {}'",
            info.hostname
        ),
        LocalState::Error | LocalState::InCluster => {
            format!("this node cannot participate in the cluster{cause}")
        }
    }
}

/// Returns whether the error is transient, so that a retry may succeed.
pub fn is_transient(status: &Status) -> bool {
    let is_unavailable = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded);
    (is_transport_error(status) || is_unavailable) && denial_reason(status).is_none()
}

/// Only transport errors have a source; a status sent by the daemon does not.
fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Returns the reason if the connection failed because the client was denied access.
pub(crate) fn denial_reason(status: &Status) -> Option<String> {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>()
            && error.kind() == io::ErrorKind::PermissionDenied
        {
            return Some(error.to_string());
        }
        cause = error.source();
    }
    None
}

/// Returns whether the error may be caused by the role or state of the connected node.
pub(crate) fn may_depend_on_role(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) || is_transient(status)
}

/// Returns whether the node is a manager or is joining as one.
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
    fn broken_connection_is_not_reported_as_missing_leader() {
        let broken = Status::from_error(Box::new(io::Error::from(io::ErrorKind::BrokenPipe)));
        let mut info = InfoResponse { control_available: true, ..InfoResponse::default() };
        info.set_state(LocalState::InCluster);
        info.set_role(NodeRole::Manager);

        assert!(matches!(CallError::new(broken, Some(info)), CallError::ConnectionLost));
    }

    #[test]
    fn slow_request_is_not_reported_as_missing_leader() {
        let mut info = InfoResponse::default();
        info.set_state(LocalState::InCluster);
        info.set_role(NodeRole::Manager);
        let error = |status| CallError::new(status, Some(info.clone()));

        assert!(matches!(error(Status::deadline_exceeded("timed out")), CallError::TimedOut));
        assert!(matches!(error(Status::unavailable("no quorum")), CallError::NoLeader(_)));
    }

    #[test]
    fn non_manager_error_includes_hint() {
        let mut info = InfoResponse { hostname: "w1".into(), ..InfoResponse::default() };
        assert!(not_manager_message(&info).contains("swarmctl init"));
        info.state = LocalState::InCluster.into();
        assert!(not_manager_message(&info).contains("node promote w1"));
    }

    #[test]
    fn no_leader_message_includes_cause() {
        let no_leader = |cause: &str| {
            ErrorReason::NoLeader.status(Code::Unavailable, format!("none: {cause}"), cause)
        };
        let message = no_leader_message(&no_leader("m2 is unreachable"));
        assert!(message.ends_with("reach each other (m2 is unreachable)"), "{message}");
        let message = no_leader_message(&no_leader(""));
        assert!(message.starts_with("the cluster has no leader: "), "{message}");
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
