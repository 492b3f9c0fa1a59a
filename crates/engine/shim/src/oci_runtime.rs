//! An external OCI runtime, such as runc or gVisor's runsc, and the options that it cannot honor.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::plan::{Devices, Plan, PlanMount, SeccompFilter, ShmSource};
use crate::restricted_paths::RestrictedPaths;
use crate::spec::{NetworkMode, Propagation, Sharing};

/// Makes gVisor open its sockets in the container's network namespace. Its own network stack takes
/// the addresses away from that namespace, in which the resolver and the proxy of published ports
/// run: <https://github.com/google/gvisor/issues/7469>.
const GVISOR_KERNEL_NETWORK: &str = "--network=host";

/// Make gVisor write to the container's writable layer, and notice changes of it. Otherwise `cp`,
/// `diff` and `commit` miss the container's files, and a restart loses them.
const GVISOR_FILE_ARGS: [&str; 2] = ["--overlay2=none", "--file-access=shared"];

/// The system's directories. The shim has no environment, and runtimes execute other programs.
pub const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The program for `--init`. The built-in init is a fork of the shim, which an external runtime
/// cannot start. Docker's `docker-init` is the same program.
const INIT_PROGRAM: &str = "tini-static";

/// A runtime in the node's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OciRuntime {
    pub name: String,
    /// Path of the executable, or a name to look up in the system's directories.
    pub path: PathBuf,
    /// Arguments that precede each subcommand.
    pub args: Vec<String>,
}

/// The reason why a runtime cannot run a container.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    #[error("runtime {runtime} does not support {option}")]
    Option { runtime: String, option: &'static str },
    #[error(
        "runtime {0} cannot reach DNS and published ports with gVisor's own network stack: add \
         {GVISOR_KERNEL_NETWORK} to the runtime's arguments in the node's configuration"
    )]
    NetworkStack(String),
    #[error("runtime {0} needs {INIT_PROGRAM} for --init: install tini on the node")]
    Init(String),
}

/// Returns the path of the program for `--init`, if it is installed. Performs blocking I/O.
pub fn find_init() -> Option<PathBuf> {
    SEARCH_PATH.split(':').map(|dir| Path::new(dir).join(INIT_PROGRAM)).find(|path| path.is_file())
}

impl OciRuntime {
    /// Returns whether this is gVisor, which is recognized by the name of its executable.
    pub fn is_gvisor(&self) -> bool {
        self.path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"runsc"))
    }

    /// Returns whether this is gVisor with its own network stack, which can run only containers
    /// without a network.
    pub fn has_own_network_stack(&self) -> bool {
        self.is_gvisor() && !self.args.iter().any(|arg| arg == GVISOR_KERNEL_NETWORK)
    }

    /// Returns the arguments that precede a subcommand. The configured ones override the defaults.
    pub fn global_args(&self) -> impl Iterator<Item = &str> {
        let defaults: &[&str] = if self.is_gvisor() { &GVISOR_FILE_ARGS } else { &[] };
        defaults.iter().copied().chain(self.args.iter().map(String::as_str))
    }

    /// Fails if `plan` has an option that the runtime would ignore.
    pub fn check(&self, plan: &Plan) -> Result<(), Unsupported> {
        let mut options = builtin_options(plan).to_vec();
        if self.is_gvisor() {
            options.extend(host_kernel_options(plan));
        }
        if let Some((option, _)) = options.into_iter().find(|(_, is_set)| *is_set) {
            return Err(Unsupported::Option { runtime: self.name.clone(), option });
        }

        if plan.init && find_init().is_none() {
            return Err(Unsupported::Init(self.name.clone()));
        }

        let has_network = !matches!(plan.network, NetworkMode::None);
        if has_network && self.has_own_network_stack() {
            return Err(Unsupported::NetworkStack(self.name.clone()));
        }
        Ok(())
    }
}

impl Plan {
    /// Fails if other containers cannot join the PID and IPC namespaces of this container. On the
    /// host, those of a gVisor container hold only the processes of the sandbox itself.
    pub fn check_joinable(&self) -> Result<(), Unsupported> {
        match &self.runtime {
            Some(runtime) if runtime.is_gvisor() => Err(Unsupported::Option {
                runtime: runtime.name.clone(),
                option: "sharing a container's PID or IPC namespace",
            }),
            _ => Ok(()),
        }
    }
}

/// Lists the options that only the built-in runtime implements, and whether `plan` sets them.
fn builtin_options(plan: &Plan) -> [(&'static str, bool); 4] {
    let propagates = |mount: &PlanMount| {
        matches!(mount, PlanMount::Bind { propagation, .. }
            if !matches!(propagation, Propagation::Private | Propagation::Rprivate))
    };
    [
        ("a private user namespace", plan.id_map.is_some()),
        ("a custom seccomp profile", matches!(plan.seccomp, SeccompFilter::Custom(_))),
        ("bind propagation", plan.mounts.iter().any(propagates)),
        ("a bind mount that contains the daemon's files", !plan.masked_paths.is_empty()),
    ]
}

/// Lists the options that have no effect in gVisor's kernel, and whether `plan` sets them.
fn host_kernel_options(plan: &Plan) -> [(&'static str, bool); 7] {
    let has_devices = matches!(&plan.devices, Devices::Some(nodes, _) if !nodes.is_empty());
    let shares_ipc = plan.ipc != Sharing::Private || matches!(plan.shm, ShmSource::Bind(_));
    [
        ("--privileged", plan.system_paths),
        ("--device", has_devices),
        ("--pid", plan.pid != Sharing::Private),
        ("--ipc", shares_ipc),
        ("--uts", plan.uts != Sharing::Private),
        ("--sysctl", !plan.sysctls.is_empty()),
        ("custom masked or read-only paths", plan.restricted_paths != RestrictedPaths::default()),
    ]
}
