//! Services and the swarm API.

use serde_json::json;
use support::docker::{Docker, DockerCli};

use super::start_host;

#[test]
#[ignore = "needs root, docker"]
fn services_and_swarm_settings_behave_as_in_docker() {
    let (cluster, docker) = start_host();
    let error = docker("swarm init --advertise-addr 0.0.0.0").failure();
    assert!(error.contains("advertise address must be a non-zero IP address"), "{error}");
    let error = docker("swarm join 127.0.0.1:2377").failure();
    assert!(error.contains("join token is necessary"), "{error}");
    docker("swarm init --force-new-cluster --advertise-addr 127.0.0.1").ok();
    let state = "info -f '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'";
    assert_eq!(docker(state).ok(), "active true");

    let config = concat!(
        "{{range $k, $v := .Service.Labels}}{{$k}}={{$v}};{{end}}",
        r#"{{env "A"}} {{secret "../key"}}"#
    );
    let cli = DockerCli::for_node(&cluster, "m1");
    cli.shell(&format!("echo '{config}' | docker config create --template-driver golang conf -"))
        .ok();
    cli.shell("printf value | docker secret create key -").ok();
    let create =
        "service create -d --no-resolve-image --restart-condition none --stop-grace-period 0s";
    docker(&format!(
        r#"{create} --name app -l a=1 -l b=2 -e 'A={{{{printf "%03s" .Task.Slot}}}}' --config conf \
           --secret source=key,target=../key --constraint node.role!=master --dns 192.0.2.53 \
           busybox sleep 1000"#
    ))
    .ok();
    cluster.wait_running("m1", "app", 1);
    let app = cluster.wait_container("app", "m1");
    assert_eq!(app.run("cat /conf /run/key").ok(), "a=1;b=2;001 value\nvalue");
    assert!(app.run("cat /etc/resolv.conf").ok().contains("nameserver 192.0.2.53"));
    let error = docker(&format!("{create} -e 'A={{{{.Service.Labels.none}}}}' busybox")).failure();
    assert!(error.contains("map has no entry for key"), "{error}");

    // The CLI looks up only swarm networks, so it would not send this request.
    docker("network create local").ok();
    let task = json!({"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "local"}]});
    let api = Docker::new(&cluster.docker_socket("m1"));
    let response = api.post("/services/create", &json!({"TaskTemplate": task})).unwrap();
    let error = response.body["message"].to_string();
    assert!(error.contains("The network local cannot be used with services"), "{error}");
    docker("create --name idle --network local busybox true").ok();
    let error = docker("network disconnect bridge idle").failure();
    assert!(error.contains("is not connected to the network bridge"), "{error}");

    docker("network create -d overlay net").ok();
    for (name, flags, reason) in [
        ("relative", "--mount type=volume,target=data", "must be an absolute path"),
        ("networks", "--network net --network host", "cannot be combined with network"),
    ] {
        let created = docker(&format!("{create} --name {name} {flags} busybox true"));
        assert!(created.stderr.contains("tasks will be rejected"), "{created:?}");
        cluster.wait_task_error("m1", name, reason);
    }

    docker("swarm update --max-snapshots 2 --snapshot-interval 54321 --dispatcher-heartbeat 20m")
        .ok();
    let settings =
        "{{.Raft.KeepOldSnapshots}} {{.Raft.SnapshotInterval}} {{.Dispatcher.HeartbeatPeriod}}";
    let format = ["{{with .Swarm.Cluster.Spec}}", settings, "{{end}}"].concat();
    assert_eq!(docker(&format!("info -f '{format}'")).ok(), "2 54321 20m0s");
}
