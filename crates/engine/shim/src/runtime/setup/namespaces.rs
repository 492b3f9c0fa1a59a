//! Creates or joins the namespaces of a container. The user namespace is entered last, by
//! `shim::user_namespace`.

use std::fs::File;

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};

use crate::error::{Context, OperationError};
use crate::plan::Plan;
use crate::spec::{NetworkMode, Sharing};

/// A domain name was requested that would change the host's.
#[derive(Debug, thiserror::Error)]
#[error("domainname cannot be set in the host's UTS namespace")]
pub struct HostDomainName;

/// Holds this process's original PID namespace while its children are created in a different one.
pub struct ChildPidNamespace(File);

impl ChildPidNamespace {
    /// Selects the PID namespace of the children of this process.
    pub fn set(sharing: &Sharing) -> Result<Self, OperationError> {
        let original = File::open("/proc/self/ns/pid").context("failed to open PID namespace")?;
        unshare_or_join("pid", CloneFlags::CLONE_NEWPID, sharing)?;
        Ok(Self(original))
    }

    /// Restores the original namespace for subsequent children, such as hooks.
    pub fn reset(self) -> Result<(), OperationError> {
        setns(self.0, CloneFlags::CLONE_NEWPID).context("failed to reset PID namespace")
    }
}

/// Returns the namespaces other than the PID namespace, with their names in the OCI runtime
/// specification.
pub fn list(plan: &Plan) -> [(&'static str, CloneFlags, Sharing); 5] {
    [
        ("uts", CloneFlags::CLONE_NEWUTS, plan.uts.clone()),
        ("ipc", CloneFlags::CLONE_NEWIPC, plan.ipc.clone()),
        ("network", CloneFlags::CLONE_NEWNET, network(plan)),
        ("cgroup", CloneFlags::CLONE_NEWCGROUP, plan.cgroup_namespace.clone()),
        ("mount", CloneFlags::CLONE_NEWNS, Sharing::Private),
    ]
}

/// Returns the sharing mode of the network namespace.
pub fn network(plan: &Plan) -> Sharing {
    match &plan.network {
        NetworkMode::None => Sharing::Private,
        NetworkMode::Namespace(path) => Sharing::Other(path.clone()),
        NetworkMode::Host => Sharing::Host,
    }
}

/// Moves this process into the namespaces returned by [`list`]. It must already be in the
/// container's cgroup, which becomes the root of a new cgroup namespace.
pub fn enter(plan: &Plan) -> Result<(), OperationError> {
    for (name, flag, sharing) in list(plan) {
        unshare_or_join(name, flag, &sharing)?;
    }
    Ok(())
}

/// Rejects a domain name for a container in the host's UTS namespace.
pub fn check_domain_name(plan: &Plan) -> Result<(), HostDomainName> {
    if plan.uts == Sharing::Host && plan.domainname.is_some() {
        return Err(HostDomainName);
    }
    Ok(())
}

/// Sets the host name and domain name, unless the UTS namespace is shared.
pub fn set_hostname(plan: &Plan) -> Result<(), OperationError> {
    if plan.uts != Sharing::Private {
        return Ok(());
    }
    nix::unistd::sethostname(&plan.hostname).context("failed to set hostname")?;

    let Some(domain) = &plan.domainname else { return Ok(()) };
    // SAFETY: the kernel reads `len` bytes, which is the length of the string.
    let result = unsafe { libc::setdomainname(domain.as_ptr().cast(), domain.len()) };
    Errno::result(result).map(drop).context("failed to set domain name")
}

fn unshare_or_join(name: &str, flag: CloneFlags, sharing: &Sharing) -> Result<(), OperationError> {
    match sharing {
        Sharing::Host => Ok(()),
        Sharing::Private => {
            unshare(flag).with_context(|| format!("failed to create {name} namespace"))
        }
        Sharing::Other(path) => File::open(path)
            .and_then(|namespace| Ok(setns(namespace, flag)?))
            .with_context(|| format!("failed to join {name} namespace {}", path.display())),
    }
}
