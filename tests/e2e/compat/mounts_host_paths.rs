//! Docker's host paths in bind mounts: the data directory and the socket.

use support::docker::DockerCli;

use support::{Cluster, cases, eventually, find_tool};

struct Fixture {
    cluster: Cluster,
    cli: DockerCli,
}

impl Fixture {
    fn docker(&self, line: &str) -> String {
        self.cli.shell(&format!("docker {line}")).ok()
    }
}

#[test]
#[ignore = "needs root, cadvisor, docker"]
fn docker_host_paths_provide_engine_state() {
    let cluster = Cluster::with_busybox(1, 0);
    let cli = DockerCli::for_node(&cluster, "m1");
    cases!(
        Fixture { cluster, cli },
        [
            data_directory_never_contains_cluster_state,
            service_sees_volumes_and_later_containers,
            standalone_container_gets_socket,
            cadvisor_lists_containers_and_tasks,
        ]
    );
}

fn data_directory_never_contains_cluster_state(fixture: &Fixture) {
    let root = fixture.docker("info -f '{{.DockerRootDir}}'");
    for source in ["/var/lib/docker/", &root, &format!("{root}/volumes/..")] {
        let listing = fixture.docker(&format!("run --rm -v {source}:/d busybox ls /d"));
        assert_eq!(listing, "containers\nimage\noverlay2\nvolumes", "{source}");
    }
    fixture.docker(&format!("run --rm -v hostile:/v busybox ln -s {root} /v/link"));
    let line = "docker run --rm -v /var/lib/docker/volumes/hostile/_data/link:/d busybox ls /d";
    assert!(fixture.cli.shell(line).stderr.contains("escapes the base directory"));
    // On a host without shared mounts, this fails for another reason.
    assert_ne!(fixture.cli.shell(&line.replace(":/d", ":/d:rshared")).code, Some(0));
    fixture.docker("run --rm -v hostile:/v busybox ln -s ../.. /v/up");
    let output = fixture.cli.shell(&line.replace("link", "up"));
    assert!(output.stderr.contains("escapes the base directory"));
    let log = "--log-driver loki --log-opt loki-url=http://u:hunter2@127.0.0.1:1/push";
    fixture.docker(&format!("create --name loki {log} --log-opt 'tag={{{{.Config}}}}' busybox"));
    let search = "sh -c 'grep -l hunter[2] /d/containers/*/*.json; true'";
    assert_eq!(fixture.docker(&format!("run --rm -v /var/lib/docker:/d:ro busybox {search}")), "");
    fixture.docker("rm loki");
}

fn service_sees_volumes_and_later_containers(fixture: &Fixture) {
    let mount = |name: &str| {
        let path = format!("/var/lib/docker/{name}");
        format!("--mount type=bind,src={path},dst={path},readonly,bind-propagation=rslave")
    };
    fixture.cluster.create_idle("agent", &format!("{} {}", mount("volumes"), mount("containers")));
    fixture.cluster.wait_running("m1", "agent", 1);
    let agent = fixture.docker("ps -q -f name=agent");
    let read = |path: &str| fixture.docker(&format!("exec {agent} cat {path}"));
    fixture.docker("run --name later -v data:/v busybox sh -c 'echo text | tee /v/file'");
    assert_eq!(read("/var/lib/docker/volumes/data/_data/file"), "text");
    let mountpoint = fixture.docker("volume inspect -f '{{.Mountpoint}}' data");
    assert_eq!(read(&format!("{mountpoint}/file")), "text");
    let id = fixture.docker("inspect -f '{{.Id}}' later");
    let dir = format!("/var/lib/docker/containers/{id}");
    assert!(read(&format!("{dir}/config.v2.json")).contains(r#""Name":"/later""#));
    assert!(read(&format!("{dir}/{id}-json.log")).contains(r#""log":"text\n""#));
    let format = "{{range .Mounts}}{{.Source}} {{end}}";
    let sources = fixture.docker(&format!("inspect -f '{format}' {agent}"));
    assert_eq!(sources.split_whitespace().count(), 2, "{sources}");
    assert!(sources.contains("/var/lib/docker/volumes"), "{sources}");
}

fn standalone_container_gets_socket(fixture: &Fixture) {
    fixture.docker("run --name socket -v /var/run/docker.sock:/s busybox test -S /s");
    let source = fixture.docker("inspect -f '{{(index .Mounts 0).Source}}' socket");
    assert_eq!(source, "/var/run/docker.sock");
}

/// Runs cAdvisor with the mounts from its documentation, and with the host's libraries.
fn cadvisor_lists_containers_and_tasks(fixture: &Fixture) {
    let binary = find_tool("cadvisor/usr/bin/cadvisor");
    fixture.docker(&format!(
        "run -d --name monitor --network none -v /:/rootfs:ro -v /sys:/sys:ro \
         -v /var/lib/docker/:/var/lib/docker:ro -v /var/run/docker.sock:/var/run/docker.sock \
         -v /lib:/lib:ro -v /lib64:/lib64:ro -v {}:/cadvisor:ro \
         busybox /cadvisor --docker_only --logtostderr",
        binary.display()
    ));
    let wait_listed = |name: &str| {
        eventually(&format!("cAdvisor lists {name}"), || {
            let metrics = fixture.cli.shell("docker exec monitor wget -qO- 127.0.0.1:8080/metrics");
            let is_listed = metrics.stdout.lines().any(|line| {
                line.starts_with("container_memory_usage_bytes{")
                    && line.contains("image=\"busybox")
                    && line.contains(&format!(",name=\"{name}"))
            });
            let logs = || fixture.cli.shell("docker logs --tail 20 monitor").stderr;
            if is_listed { Ok(()) } else { Err(logs()) }
        });
    };
    wait_listed("monitor");
    // These are found through their new cgroups, before they have started.
    fixture.docker("run -d --name standalone --network none busybox sleep 1000");
    fixture.cluster.create_idle("task", "");
    wait_listed("standalone");
    wait_listed("task.1.");
}
