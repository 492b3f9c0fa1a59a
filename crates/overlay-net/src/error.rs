//! Data plane errors, classified by how the caller can handle them.

use std::io;
use std::net::SocketAddr;

use rtnetlink::packet_core::ErrorMessage;

use crate::port_owner::PortHolder;

/// Failure of a data-plane operation.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// The request is invalid. The message identifies the value and the allowed values.
    #[error("{0}")]
    Invalid(String),
    /// The request is valid, but not implemented.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// The kernel lacks a link type.
    #[error(
        "the kernel of this node does not support {module} interfaces: load the {module} module \
         or use a kernel with CONFIG_{option}"
    )]
    KernelFeature {
        /// Name of the kernel module.
        module: &'static str,
        /// Name of the kernel's build option, without its prefix.
        option: String,
    },
    /// No table has been applied for the network on this node.
    #[error("network {0} is not present on this node")]
    UnknownNetwork(String),
    /// The container namespace does not exist on this node.
    #[error("sandbox {0} does not exist on this node")]
    UnknownSandbox(String),
    /// A sandbox needs the policy of the named service, which this node does not have.
    #[error("this node does not have the network policy of service {0}")]
    MissingPolicy(String),
    /// The network still has containers attached.
    #[error("network {network} is in use by sandbox {sandbox}")]
    NetworkInUse {
        /// The network being removed.
        network: String,
        /// A sandbox still attached to the network.
        sandbox: String,
    },
    /// A host port has another owner.
    #[error("port {}/{protocol} is already used by {holder}", .address.port())]
    PortInUse {
        /// Host address and port.
        address: SocketAddr,
        /// `tcp` or `udp`.
        protocol: &'static str,
        /// The current owner of the port.
        holder: PortHolder,
    },
    /// Creating a user namespace for a container failed.
    #[error("failed to create user namespace: {0}")]
    UserNamespace(#[source] io::Error),
    /// A kernel operation failed.
    #[error("failed to {operation}: {source}")]
    Kernel {
        /// The operation and the object, for example `add route 10.0.0.3/32`.
        operation: String,
        /// The error returned by the kernel.
        source: io::Error,
    },
}

impl From<tokio::task::JoinError> for NetError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::kernel("run blocking task", error)
    }
}

impl NetError {
    pub(crate) fn kernel(operation: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self::Kernel { operation: operation.into(), source: source.into() }
    }

    /// Returns the OS error code of a failed kernel operation.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Kernel { source, .. } => source.raw_os_error(),
            _ => None,
        }
    }

    /// Returns whether the operation failed because the object already exists.
    pub(crate) fn is_already_exists(&self) -> bool {
        self.errno() == Some(libc::EEXIST)
    }

    pub(crate) fn is_address_in_use(&self) -> bool {
        self.errno() == Some(libc::EADDRINUSE)
    }

    /// Returns whether the operation failed because the object does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(
            self.errno(),
            Some(libc::ENODEV | libc::ENOENT | libc::ESRCH | libc::EADDRNOTAVAIL)
        )
    }
}

pub(crate) type Result<T, E = NetError> = std::result::Result<T, E>;

/// Extension trait that adds the operation name to a low-level error.
pub(crate) trait Context<T> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T>;
}

impl<T> Context<T> for Result<T, rtnetlink::Error> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| NetError::kernel(operation(), netlink_to_io_error(error)))
    }
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| NetError::kernel(operation(), error))
    }
}

impl<T> Context<T> for nix::Result<T> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|errno| NetError::kernel(operation(), errno))
    }
}

fn netlink_to_io_error(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(ErrorMessage { code, .. }) => {
            io::Error::from_raw_os_error(code.abs())
        }
        other => io::Error::other(other.to_string()),
    }
}
