//! What a container would get of its node. By that, it could do more than an operator may.

use std::collections::BTreeMap;

use swarm_api::mount::Type;
use swarm_api::*;

/// Capabilities that containers have without asking, as with Docker.
const USUAL: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Limits by which processes would come before those of the node.
const PRIORITIES: [&str; 2] = ["nice", "rtprio"];
/// File systems of servers. These trust the node that mounts them, whichever stack has asked, and may be the node itself.
const SHARES: [&str; 3] = ["cifs", "nfs", "nfs4"];
/// Options by which a folder of the node is the volume, whatever its type is.
const BINDS: [&str; 2] = ["bind", "rbind"];

/// What it is, in words; `None` for nearly all. `users` are those that the cluster gives to containers.
pub fn of(task: &TaskSpec, users: Userns) -> Option<String> {
    if task.networks.iter().any(|network| network.target == "host") {
        return Some("the network of its node".into());
    }
    let container = task.container.as_ref()?;
    if let Some(asked) = container.asked_of_host().first() {
        return Some((*asked).to_owned());
    }
    if let Some(mount) = container.mounts.iter().find(|mount| is_share(mount)) {
        return Some(format!("a network share at {}", mount.target));
    }
    if let Some(mount) = container.mounts.iter().find(|mount| is_of_node(mount)) {
        return Some(format!("a folder of its node at {}", mount.target));
    }
    if container.oom_score_adj < 0 {
        return Some("an oom score below 0".into());
    }
    let is_priority =
        |limit: &&Ulimit| PRIORITIES.contains(&limit.name.to_ascii_lowercase().as_str());
    if let Some(limit) = container.ulimits.iter().find(is_priority) {
        return Some(format!("ulimit {}", limit.name));
    }
    let is_default = matches!(container.userns(), Userns::Default | Userns::Private);
    if users == Userns::Private && !is_default {
        return Some("the users of its node".into());
    }
    // With users of its own, nothing of what follows counts on the node.
    if container.userns() == Userns::Private {
        return None;
    }
    let is_more = |name: &&String| !USUAL.contains(&userns::bare(name).as_str());
    if let Some(capability) = container.cap_add.iter().find(is_more) {
        return Some(format!("capability {capability} without --userns private"));
    }
    let privileges = container.privileges.as_ref();
    let is_loose = privileges.is_some_and(|p| p.seccomp.is_some() || p.apparmor.is_some());
    is_loose.then(|| "other system calls without --userns private".into())
}

fn is_share(mount: &Mount) -> bool {
    mount.volume_driver_opts.get("type").is_some_and(|kind| SHARES.contains(&kind.as_str()))
}

/// Whether a mount shows what is on a disk of the node, besides volumes.
fn is_of_node(mount: &Mount) -> bool {
    match mount.r#type() {
        Type::Bind => true,
        Type::Volume => {
            !mount.volume_driver_opts.is_empty() && !is_in_memory(&mount.volume_driver_opts)
        }
        Type::Tmpfs => false,
    }
}

/// Whether what these options name is certainly on no disk. A placeholder may become any word on the node.
fn is_in_memory(options: &BTreeMap<String, String>) -> bool {
    let text = |key: &str| options.get(key).map_or("", String::as_str);
    let how = text("o");
    let binds = how.contains("{{") || how.split(',').any(|word| BINDS.contains(&word.trim()));
    text("type") == "tmpfs" && !binds
}
