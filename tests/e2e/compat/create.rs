//! Creating, inspecting, updating and listing containers.

use serde_json::{Value, json};
use support::docker::Docker;
use support::{Cluster, eventually};

use super::start_host;

/// Commits the image `derived`, which has labels, an entrypoint and a command.
const COMMIT_DERIVED: &str = "commit -c 'LABEL from=image shared=image' \
    -c 'LABEL com.docker.swarm.singleton=1' \
    -c 'ENTRYPOINT [\"false\"]' -c 'CMD [\"echo\", \"default\"]' base derived";

/// Creates a container and returns its inspect response.
fn create(api: &Docker, name: &str, body: &Value) -> Value {
    let created = api.post(&format!("/containers/create?name={name}"), body).unwrap();
    assert_eq!(created.status, 201, "{created:?}");
    api.get(&format!("/containers/{name}/json")).unwrap().body
}

#[test]
#[ignore = "needs root, docker"]
fn container_merges_image_config_and_is_recreated_from_inspect() {
    let (cluster, docker) = start_host();
    let api = Docker::new(&cluster.docker_socket("m1"));
    docker("create --name base busybox true").ok();
    docker(COMMIT_DERIVED).ok();
    let request = json!({
        "Image": "derived", "Entrypoint": [], "Labels": {"shared": "container"},
        "Volumes": {"/anonymous": {}}, "WorkingDir": "/srv/./app/",
        "Healthcheck": {"Test": ["NONE"]},
        "HostConfig": {"Annotations": {"a": "b"}, "Memory": 64 << 20},
    });
    let original = create(&api, "original", &request);
    let config = &original["Config"];
    assert_eq!(config["Labels"], json!({"from": "image", "shared": "container"}));
    assert_eq!(config["WorkingDir"], "/srv/app");
    for key in ["Entrypoint", "Volumes", "Healthcheck"] {
        assert_eq!(config[key], request[key], "{key}");
    }
    assert_eq!(original["HostConfig"]["Annotations"], json!({"a": "b"}));
    let mut body = config.clone();
    body["HostConfig"] = original["HostConfig"].clone();
    let copy = create(&api, "copy", &body);
    assert_eq!((&copy["Config"], &copy["HostConfig"]), (config, &original["HostConfig"]));
    assert_eq!(docker("start -a copy").ok(), "default");

    let script = "cat /etc/passwd; touch /tmp/x || echo read-only; touch /sys/x 2>&1";
    let paths = json!({"MaskedPaths": ["/etc/passwd"], "ReadonlyPaths": ["/tmp", "/missing"]});
    let request = json!({"Image": "busybox", "Cmd": ["sh", "-c", script], "HostConfig": paths});
    assert_eq!(create(&api, "masked", &request)["Config"]["WorkingDir"], "");
    let output = docker("start -a masked").stdout;
    assert!(output.starts_with("read-only\n") && output.contains("Read-only file"), "{output}");

    for (line, expected) in [
        ("create --name copy busybox true", "Conflict. The container name \"/copy\" is already"),
        ("rename copy copy", "Renaming a container with the same name"),
        ("update -m 1g copy", "Memory limit should be smaller than already set memoryswap limit"),
    ] {
        let outcome = docker(line);
        assert!(outcome.code != Some(0) && outcome.stderr.contains(expected), "{outcome:#?}");
    }
}

#[test]
#[ignore = "needs root, docker"]
fn list_and_prune_filters_match_docker() {
    let (_cluster, docker) = start_host();
    docker("create --name base -v /tmp:/host busybox true").ok();
    docker(COMMIT_DERIVED).ok();
    docker("create --name child --network none derived").ok();
    docker("run --name writer busybox sh -c 'echo 1 > /file'").ok();
    for (filter, expected) in [
        ("-af ancestor=busybox", "writer\nchild\nbase"),
        ("-af ancestor=derived:latest", "child"),
        ("-af label=from=image", "child"),
        ("-af network=bridge", "writer\nbase"),
        ("-af volume=/tmp", "base"),
        ("-af since=base", "writer\nchild"),
        ("-f since=base", ""),
    ] {
        assert_eq!(
            docker(&format!("ps --format {{{{.Names}}}} {filter}")).ok(),
            expected,
            "{filter}"
        );
    }
    assert_eq!(docker("inspect -s -f {{.SizeRw}} writer").ok(), "2");
    docker("tag busybox derived").ok();
    let listed = docker("ps -a --no-trunc -f name=child --format {{.Image}}").ok();
    assert_eq!(listed, docker("inspect -f {{.Image}} child").ok());
    assert!(!docker("container prune -f --filter until=2020-01-01").ok().contains("Deleted"));
    docker("container prune -f --filter 'label!=from=image'").ok();
    assert_eq!(docker("ps -a --format {{.Names}}").ok(), "child");
}

#[test]
#[ignore = "needs root, docker"]
fn task_container_shows_image_labels_and_mounts() {
    let cluster = Cluster::with_busybox(1, 0);
    let cli = support::docker::DockerCli::for_node(&cluster, "m1");
    let docker = |line: &str| cli.shell(&format!("docker {line}")).ok();
    docker("create --name base busybox true");
    docker(COMMIT_DERIVED);
    docker(
        "service create -d --no-resolve-image --name web \
         --mount type=tmpfs,dst=/cache,tmpfs-size=1m --entrypoint sleep derived 1000",
    );
    let id = eventually("the task runs", || {
        let id = docker("ps -q -f label=from=image");
        if id.is_empty() { Err("no container".to_owned()) } else { Ok(id) }
    });
    let response = Docker::new(&cluster.docker_socket("m1")).get(&format!("/containers/{id}/json"));
    let inspect = response.unwrap().body;
    let mount =
        json!({"Type": "tmpfs", "Target": "/cache", "TmpfsOptions": {"SizeBytes": 1 << 20}});
    assert_eq!(inspect["HostConfig"]["Mounts"], json!([mount]));
    assert_eq!(inspect["Config"]["Labels"].get("com.docker.swarm.singleton"), None);
}
