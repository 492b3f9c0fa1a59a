//! Docker-compatible error responses: an HTTP status code and a `{"message"}` body.

pub mod hints;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use swarm_api::NodeRole;
use swarm_api::text::sanitize;
use swarm_client::CallError;
use swarm_docker_types::response::ErrorResponse;
use swarm_docker_types::wire::decode::DecodeError;
use swarm_engine::EngineError;
use swarm_engine::plugin::PluginError;
use swarm_image::ImageError;
use swarm_plugin::PluginError as ManagedPluginError;
use swarm_reference::ImageRefError;
use swarm_rpc::{InfoResponse, LocalState};
use swarm_sandbox::SandboxError;
use swarm_spec::filter::FilterError;
use swarm_standalone::ContainersError;
use tonic::{Code, Status};

use crate::list::json_line;

/// An API error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// HTTP status code.
    pub status: StatusCode,
    /// Human-readable error message.
    pub message: String,
    /// Shell-style exit code, if a command could not be executed.
    pub exit_code: Option<i32>,
    /// The gRPC code, if a manager has rejected the request.
    pub rpc_code: Option<Code>,
    /// The cause that the manager has named.
    pub reason: swarm_rpc::ErrorReason,
}

/// Result type for route handlers.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error with the given status code.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let reason = swarm_rpc::ErrorReason::Unspecified;
        Error { status, message: message.into(), exit_code: None, rpc_code: None, reason }
    }

    /// Creates a 400 Bad Request error.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates a 404 Not Found error.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Creates a 503 Service Unavailable error.
    fn unavailable(message: String) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// Prefixes a rejection by the managers with its gRPC code, as Docker does for changes to swarm
    /// objects. Clients match the prefix, for example to retry an update that is out of sequence.
    pub fn with_rpc_code(self) -> Self {
        let code = match self.rpc_code {
            Some(Code::Aborted) => Code::Unknown,
            Some(
                code @ (Code::InvalidArgument
                | Code::AlreadyExists
                | Code::FailedPrecondition
                | Code::Unimplemented),
            ) => code,
            _ => return self,
        };
        Self { message: format!("rpc error: code = {code:?} desc = {}", self.message), ..self }
    }

    /// Like [`Self::with_rpc_code`], for the removal of a secret or config. To Docker, one that is
    /// in use is an invalid argument.
    pub fn with_removal_rpc_code(mut self) -> Self {
        if self.rpc_code == Some(Code::FailedPrecondition) {
            self.rpc_code = Some(Code::InvalidArgument);
        }
        self.with_rpc_code()
    }

    /// Creates a 501 Not Implemented error for an unsupported Docker `feature`.
    pub fn unsupported(feature: &str) -> Self {
        Self::new(
            StatusCode::NOT_IMPLEMENTED,
            format!("{feature} is not supported by this daemon yet"),
        )
    }
}

/// Docker's error for a node that is not in a swarm. Clients match on its prefix.
const NOT_IN_SWARM_MESSAGE: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \
                            \"docker swarm join\" to connect this node to swarm and try again.";
/// Docker's error for a cluster request on a worker node.
const WORKER_NODE_MESSAGE: &str = "This node is not a swarm manager. Worker nodes can't be used to \
                                  view or modify cluster state. Please run this command on a \
                                  manager node or promote the current node to a manager.";

impl From<Status> for Error {
    /// Maps gRPC codes to the same HTTP status codes as Docker.
    fn from(status: Status) -> Self {
        let code = match status.code() {
            _ if swarm_budget::is_exceeded(&status) => StatusCode::TOO_MANY_REQUESTS,
            Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => {
                StatusCode::BAD_REQUEST
            }
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists => StatusCode::CONFLICT,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let message = hints::with_docker_commands(status.message());
        let reason = swarm_rpc::ErrorReason::from_status(&status);
        Self { rpc_code: Some(status.code()), reason, ..Self::new(code, message) }
    }
}

impl From<FilterError> for Error {
    fn from(error: FilterError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Unsupported(feature) => Self::unsupported(&feature),
            error => Self::invalid(error.to_string()),
        }
    }
}

