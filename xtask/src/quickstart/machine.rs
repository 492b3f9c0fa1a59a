//! Collects the facts for the preflight check.
//!
//! Kernel features are tried in temporary namespaces. A list of modules would be unreliable: a
//! feature may be built in, or be loaded on demand by the host of a container.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use nix::sys::statvfs::{FsFlags, statvfs};

use super::preflight::Facts;
use crate::process;
use crate::setup::{self, Purpose, apt, manual};

const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// Default of `SWARM_LAB_ROOT` in `swarmctl`.
const DEFAULT_LAB_ROOT: &str = "/var/lib/swarm-lab";
/// Exit code of a shell that did not find a command.
const COMMAND_NOT_FOUND: i32 = 127;

/// Kernel modules, each with a script that fails without it.
const MODULES: [(&str, &str); 6] = [
    ("veth", "ip link add probe0 type veth peer name probe1"),
    ("bridge", "ip link add probe0 type bridge"),
    ("vxlan", "ip link add probe0 type vxlan id 1 dstport 4789"),
    ("tun", "ip tuntap add probe0 mode tap"),
    ("nf_tables", "nft add table inet probe"),
    // The mount fails for lack of options, but it loads the module first.
    ("overlay", "mount -t overlay overlay /tmp; grep -qw overlay /proc/filesystems"),
];

/// Programs that `deploy/demo/images.sh` takes from a machine without apt, with their packages.
const DEMO_PROGRAMS: [(&str, &str); 3] =
    [("busybox", "busybox-static"), ("nginx", "nginx"), ("redis-server", "redis-server")];

/// Inspects this machine.
pub fn inspect(target_dir: &Path) -> Facts {
    let can_create_namespaces = try_in_namespaces("true");
    let missing_modules =
        if can_create_namespaces == Some(true) { missing_modules() } else { Vec::new() };

    let lab_root = std::env::var_os("SWARM_LAB_ROOT").unwrap_or_else(|| DEFAULT_LAB_ROOT.into());
    let lab_dir = existing_ancestor(Path::new(&lab_root));
    let lab_filesystem = statfs(lab_dir).map(|stats| stats.filesystem_type());
    let earlier_output = size_of_files(&target_dir.join("debug/build"));

    Facts {
        is_root: nix::unistd::geteuid().is_root(),
        capabilities: parse_capabilities(&read("/proc/self/status")),
        can_create_namespaces,
        has_writable_cgroups: Some(has_writable_cgroups()),
        kernel: parse_kernel_version(&read("/proc/sys/kernel/osrelease")),
        missing_modules,
        package_instruction: package_instruction(),
        is_built: target_dir.join("debug/swarmd").exists(),
        build_space: free_space(existing_ancestor(target_dir)).map(|free| free + earlier_output),
        lab_space: free_space(lab_dir),
        is_lab_on_overlayfs: lab_filesystem == Ok(OVERLAYFS_SUPER_MAGIC),
        memory: memory(),
    }
}

/// Returns whether a script succeeds in new namespaces, or `None` if a program is not installed.
fn try_in_namespaces(script: &str) -> Option<bool> {
    let mut unshare = Command::new("unshare");
    let status = unshare.args(["--net", "--mount", "sh", "-c", script]).output().ok()?.status;
    (status.code() != Some(COMMAND_NOT_FOUND)).then_some(status.success())
}

fn missing_modules() -> Vec<&'static str> {
    let missing = MODULES.iter().filter(|(_, script)| try_in_namespaces(script) == Some(false));
    missing.map(|(module, _)| *module).collect()
}

fn has_writable_cgroups() -> bool {
    // With cgroup v1, the root is a tmpfs that holds the hierarchies and may be read-only.
    ["", "unified", "systemd", "pids"].iter().any(|hierarchy| {
        let procs = Path::new(CGROUP_ROOT).join(hierarchy).join("cgroup.procs");
        statvfs(&procs).is_ok_and(|stats| !stats.flags().contains(FsFlags::ST_RDONLY))
    })
}

fn package_instruction() -> Option<String> {
    if apt::is_available() {
        return None;
    }

    let mut packages = setup::missing_packages(Purpose::Lab);
    for (program, package) in DEMO_PROGRAMS {
        if !process::is_installed(program) {
            packages.push(package);
        }
    }
    (!packages.is_empty()).then(|| manual::instruction(&packages))
}

fn existing_ancestor(path: &Path) -> &Path {
    path.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("."))
}

/// Returns the free space in bytes, including the blocks that are reserved for root.
fn free_space(dir: &Path) -> Option<u64> {
    // Some network filesystems do not report a size.
    let stats = statvfs(dir).ok().filter(|stats| stats.blocks() > 0)?;
    Some(stats.blocks_free() * stats.fragment_size())
}

fn size_of_files(dir: &Path) -> u64 {
    let Ok(entries) = dir.read_dir() else {
        return 0;
    };

    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size_of_files(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

fn memory() -> Option<u64> {
    let meminfo = read("/proc/meminfo");
    let total_kib: u64 = field(&meminfo, "MemTotal:")?.parse().ok()?;
    let swap_kib: u64 = field(&meminfo, "SwapTotal:")?.parse().ok()?;

    let mut memory = total_kib * 1024;
    for file in memory_limit_files(&read("/proc/self/cgroup")) {
        // The file is missing or contains `max` if there is no limit.
        if let Ok(limit) = read(file).trim().parse() {
            memory = memory.min(limit);
        }
    }
    Some(memory + swap_kib * 1024)
}

/// Returns the files with the memory limits of a process's cgroups and their ancestors, given the
/// content of `/proc/PID/cgroup`.
fn memory_limit_files(cgroups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in cgroups.lines() {
        let fields: Vec<&str> = line.splitn(3, ':').collect();
        let (hierarchy, cgroup, file) = match fields[..] {
            [_, "", cgroup] => ("", cgroup, "memory.max"),
            [_, "memory", cgroup] => ("memory", cgroup, "memory.limit_in_bytes"),
            _ => continue,
        };
        for dir in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            files.push(Path::new(CGROUP_ROOT).join(hierarchy).join(dir).join(file));
        }
    }
    files
}

fn parse_capabilities(status: &str) -> Option<u64> {
    u64::from_str_radix(field(status, "CapEff:")?, 16).ok()
}

fn parse_kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Returns the word after `key` at the start of a line.
fn field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()
}

/// Returns the content of a file, or an empty string if it cannot be read.
fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_files() {
        assert_eq!(parse_capabilities("CapPrm:\t01\nCapEff:\t00ff\n"), Some(0xff));
        assert_eq!(parse_kernel_version("6.1.0-49-cloud-amd64\n"), Some((6, 1)));
        assert_eq!(parse_kernel_version(""), None);
    }

    #[test]
    fn finds_memory_limits_of_ancestors_in_both_cgroup_versions() {
        let expected = [
            "memory/job/memory.limit_in_bytes",
            "memory/memory.limit_in_bytes",
            "user.slice/memory.max",
            "memory.max",
        ];
        let files = memory_limit_files("5:pids:/other\n4:memory:/job\n0::/user.slice\n");
        assert_eq!(files, expected.map(|file| Path::new(CGROUP_ROOT).join(file)));
    }
}
