//! Checks whether a host can become a node. Pure.

use swarm_api::text::size::format_binary;

use super::facts::Facts;

/// Default TCP port for cluster management.
pub const MANAGEMENT_PORT: u16 = 2377;
/// TCP port on which every node of a Docker Swarm listens.
const DOCKER_GOSSIP_PORT: u16 = 7946;
/// Oldest supported kernel, as major and minor version.
const MIN_KERNEL: (u32, u32) = (5, 12);
/// Oldest glibc that the packages support.
const MIN_GLIBC: (u32, u32) = (2, 34);
/// Minimum free space for the state directory, in bytes.
const MIN_STATE_SPACE: u64 = 512 << 20;
/// Maximum difference between the clocks, in seconds.
const MAX_CLOCK_OFFSET: u64 = 300;

/// Ports that the node will bind.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// TCP port for cluster management, or `None` if the daemon chooses a free one.
    pub management: Option<u16>,
    /// UDP port for unencrypted traffic. Encrypted traffic uses the next port.
    pub data_path: u16,
}

/// Returns the reasons that the host cannot become a node. `install_space` is the number of bytes
/// that the package needs.
pub fn find_problems(facts: &Facts, ports: Ports, install_space: u64) -> Vec<String> {
    let mut problems = check_system(facts);
    problems.extend(check_ports(facts, ports));

    for (dir, free, required) in [
        ("/usr/local", facts.free_install_space, install_space),
        ("/var/lib", facts.free_state_space, MIN_STATE_SPACE),
    ] {
        if free < required {
            let free = format_binary(free);
            let required = format_binary(required);
            problems.push(format!("{dir} has {free} of free space, but {required} is required"));
        }
    }

    if facts.has_cluster_state && facts.membership.is_none() {
        problems.push(
            "/var/lib/swarmd contains the state of a cluster member: start swarmd to resume that \
             membership, and run 'swarmctl cluster leave' on the host to end it"
                .into(),
        );
    }

    problems
}

fn check_system(facts: &Facts) -> Vec<String> {
    let mut problems = Vec::new();

    if parse_version(&facts.kernel).is_none_or(|version| version < MIN_KERNEL) {
        let (major, minor) = MIN_KERNEL;
        let kernel = &facts.kernel;
        problems.push(format!("the kernel is {kernel}, but {major}.{minor} or later is required"));
    }

    if !facts.has_cgroups {
        problems.push("no cgroup hierarchy is mounted at /sys/fs/cgroup".into());
    }

    if !facts.is_installed && parse_version(&facts.glibc).is_none_or(|found| found < MIN_GLIBC) {
        let (major, minor) = MIN_GLIBC;
        let found = if facts.glibc.is_empty() { "another C library" } else { &facts.glibc };
        problems.push(format!("glibc {major}.{minor} or later is required, but found {found}"));
    } else if !facts.is_installed && !facts.has_libseccomp {
        problems.push("libseccomp is missing: install libseccomp2 or libseccomp".into());
    }

    let offset = facts.clock_offset.unsigned_abs();
    if offset > MAX_CLOCK_OFFSET {
        let direction = if facts.clock_offset > 0 { "ahead of" } else { "behind" };
        problems.push(format!(
            "the clock is {offset} s {direction} the clock of this machine, but at most \
             {MAX_CLOCK_OFFSET} s is allowed: synchronize both with NTP"
        ));
    }

    if let Err(error) = swarm_api::name::validate_node_hostname(&facts.hostname) {
        problems.push(error.to_string());
    }

    problems
}

fn check_ports(facts: &Facts, ports: Ports) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(port) = ports.management.filter(|port| facts.tcp_ports.contains(port)) {
        problems.push(format!(
            "TCP port {port} is already in use: choose another with --listen-addr, or omit the port"
        ));
    }

    // A running daemon can hold the UDP ports itself.
    if !facts.is_running {
        let encrypted_port = ports.data_path.saturating_add(1);
        for port in facts.udp_ports.range(ports.data_path..=encrypted_port) {
            // The kernel shares one socket between Docker's VXLAN devices and the node's.
            let is_shared =
                *port == ports.data_path && facts.tcp_ports.contains(&DOCKER_GOSSIP_PORT);
            if !is_shared {
                problems.push(format!("UDP port {port} is already in use"));
            }
        }
    }

    problems
}

/// Returns the major and minor version at the start of a release such as `6.1.0-18-amd64`.
fn parse_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some((major, minor))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(change: fn(&mut Facts)) -> String {
        let mut facts = Facts {
            kernel: "5.12-rc1".into(),
            hostname: "w1".into(),
            free_install_space: 100,
            free_state_space: MIN_STATE_SPACE,
            has_cgroups: true,
            glibc: "2.36".into(),
            has_libseccomp: true,
            ..Facts::default()
        };
        change(&mut facts);
        find_problems(&facts, Ports { management: Some(2377), data_path: 4789 }, 100).join("\n")
    }

    #[test]
    fn accepts_the_ports_of_docker_swarm() {
        let mut facts = Facts {
            tcp_ports: [2377, 7946].into(),
            udp_ports: [4789, 7946].into(),
            ..Facts::default()
        };
        let ports = Ports { management: None, data_path: 4789 };
        assert!(check_ports(&facts, ports).is_empty());

        facts.tcp_ports.clear();
        assert_eq!(check_ports(&facts, ports), ["UDP port 4789 is already in use"]);
    }

    #[test]
    fn reports_each_unmet_requirement() {
        assert_eq!(problems(|_| {}), "");
        assert!(problems(|f| f.kernel = "5.9.100".into()).contains("5.12 or later"));
        assert!(problems(|f| f.has_cgroups = false).contains("cgroup"));
        assert!(problems(|f| f.glibc.clear()).contains("another C library"));
        assert!(problems(|f| f.glibc = "2.31".into()).contains("found 2.31"));
        assert!(problems(|f| f.has_libseccomp = false).contains("libseccomp"));
        assert!(problems(|f| f.clock_offset = -301).contains("301 s behind"));
        assert!(problems(|f| f.tcp_ports = [2377].into()).contains("TCP port 2377"));
        assert!(problems(|f| f.udp_ports = [4790].into()).contains("UDP port 4790"));
        assert!(problems(|f| f.free_install_space = 99).contains("/usr/local"));
        assert!(problems(|f| f.free_state_space = 0).contains("/var/lib"));
        assert!(problems(|f| f.has_cluster_state = true).contains("cluster member"));
    }
}