impl From<EngineError> for Error {
    fn from(error: EngineError) -> Self {
        let status = match error {
            EngineError::Image(error) => return error.into(),
            EngineError::NotFound(_)
            | EngineError::ImageNotFound(_)
            | EngineError::MountedImageNotFound(_)
            | EngineError::Plugin(PluginError::NotFound(_))
            | EngineError::VolumeNotFound(_) => StatusCode::NOT_FOUND,
            EngineError::AlreadyExists { .. }
            | EngineError::InvalidState { .. }
            | EngineError::VolumeFenced(_)
            | EngineError::WrongCopy(_)
            | EngineError::VolumeInUse { .. } => StatusCode::CONFLICT,
            EngineError::InvalidSpec { .. }
            | EngineError::InvalidVolume { .. }
            | EngineError::BindSourceMissing(_)
            | EngineError::NotExecutable { .. } => StatusCode::BAD_REQUEST,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };

        let message = match error {
            // Omit the container name, because the container does not exist yet and the user may
            // never have seen its generated name.
            EngineError::InvalidSpec { ref message, .. } => message.clone(),
            // Clients match on this message and extract the ID from it.
            EngineError::AlreadyExists { ref name, ref id } => format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{id}\". \
                 You have to remove (or rename) that container to be able to reuse that name."
            ),
            _ => error.to_string(),
        };

        Self { exit_code: error.exit_code(), ..Self::new(status, message) }
    }
}

impl From<ContainersError> for Error {
    fn from(error: ContainersError) -> Self {
        use ContainersError::{
            AttachRejected, DialFailed, Engine, Invalid, InvalidState, ManagedByTask,
            ManagerUnavailable, Sandbox,
        };
        let status = match error {
            Engine(error) => return error.into(),
            Sandbox(error) => return error.into(),
            // Capitalize the message to match Docker.
            AttachRejected { .. } => {
                return Self::new(
                    StatusCode::FORBIDDEN,
                    error.to_string().replacen("could", "Could", 1),
                );
            }
            ManagerUnavailable { .. } => {
                let message = error.to_string().replacen("could", "Could", 1);
                return Self::unavailable(message);
            }
            Invalid(_) => StatusCode::BAD_REQUEST,
            DialFailed { .. } => StatusCode::BAD_GATEWAY,
            ManagedByTask(_) | InvalidState(_) => StatusCode::CONFLICT,
        };
        Self::new(status, error.to_string())
    }
}

