//! What containers have of their node, and what other machines have of them.

use support::docker::DockerCli;
use support::{Cluster, get};

#[test]
fn privileged_services_work_unless_cluster_forbids_them() {
    let cluster = Cluster::with_busybox(1, 0);
    let flags = "--privileged --device /dev/null:/dev/mine --pid host --tty";
    let create = format!("swarmctl service create -d {flags}");
    cluster.shell("m1", &format!("{create} --name own busybox sleep 100000")).ok();
    cluster.wait_running("m1", "own", 1);
    let container = cluster.container("own", "m1");
    assert!(
        container.run("cat /proc/[0-9]*/cmdline").stdout.contains("swarmd"),
        "it sees the host's"
    );
    container.run(
        "test -c /dev/mine && test -t 0 < /proc/1/fd/0; grep -q 'CapEff.*ffff' /proc/self/status",
    )
    .ok();
    cluster.shell("m1", "swarmctl update --allow-privileged=false").ok();
    let outcome = cluster.shell("m1", &format!("{create} --name other busybox true"));
    assert!(outcome.stderr.contains("this cluster allows it to no service"), "{outcome:#?}");
    outcome.failure();
    let update = "swarmctl service update --privileged=false --device none --pid private own";
    cluster.shell("m1", update).ok();
    cluster.container("own", "m1").run("! test -e /dev/mine").ok();
}

/// A description of devices, as the tools of a GPU's vendor write it.
const CDI_SPEC: &str = r#"
cdiVersion: 0.6.0
kind: vendor.com/card
containerEdits:
  env: [CARD=some]
  hooks:
  - hookName: createContainer
    path: /bin/sh
    args: [sh, -c, "cat > /run/cdi/seen"]
devices:
- name: one
  containerEdits:
    deviceNodes: [{path: /dev/card/one, hostPath: /dev/null, permissions: rw}]
    mounts: [{hostPath: /run/cdi, containerPath: /usr/lib/card, options: [ro, nosuid, rbind]}]
    additionalGids: [4321]
"#;

#[test]
fn cdi_device_applies_all_container_edits() {
    let cluster = Cluster::with_busybox(1, 0);
    let Some(docker) = DockerCli::on(&cluster, "m1") else { return };
    let gpus = "docker run --rm --gpus all busybox env";
    let none = "could not select device driver \"\" with capabilities: [[gpu]]";
    assert!(docker.shell(gpus).stderr.contains(none));
    let write_spec = |name: &str, text: &str| {
        let write = format!("mkdir -p /run/cdi && cat > /run/cdi/{name} <<'END'\n{text}\nEND");
        cluster.on_host("m1", &write).ok();
    };
    write_spec("card.yaml", CDI_SPEC);
    let script = "echo $CARD; echo x > /dev/card/one && ls /usr/lib/card && id -G; \
                touch /usr/lib/card/x 2>/dev/null || echo read-only";
    let run = format!("docker run --rm --device vendor.com/card=one busybox sh -c '{script}'");
    let output = docker.shell(&run).ok();
    let is_complete =
        output.starts_with("some\ncard.yaml\nseen\n") && output.ends_with("\nread-only");
    assert!(is_complete && output.contains(" 4321\n"), "{output}");
    let state = cluster.on_host("m1", "cat /run/cdi/seen").ok();
    assert!(state.contains("\"bundle\":"), "{state}");
    let unknown = docker.shell("docker run --rm --device vendor.com/card=two busybox true");
    let unresolvable = "unresolvable CDI devices vendor.com/card=two";
    assert!(unknown.stderr.contains(unresolvable), "{unknown:#?}");

    let gpu = r#"{"cdiVersion": "1.0.0", "kind": "nvidia.com/gpu", "devices":
        [{"name": "all", "containerEdits": {"env": ["GPUS=all"]}}]}"#;
    write_spec("nvidia.json", gpu);
    assert!(docker.shell(gpus).ok().contains("GPUS=all"));

    let create = "swarmctl service create -d --name own --device vendor.com/card=one";
    cluster.shell("m1", &format!("{create} busybox sleep 100000")).ok();
    cluster.wait_running("m1", "own", 1);
    cluster.container("own", "m1").run("test -c /dev/card/one").ok();
}

#[test]
fn shared_mounts_propagate_between_host_and_container() {
    let cluster = Cluster::unjoined(1);
    cluster.load_busybox("m1");
    let Some(docker) = DockerCli::on(&cluster, "m1") else { return };
    let host = |line: &str| cluster.on_host("m1", line).ok();
    host("mkdir /run/both && mount --bind /run/both /run/both && mount --make-private /run/both");
    let run = |options: &str, line: &str| {
        docker.shell(&format!("docker run --rm -v /run/both:/both:{options} busybox {line}"))
    };
    for (mode, required) in [("rshared", "a shared mount"), ("rslave", "a shared or slave mount")] {
        let stderr = run(mode, "true").stderr;
        let expected = format!("path /run/both is mounted on /run/both but it is not {required}");
        assert!(stderr.contains(&expected), "{stderr}");
    }
    host("mount --make-shared /run/both");
    let mount = "sh -c 'mkdir /both/in && mount -t tmpfs t /both/in && echo inner > /both/in/file'";
    let privileged =
        format!("docker run --rm --privileged -v /run/both:/both:rshared busybox {mount}");
    docker.shell(&privileged).ok();
    assert_eq!(host("cat /run/both/in/file"), "inner");
    for mode in ["rshared", "rslave"] {
        let name =
            format!("docker run -d --name {mode} -v /run/both:/both:{mode} busybox sleep 1000");
        docker.shell(&name).ok();
    }
    host(
        "mkdir /run/both/out && mount -t tmpfs t /run/both/out && echo outer > /run/both/out/file",
    );
    for mode in ["rshared", "rslave"] {
        let output = docker.shell(&format!("docker exec {mode} cat /both/out/file")).ok();
        assert_eq!(output, "outer", "{mode}");
    }
    docker.shell("docker rm -f rshared rslave").ok();
    host("umount /run/both/in /run/both/out /run/both");
}

#[test]
fn remote_hosts_reach_only_published_ports() {
    let cluster = Cluster::unjoined(2);
    cluster.load_busybox("m1");
    let Some(docker) = DockerCli::on(&cluster, "m1") else { return };
    let serve =
        "mkdir /www; echo here > /www/index.html; httpd -p 80 -h /www; exec httpd -f -p 81 -h /www";
    docker.shell(&format!("docker run -d --name web -p 8080:80 busybox sh -c '{serve}'")).ok();
    let address = "docker inspect -f '{{.NetworkSettings.IPAddress}}' web";
    let address = docker.shell(address).ok().trim().to_owned();
    let host = cluster.address("m1");
    assert_eq!(support::eventually("it answers", || get(&host, 8080)), "here\n");
    let reaches = |from: &str, to: &str, port: u16| {
        let connect = format!("timeout 2 bash -c '< /dev/tcp/{to}/{port}'");
        cluster.on_host(from, &connect).code == Some(0)
    };
    assert!(reaches("m1", &address, 81), "the host reaches its containers");
    cluster.on_host("m2", &format!("ip route add {address}/32 via {host}")).ok();
    assert!(reaches("m2", &host, 8080));
    assert!(!reaches("m2", &address, 80) && !reaches("m2", &address, 81));
}
