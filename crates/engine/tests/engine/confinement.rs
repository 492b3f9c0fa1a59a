//! Tests for container confinement and resource limits.

use std::net::{IpAddr, Ipv4Addr};

use swarm_engine::{ContainerSpec, ExecSpec, NetworkMode, Resources, Ulimit};

use crate::node::{node, sh};

#[tokio::test]
#[ignore = "needs root"]
async fn applies_default_capabilities_and_seccomp() {
    let node = node().await;
    let script = "grep -E '^(CapInh|CapEff|CapBnd|CapAmb|Seccomp):' /proc/self/status; \
                mount -t tmpfs x /mnt 2>/dev/null && echo mounted; \
                unshare -m true 2>/dev/null && echo unshared; \
                touch /proc/sys/kernel/x 2>/dev/null && echo wrote; \
                cat /proc/kcore 2>/dev/null | head -c 1 | wc -c; \
                echo 1 2>/dev/null > /sys/fs/cgroup/memory/memory.limit_in_bytes && echo lifted; \
                ls -a /proc/1/fd 2>/dev/null | wc -l; true";
    let expected = "CapInh:\t0000000000000000\nCapEff:\t00000000a80425fb\n\
                    CapBnd:\t00000000a80425fb\nCapAmb:\t0000000000000000\nSeccomp:\t2\n0\n";
    let (_, output) = node.run_to_exit(sh(script)).await;
    assert!(output.starts_with(expected), "{output}");
    let container = node.run(sh("sleep 1000")).await;
    let cmd = ["sh", "-c", script].map(str::to_owned).to_vec();
    let exec = ExecSpec { cmd, ..ExecSpec::default() };
    let result = node.engine.exec(&container.id, exec).await.unwrap();
    let output = String::from_utf8_lossy(&result.output).into_owned();
    assert!(
        output.starts_with(expected),
        "exec should be confined like the main process: {output}"
    );
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn applies_user_groups_and_ulimits() {
    let node = node().await;
    let nofile = Ulimit { name: "nofile".to_owned(), soft: 100, hard: 200 };
    let spec = ContainerSpec {
        user: Some("web".to_owned()),
        ulimits: vec![nofile],
        no_new_privileges: true,
        workdir: Some("/new/dir".to_owned()),
        ..sh("id -u; id -g; id -G; ulimit -n; pwd; echo $HOME; echo hi > /dev/stdout; \
              grep NoNewPrivs /proc/self/status; grep Seccomp: /proc/self/status")
    };
    let (status, output) = node.run_to_exit(spec).await;
    let expected = "33\n34\n34 110\n100\n/new/dir\n/srv\nhi\nNoNewPrivs:\t1\nSeccomp:\t2\n";
    assert_eq!((status.code, output.as_str()), (0, expected));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn starts_with_minimum_memory_limit() {
    let node = node().await;
    let resources =
        Resources { memory: Some(4 << 20), memory_swap: Some(4 << 20), ..Resources::default() };
    let (status, output) = node.run_to_exit(ContainerSpec { resources, ..sh("echo up") }).await;
    assert_eq!((status.code, output.as_str()), (0, "up\n"), "{status:?}");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn exceeding_memory_limit_triggers_oom_kill() {
    let node = node().await;
    let resources =
        Resources { memory: Some(16 << 20), memory_swap: Some(16 << 20), ..Resources::default() };
    let script = "dd if=/dev/zero of=/dev/null bs=64M count=1 && echo survived";
    let spec = ContainerSpec { resources, ..sh(script) };
    let (status, output) = node.run_to_exit(spec).await;
    assert!(status.oom_killed, "{status:?} {output}");
    assert!(!output.contains("survived"));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn enforces_pid_and_cpu_limits() {
    let node = node().await;
    // The threads of `runc init` count against the limit, and there can be more than five.
    let resources =
        Resources { pids: Some(32), nano_cpus: Some(500_000_000), ..Resources::default() };
    let script = "cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/cpu.max 2>/dev/null; \
                for i in $(seq 40); do sleep 600 & done; echo done";
    let spec = ContainerSpec { resources, ..sh(script) };
    let (status, output) = node.run_to_exit(spec).await;
    assert!(output.starts_with("50000"), "{output}");
    assert!(output.contains("fork"), "{status:?} {output}");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn read_only_root_allows_tmpfs_writes() {
    let node = node().await;
    let mount = swarm_engine::Mount::new(
        "/scratch",
        swarm_engine::MountKind::Tmpfs { size: Some(1 << 20), mode: None, options: Vec::new() },
    );
    let spec = ContainerSpec {
        read_only: true,
        mounts: vec![mount],
        ..sh("touch /x 2>/dev/null && echo wrote; touch /scratch/x && echo scratch")
    };
    assert_eq!(node.run_to_exit(spec).await.1, "scratch\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn denies_access_to_host_block_devices() {
    let node = node().await;
    // 254:0 is the first virtio disk, 8:0 the first SCSI disk; either may be absent.
    let script = "for d in '254 0' '8 0'; do mknod /disk b $d 2>/dev/null; \
                head -c 1 /disk 2>/dev/null | wc -c; done";
    assert_eq!(node.run_to_exit(sh(script)).await.1, "0\n0\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn uses_requested_network_namespace() {
    let node = node().await;
    let script = "readlink /proc/self/ns/net; cat /etc/resolv.conf; tail -n 1 /etc/hosts";
    let spec = |network: NetworkMode| ContainerSpec {
        network,
        resolv_conf: Some("nameserver 127.0.0.11\n".to_owned()),
        hosts: vec![(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9)), "other".to_owned())],
        ..sh(script)
    };
    let host_ns = std::fs::read_link("/proc/self/ns/net").unwrap();
    let first_line = |text: &str| text.lines().next().unwrap_or_default().to_owned();
    let (_, host) = node.run_to_exit(spec(NetworkMode::Host)).await;
    let dns_and_hosts = "nameserver 127.0.0.11\n10.0.0.9\tother\n";
    assert_eq!(host, format!("{}\n{dns_and_hosts}", host_ns.display()));
    let other = node.run(sh("sleep 1000")).await;
    let pid = node.engine.inspect(&other.id).unwrap().pid.unwrap();
    let path = std::path::PathBuf::from(format!("/proc/{pid}/ns/net"));
    let other_ns = std::fs::read_link(&path).unwrap();
    let (_, joined) = node.run_to_exit(spec(NetworkMode::Namespace(path))).await;
    assert_eq!(first_line(&joined), other_ns.display().to_string());
    let (_, none) = node.run_to_exit(spec(NetworkMode::None)).await;
    assert!(
        first_line(&none) != host_ns.display().to_string()
            && first_line(&none) != first_line(&joined)
    );
    node.remove_all_containers().await;
}
