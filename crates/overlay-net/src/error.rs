//! What can go wrong on the data plane, by what the caller can do about it.

use std::io;

use rtnetlink::packet_core::ErrorMessage;

/// Failure of a data-plane operation.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// The request can never work. The text says which value is wrong and what is allowed.
    #[error("{0}")]
    Invalid(String),
    /// The request is valid, but not implemented.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// After a reboot, encrypted networks wait for the managers, because secrets are never on the disk.
    #[error(
        "network {0} is encrypted, and the managers have not told this node the cluster's secret \
         yet"
    )]
    SecretUnavailable(String),
    /// No table of this network was applied on this node.
    #[error("network {0} is not present on this node")]
    UnknownNetwork(String),
    /// No such container namespace on this node.
    #[error("sandbox {0} does not exist on this node")]
    UnknownSandbox(String),
    /// The network still has containers attached.
    #[error("network {network} is in use by sandbox {sandbox}")]
    NetworkInUse {
        /// The network that was to be removed.
        network: String,
        /// One of the sandboxes that are attached to it.
        sandbox: String,
    },
    /// A host port is held by another container or by a process of the host.
    #[error("port {port}/{protocol} wanted by {requested_by} is already used by {holder}")]
    PortInUse {
        /// The port number on the host.
        port: u16,
        /// `tcp` or `udp`.
        protocol: &'static str,
        /// The sandbox that requested it.
        requested_by: String,
        /// Whoever has the port.
        holder: String,
    },
    /// A user namespace for a container could not be made.
    #[error("make a user namespace: {0}")]
    UserNamespace(#[source] io::Error),
    /// The kernel refused an operation.
    #[error("{operation}: {source}")]
    Kernel {
        /// The operation and the object, for example `add route 10.0.0.3/32`.
        operation: String,
        /// The kernel's answer.
        source: io::Error,
    },
}

impl NetError {
    pub(crate) fn kernel(operation: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self::Kernel { operation: operation.into(), source: source.into() }
    }

    /// The kernel's error number, if the kernel refused an operation.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Kernel { source, .. } => source.raw_os_error(),
            _ => None,
        }
    }

    /// Whether the kernel refused because the object exists.
    pub(crate) fn is_already_exists(&self) -> bool {
        self.errno() == Some(libc::EEXIST)
    }

    /// Whether the kernel refused because the object does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(
            self.errno(),
            Some(libc::ENODEV | libc::ENOENT | libc::ESRCH | libc::EADDRNOTAVAIL)
        )
    }
}

pub(crate) type Result<T, E = NetError> = std::result::Result<T, E>;

/// Adds the operation's name to an error of the netlink library.
pub(crate) trait Context<T> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T>;
}

impl<T> Context<T> for Result<T, rtnetlink::Error> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| NetError::kernel(operation(), netlink_io(error)))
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

fn netlink_io(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(ErrorMessage { code: Some(code), .. }) => {
            io::Error::from_raw_os_error(code.get().abs())
        }
        other => io::Error::other(other.to_string()),
    }
}
