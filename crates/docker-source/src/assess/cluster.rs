//! The findings that apply to all stacks.

use swarm_api::NodeAvailability;

use super::Context;
use super::finding::Findings;

/// The message and remedy of each difference that does not depend on the specs.
const DIFFERENCES: &[(&str, &str)] = &[
    ("overlay networks are encrypted by default", ""),
    (
        "networks carry no multicast or broadcast, even between tasks on one node",
        "let clustered applications find their members with the DNS name tasks.NAME",
    ),
    (
        "a task cannot add an address to its network, as keepalived does, or be the gateway of \
         other tasks, as a VPN container is",
        "use the service's virtual IP, a macvlan network, or network_mode: service:NAME",
    ),
    (
        "a server on the host sees tasks as 172.17.240.0/20 at 172.17.0.1 and host-gateway, and as \
         169.254.128.0/19 at the host's other addresses",
        "check the allowed addresses of such servers and of the host's firewall",
    ),
    (
        "root in a container is an unprivileged user on the node by default, unless the service \
         needs the host's user namespace",
        "set userns_mode: host for a service that must be root on the node",
    ),
    (
        "a container without a process limit can have 4096 processes and threads",
        "set deploy.resources.limits.pids for a service that needs more",
    ),
    (
        "services see the addresses of their clients on published ports",
        "check the lists of trusted proxies and allowed addresses",
    ),
    (
        "the settings in Docker's daemon.json, such as the default log driver, do not move, and \
         logs are limited to 100 MiB per container by default",
        "",
    ),
    (
        "Docker does not return registry credentials",
        "log in, and run 'swarmctl service update --with-registry-auth' for each service with a \
         private image",
    ),
    (
        "a service that does not stop for the move briefly runs in both clusters, even with one \
         replica",
        "",
    ),
    (
        "between stacks in different clusters, the client's address is hidden, and tasks.NAME does \
         not list the tasks",
        "",
    ),
    (
        "files that a container has written outside of its volumes and bind mounts are not copied",
        "",
    ),
    (
        "the volumes and images of a moved stack appear unused to Docker, so its prune commands \
         delete them",
        "disable prune jobs until 'swarmctl migrate finish'",
    ),
    ("standalone containers, and objects that no service uses, do not move", ""),
];

pub fn findings(context: Context<'_>) -> Findings {
    let mut findings = Findings::default();
    for node in &context.snapshot.nodes {
        let object = format!("node {}", node.hostname);
        if !node.is_ready {
            findings.difference(&object, "is down in Docker", "");
        } else if context.target.lacks_host(&node.id) {
            let remedy = "start swarmd and Docker there, or add the host with 'swarmctl node add'";
            findings.difference(&object, "is not a responding node of this cluster", remedy);
        }

        if node.availability != NodeAvailability::Active {
            let message = "is paused or drained in Docker, which does not apply to this cluster";
            let remedy = "set its availability with 'swarmctl node update'";
            findings.difference(&object, message, remedy);
        }
    }

    for (message, remedy) in DIFFERENCES {
        findings.difference("", message, remedy);
    }
    findings
}
