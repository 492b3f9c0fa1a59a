//! Classes of callers and their limits. `docs/reference/budgets.md` lists the same numbers.

use std::time::Duration;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// A class of callers with the same limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Tier {
    /// An address that is performing TLS handshakes.
    Handshake,
    /// An address without a certificate on the cluster port.
    Anonymous,
    /// An address on the web UI port before login, or on the metrics port.
    AnonymousHttp,
    /// A logged-in user of the web UI.
    Browser,
    /// A client with the viewer role, or a user of a read-only socket or port.
    ReadOnly,
    /// A client with the operator role.
    Operator,
    /// A client with the admin role, or a user of a socket with full access.
    Admin,
    /// A node that is not a current manager.
    Worker,
    /// A current manager.
    Manager,
    /// The images, volumes and container streams that a node sends or requests.
    Transfer,
}

/// The thread pool that runs a caller's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// The daemon's main runtime: heartbeats, Raft messages, the agent and the leader's loops.
    Cluster,
    /// Transfers between nodes.
    Transfer,
    /// Requests of admins.
    Admin,
    /// Requests of all other users.
    Restricted,
    /// TLS handshakes and join requests.
    Anonymous,
}

/// The budget of one caller on one node. `usize::MAX` means unlimited.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Concurrent requests, including open streams.
    pub requests: usize,
    /// Bytes of one gRPC message or buffered HTTP body.
    pub message_bytes: usize,
    /// Bytes held for requests in progress.
    pub request_bytes: usize,
    /// Bytes of responses that the caller has not read yet. One response may be larger.
    pub response_bytes: usize,
    /// Timeout for receiving the complete request body.
    pub body_timeout: Option<Duration>,
    /// Sustained CPU use in percent of one core; `None` if CPU time is not limited.
    pub cpu_percent: Option<u32>,
    /// CPU time that an idle caller may use in one burst.
    pub cpu_burst: Duration,
}

const UNAUTHENTICATED: Limits = Limits {
    requests: 128,
    message_bytes: 64 * KIB,
    request_bytes: MIB,
    response_bytes: 32 * MIB,
    body_timeout: Some(Duration::from_secs(10)),
    cpu_percent: Some(25),
    cpu_burst: Duration::from_secs(5),
};

/// Limits for read-only callers. The request limit is high because monitoring tools keep a stream
/// open for each container of a node.
const READ_ONLY: Limits = Limits {
    requests: 256,
    message_bytes: 256 * KIB,
    request_bytes: 8 * MIB,
    response_bytes: 16 * MIB,
    body_timeout: None,
    cpu_percent: Some(50),
    cpu_burst: Duration::from_secs(10),
};

const OPERATOR: Limits = Limits {
    requests: 1024,
    message_bytes: 8 * MIB,
    request_bytes: 64 * MIB,
    response_bytes: 64 * MIB,
    body_timeout: None,
    cpu_percent: Some(100),
    cpu_burst: Duration::from_secs(60),
};

/// Limits for workers. A newly promoted manager is briefly treated as a worker, so they must
/// accommodate a Raft message.
const WORKER: Limits = Limits {
    requests: 4096,
    message_bytes: 32 * MIB,
    request_bytes: 128 * MIB,
    response_bytes: 128 * MIB,
    ..OPERATOR
};

const UNLIMITED: Limits = Limits {
    requests: usize::MAX,
    message_bytes: usize::MAX,
    request_bytes: usize::MAX,
    response_bytes: usize::MAX,
    body_timeout: None,
    cpu_percent: None,
    cpu_burst: Duration::ZERO,
};

/// A limit that all callers of an unauthenticated tier share, because one attacker may have many
/// addresses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SharedLimit {
    /// Limit for all callers combined.
    pub total: usize,
    /// Available to each caller even if the total is reached. Listeners limit the number of
    /// connected callers.
    pub guaranteed: usize,
}

pub(crate) const SHARED_REQUESTS: SharedLimit = SharedLimit { total: 512, guaranteed: 2 };
pub(crate) const SHARED_BYTES: SharedLimit = SharedLimit { total: 4 * MIB, guaranteed: 16 * KIB };

impl Tier {
    pub(crate) const ALL: [Self; 10] = [
        Self::Handshake,
        Self::Anonymous,
        Self::AnonymousHttp,
        Self::Browser,
        Self::ReadOnly,
        Self::Operator,
        Self::Admin,
        Self::Worker,
        Self::Manager,
        Self::Transfer,
    ];

    /// Returns the limits of each caller of this tier.
    pub fn limits(self) -> Limits {
        match self {
            // Allow more CPU, because nodes behind one address reconnect together and would reach
            // their connect timeout if throttled.
            Self::Handshake => Limits { cpu_percent: Some(100), ..UNAUTHENTICATED },
            Self::Anonymous | Self::AnonymousHttp => UNAUTHENTICATED,
            // Allow larger messages, because scaling a service from the web UI sends its whole spec
            // to the leader.
            Self::Browser => Limits { requests: 128, message_bytes: 2 * MIB, ..READ_ONLY },
            Self::ReadOnly => READ_ONLY,
            Self::Operator => OPERATOR,
            // Admins are root on every node. This limit only stops a client that leaks streams.
            Self::Admin => Limits { requests: 16_384, ..UNLIMITED },
            Self::Worker | Self::Transfer => WORKER,
            Self::Manager => UNLIMITED,
        }
    }

    /// Returns the thread pool of this tier.
    pub fn pool(self) -> Pool {
        match self {
            Self::Handshake | Self::Anonymous => Pool::Anonymous,
            Self::AnonymousHttp | Self::Browser | Self::ReadOnly | Self::Operator => {
                Pool::Restricted
            }
            Self::Admin => Pool::Admin,
            Self::Worker | Self::Manager => Pool::Cluster,
            Self::Transfer => Pool::Transfer,
        }
    }

    /// Returns the name used in metrics and headers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Handshake => "handshake",
            Self::Anonymous => "anonymous",
            Self::AnonymousHttp => "anonymous-http",
            Self::Browser => "browser",
            Self::ReadOnly => "read-only",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Worker => "worker",
            Self::Manager => "manager",
            Self::Transfer => "transfer",
        }
    }

    /// Whether requests are rejected when the CPU budget is used up. Nodes are only throttled: a
    /// rejected heartbeat would reschedule their tasks.
    pub(crate) fn rejects_when_over_cpu_budget(self) -> bool {
        !matches!(self.pool(), Pool::Cluster | Pool::Transfer)
    }

    /// Whether HTTP bodies may exceed `message_bytes`. Handlers stream such bodies (archives)
    /// instead of buffering them.
    pub(crate) fn allows_large_uploads(self) -> bool {
        matches!(self, Self::Operator | Self::Admin | Self::Worker | Self::Manager | Self::Transfer)
    }
}
