//! Kernel settings and the state of the host. The sources are an allow-list, because `/proc` also
//! contains keys.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use futures::future::join_all;

use super::source::{self, Output};

/// File names, programs and space-separated arguments. The daemon does not require the programs.
const COMMANDS: [(&str, &str, &str); 8] = [
    ("links.txt", "ip", "-details -statistics link show"),
    ("addresses.txt", "ip", "address show"),
    ("routes.txt", "ip", "route show table all"),
    ("routing-rules.txt", "ip", "rule show"),
    ("neighbors.txt", "ip", "neighbor show"),
    ("nftables.txt", "nft", "list ruleset"),
    ("iptables.txt", "iptables-save", "--counters"),
    ("sockets.txt", "ss", "--tcp --udp --listening --numeric --processes"),
];
const HOST_FILES: &str = "\
    /etc/os-release /etc/resolv.conf /proc/version /proc/uptime /proc/loadavg /proc/meminfo \
    /proc/pressure/cpu /proc/pressure/memory /proc/pressure/io /proc/modules /proc/filesystems \
    /proc/net/dev /proc/net/route /proc/net/snmp /proc/net/sockstat /proc/self/limits \
    /proc/self/status /sys/kernel/security/lsm";
const CGROUP_FILES: &str = "\
    /proc/cgroups /proc/self/cgroup /sys/fs/cgroup/cgroup.controllers \
    /sys/fs/cgroup/cgroup.subtree_control";
const SYSCTLS: &str = "\
    fs/file-max fs/file-nr fs/inotify/max_user_instances fs/inotify/max_user_watches fs/mount-max \
    fs/nr_open kernel/keys/maxkeys kernel/osrelease kernel/pid_max kernel/tainted \
    kernel/threads-max net/bridge/bridge-nf-call-ip6tables net/bridge/bridge-nf-call-iptables \
    net/core/netdev_max_backlog net/core/rmem_max net/core/somaxconn net/core/wmem_max \
    net/ipv4/ip_forward net/ipv4/ip_local_port_range net/ipv4/ip_no_pmtu_disc \
    net/ipv4/neigh/default/gc_thresh3 net/ipv4/tcp_keepalive_time net/ipv4/tcp_mtu_probing \
    net/ipv6/conf/all/disable_ipv6 net/ipv6/conf/all/forwarding net/netfilter/nf_conntrack_count \
    net/netfilter/nf_conntrack_max net/netfilter/nf_conntrack_tcp_be_liberal \
    user/max_net_namespaces user/max_user_namespaces vm/max_map_count vm/overcommit_memory \
    vm/swappiness";
/// IPv4 settings that are reported for each interface.
const INTERFACE_SYSCTLS: [&str; 3] = ["forwarding", "route_localnet", "rp_filter"];
const MAX_INTERFACES: usize = 1000;

/// Returns the output of the network tools, and the usage of the daemon's disks.
pub async fn from_commands(state_dir: &Path, run_dir: &Path) -> Vec<Output> {
    let mut commands: Vec<_> =
        COMMANDS.into_iter().map(|(name, program, line)| (name, program, split(line))).collect();

    let mut disk_args = split("--human-readable --output=file,fstype,size,avail,pcent,ipcent");
    disk_args.extend([state_dir, run_dir].map(OsString::from));
    commands.push(("disk.txt", "df", disk_args));

    let mut runs = Vec::new();
    for (name, program, arguments) in commands {
        runs.push(async move { (name, source::run(program, arguments).await) });
    }
    join_all(runs).await
}

fn split(arguments: &str) -> Vec<OsString> {
    arguments.split(' ').map(OsString::from).collect()
}

/// Returns the settings in `/proc` and `/sys`. Blocks.
pub fn from_files() -> Vec<Output> {
    vec![
        ("host.txt", Ok(concatenate(HOST_FILES))),
        ("cgroups.txt", Ok(concatenate(CGROUP_FILES))),
        ("sysctls.txt", Ok(sysctls())),
        ("mounts.txt", read(Path::new("/proc/self/mountinfo")).map(|text| mounts(&text))),
    ]
}

fn read(path: &Path) -> io::Result<String> {
    source::read_tail(path, source::MAX_SIZE)
}

/// Concatenates the space-separated `paths`, each under a heading.
fn concatenate(paths: &str) -> String {
    let mut sections = Vec::new();
    for path in paths.split(' ') {
        let text = read(Path::new(path)).unwrap_or_else(|error| format!("{error}\n"));
        sections.push(format!("==> {path} <==\n{text}"));
    }
    sections.join("\n")
}

fn sysctls() -> String {
    let root = Path::new("/proc/sys");
    let mut paths: Vec<PathBuf> = SYSCTLS.split(' ').map(|name| root.join(name)).collect();
    if let Ok(interfaces) = std::fs::read_dir(root.join("net/ipv4/conf")) {
        for interface in interfaces.flatten().take(MAX_INTERFACES) {
            paths.extend(INTERFACE_SYSCTLS.map(|name| interface.path().join(name)));
        }
    }

    let mut text = String::new();
    for path in paths {
        if let Ok(name) = path.strip_prefix(root)
            && let Ok(value) = read(&path)
        {
            text += &format!("{} = {value}", name.to_string_lossy().replace('/', "."));
        }
    }
    text
}

/// Lists the target, type, flags and propagation of each mount. The source and the filesystem's
/// options are omitted, because network filesystems have credentials in them. See
/// proc_pid_mountinfo(5).
fn mounts(mountinfo: &str) -> String {
    mountinfo.lines().filter_map(describe_mount).collect()
}

fn describe_mount(line: &str) -> Option<String> {
    let (mount, filesystem) = line.split_once(" - ")?;
    let kind = filesystem.split(' ').next()?;
    // Skip the mount's ID, its parent's ID, the device and the root.
    let target_and_flags = mount.splitn(5, ' ').nth(4)?;
    Some(format!("{kind} {target_and_flags}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_omit_source_and_filesystem_options() {
        let line = "36 35 0:9 / /mnt/a rw,noatime shared:1 - cifs //u:p@host/a rw,username=u\n";
        assert_eq!(mounts(line), "cifs /mnt/a rw,noatime shared:1\n");
    }
}
