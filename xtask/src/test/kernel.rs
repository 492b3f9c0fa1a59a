//! Optional kernel features that some tests require. Such a test fails without its feature, so the
//! test run excludes it and reports it as skipped.

use std::path::Path;
use std::process::Command;

use crate::process;

/// An optional kernel feature and the tests that require it.
#[derive(Debug)]
pub struct Feature {
    pub name: &'static str,
    /// The nextest filterset that selects the tests.
    pub filter: &'static str,
    /// Returns whether the running kernel has the feature.
    probe: fn() -> bool,
}

const FEATURES: &[Feature] = &[
    Feature {
        name: "cgroup freezer",
        filter: "package(swarm-engine) & test(exec_in_frozen_container_does_not_block_shim)",
        // The freezer is always available in cgroup v2.
        probe: || exists("/sys/fs/cgroup/cgroup.controllers") || exists("/sys/fs/cgroup/freezer"),
    },
    Feature {
        name: "BPF system call",
        filter: "package(swarm-shim) & test(=cgroup::device::tests::kernel_accepts_filter)",
        probe: || exists("/proc/sys/kernel/unprivileged_bpf_disabled"),
    },
    Feature {
        name: "BPF programs on links (Linux 6.6)",
        filter: "(package(swarm-overlay-net) | binary(e2e)) & test(fast_path::)",
        // The function is part of the interface that attaches the programs.
        probe: || {
            process::succeeds(Command::new("grep").args([
                "-qw",
                "tcx_link_attach",
                "/proc/kallsyms",
            ]))
        },
    },
    Feature {
        name: "legacy iptables",
        filter: "package(swarm-overlay-net) & test(reports_legacy_iptables_chains)",
        probe: || {
            exists("/proc/net/ip_tables_names")
                || process::succeeds(Command::new("modprobe").args(["-n", "ip_tables"]))
        },
    },
    Feature {
        name: "XFS on a loop device",
        filter: "binary(e2e) & test(reflink_backup_keeps_the_task_running)",
        probe: || {
            let has_xfs = process::succeeds(Command::new("modprobe").args(["-n", "xfs"]));
            exists("/dev/loop-control") && (exists("/sys/fs/xfs") || has_xfs)
        },
    },
    Feature {
        name: "token bucket filter",
        filter: "binary(e2e) & test(=port_forward::slow_link_does_not_truncate_streams)",
        probe: || {
            let add_filter = "--net tc qdisc add dev lo root tbf rate 1mbit burst 32k latency 1s";
            process::succeeds(Command::new("unshare").args(add_filter.split(' ')))
        },
    },
    Feature {
        name: "FUSE",
        filter: "binary(e2e) & test(/^(volume|managed)_plugins::.*rclone/)",
        probe: || exists("/dev/fuse"),
    },
];

/// Returns the features that the running kernel lacks.
pub fn unsupported() -> Vec<&'static Feature> {
    FEATURES.iter().filter(|feature| !(feature.probe)()).collect()
}

fn exists(path: &str) -> bool {
    Path::new(path).exists()
}