impl From<SandboxError> for Error {
    fn from(error: SandboxError) -> Self {
        use SandboxError::{
            AddressInUse, AddressesExhausted, ConfigNotFound, Dns, Forbidden, Invalid, Net,
            NetUnavailable, NetworkExists, NetworkInUse, NetworkNotFound, NetworkStore,
            PortAllocated, PortInUse, PredefinedNetwork,
        };
        let status = match error {
            // Capitalize the message to match Docker.
            PortAllocated { .. } => {
                let message = error.to_string().replacen("bind", "Bind", 1);
                return Self::new(StatusCode::INTERNAL_SERVER_ERROR, message);
            }
            AddressInUse => return Self::new(StatusCode::BAD_REQUEST, "Address already in use"),
            Invalid(_) | AddressesExhausted(_) => StatusCode::BAD_REQUEST,
            ConfigNotFound(_) | NetworkNotFound(_) => StatusCode::NOT_FOUND,
            Forbidden(_) | NetworkInUse { .. } | PredefinedNetwork(_) => StatusCode::FORBIDDEN,
            NetworkExists(_) => StatusCode::CONFLICT,
            Dns(_) | Net(_) | NetUnavailable(_) | NetworkStore(_) | PortInUse { .. } => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Self::new(status, error.to_string())
    }
}

impl From<ManagedPluginError> for Error {
    fn from(error: ManagedPluginError) -> Self {
        let status = match error {
            ManagedPluginError::Engine(error) => return error.into(),
            ManagedPluginError::Image(error) => return error.into(),
            ManagedPluginError::NotFound(_) => StatusCode::NOT_FOUND,
            ManagedPluginError::AlreadyExists(_)
            | ManagedPluginError::Enabled { .. }
            | ManagedPluginError::AlreadyEnabled(_)
            | ManagedPluginError::AlreadyDisabled(_) => StatusCode::CONFLICT,
            ManagedPluginError::Ambiguous(_)
            | ManagedPluginError::InUse { .. }
            | ManagedPluginError::IncorrectPrivileges(_)
            | ManagedPluginError::InvalidConfig(_)
            | ManagedPluginError::InvalidSetting(_) => StatusCode::BAD_REQUEST,
            ManagedPluginError::Start { .. }
            | ManagedPluginError::Io { .. }
            | ManagedPluginError::Interrupted(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<ImageRefError> for Error {
    fn from(error: ImageRefError) -> Self {
        ImageError::from(error).into()
    }
}

impl From<ImageError> for Error {
    fn from(error: ImageError) -> Self {
        let status = match error {
            // Registries report missing images in several ways. Map them all to 404, which makes
            // clients try other sources.
            ImageError::NotFound(_)
            | ImageError::NotInRegistry { .. }
            | ImageError::Unauthorized { .. }
            | ImageError::ManagersOnly { .. }
            | ImageError::NoMatchingPlatform { .. }
            // An ambiguous ID prefix, such as `ada`, may also be an image name.
            | ImageError::Ambiguous { .. } => StatusCode::NOT_FOUND,
            ImageError::InvalidReference { .. }
            | ImageError::InvalidChange { .. }
            | ImageError::InvalidPlatform(_)
            | ImageError::InvalidDigest(_)
            | ImageError::Invalid(_)
            | ImageError::Unsupported(_)
            | ImageError::UnsafeEntry { .. }
            | ImageError::LimitExceeded { .. } => StatusCode::BAD_REQUEST,
            ImageError::Rejected(_) => StatusCode::FORBIDDEN,
            ImageError::Conflict { .. } => StatusCode::CONFLICT,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Rejected(status) => status.into(),
            CallError::NotManager(info) => Self::unavailable(not_manager_message(&info)),
            CallError::NoLeader(status) => Self::unavailable(format!(
                "The swarm does not have a leader{}. It's possible that too few managers are \
                 online. Make sure more than half of the managers are online.",
                hints::with_docker_commands(&swarm_client::format_cause(&status))
            )),
            CallError::ConnectionLost | CallError::TimedOut => Self::unavailable(error.to_string()),
            CallError::Indeterminate(cause) => {
                let cause = Self::from(*cause).message;
                let message = "the change may or may not have been applied: check the current \
                               state before retrying";
                Self::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{message} ({cause})"))
            }
        }
    }
}

fn not_manager_message(info: &InfoResponse) -> String {
    match info.state() {
        LocalState::Inactive => NOT_IN_SWARM_MESSAGE.into(),
        LocalState::InCluster if info.role() == NodeRole::Worker => WORKER_NODE_MESSAGE.into(),
        LocalState::Locked => "Swarm is encrypted and needs to be unlocked before it can be used. \
             Please use \"docker swarm unlock\" to unlock it."
            .into(),
        LocalState::InCluster | LocalState::Joining | LocalState::Error => {
            format!(
                "This node is not a swarm manager yet: {}",
                hints::with_docker_commands(&info.error)
            )
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let body =
            ErrorResponse { message: sanitize::error_message(&self), exit_code: self.exit_code };
        (self.status, [(CONTENT_TYPE, "application/json")], json_line(&body, "\n")).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_grpc_codes_to_docker_statuses() {
        let code = |status: Status| Error::from(CallError::Rejected(status)).status.as_u16();
        assert_eq!(code(Status::failed_precondition("in use")), 400);
        assert_eq!(code(Status::already_exists("taken")), 409);
        assert_eq!(code(Status::aborted("update out of sequence")), 500);
    }

    #[test]
    fn non_manager_returns_503_with_docker_message() {
        let mut info = InfoResponse::default();
        let error = |info: &InfoResponse| Error::from(CallError::NotManager(info.clone().into()));
        assert!(error(&info).message.contains("docker swarm init"));
        info.set_state(LocalState::InCluster);
        let err = error(&info);
        assert_eq!(err.status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(err.message.starts_with("This node is not a swarm manager. Worker"));
    }

    #[test]
    fn only_rejections_by_the_managers_get_an_rpc_code() {
        for (status, expected) in [
            (Status::aborted("stale"), "rpc error: code = Unknown desc = stale"),
            (Status::failed_precondition("no"), "rpc error: code = FailedPrecondition desc = no"),
            (Status::not_found("service web not found"), "service web not found"),
        ] {
            assert_eq!(Error::from(status).with_rpc_code().message, expected);
        }
        assert_eq!(Error::invalid("bad JSON").with_rpc_code().message, "bad JSON");

        let in_use = Error::from(Status::failed_precondition("in use")).with_removal_rpc_code();
        assert_eq!(in_use.message, "rpc error: code = InvalidArgument desc = in use");
    }
}
