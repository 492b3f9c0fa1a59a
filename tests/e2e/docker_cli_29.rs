//! Docker CLI 29, and the changes of the API versions that it uses.

use support::{Cluster, find_tool};

#[test]
#[ignore = "needs root, curl, docker-new"]
fn new_api_versions_change_only_for_their_clients() {
    let cluster = Cluster::with_busybox(1, 0);
    let socket = cluster.docker_socket("m1").display().to_string();
    let program = find_tool("docker-new").display().to_string();
    let docker = |args: &str| cluster.shell("m1", &format!("{program} -H unix://{socket} {args}"));
    let get = |path: &str| {
        cluster.shell("m1", &format!("curl -sS --unix-socket {socket} 'http://docker{path}'")).ok()
    };
    assert_eq!(docker("version -f '{{.Client.APIVersion}}'").ok(), "1.54");

    docker("run -d --name web --init busybox sleep 1000").ok();
    let now = cluster.shell("m1", "date +%s.%N").ok();
    for (path, removed) in [
        ("/containers/web/json".to_owned(), "\"HairpinMode\""),
        ("/images/busybox/json".to_owned(), "\"Parent\""),
        ("/system/df?verbose=1".to_owned(), "\"LayersSize\""),
        (format!("/events?since=1&until={now}"), "\"status\""),
    ] {
        assert!(get(&path).contains(removed), "{path}");
        assert!(get(&format!("/v1.51{path}")).contains(removed), "{path}");
        let current = get(&format!("/v1.54{path}"));
        assert!(current.len() > 100 && !current.contains(removed), "{path}: {current}");
    }

    assert!(get("/v1.54/system/df").contains("\"LayersSize\""));

    for (path, added) in [
        ("/containers/json", r#""Health":{"Status":"none","FailingStreak":0}"#),
        ("/containers/web/stats?stream=0&one-shot=1", r#""os_type":"linux""#),
        // The network and broadcast addresses, the gateway and the container.
        ("/networks/bridge", r#""IPsInUse":4,"#),
        ("/networks/ingress", r#""DynamicIPsAvailable":"#),
    ] {
        assert!(!get(&format!("/v1.51{path}")).contains(added), "{path}");
        let current = get(&format!("/v1.52{path}"));
        assert!(current.contains(added), "{path}: {current}");
    }
    let error = docker("save --platform linux/amd64,linux/arm64 busybox").failure();
    assert!(error.contains("does not match the specified platform"), "{error}");

    let events = docker(&format!("events --since 1 --until {now} --format '{{{{.Action}}}}'")).ok();
    assert!(events.contains("start"), "{events}");
    let usage = docker("system df --format '{{.Type}} {{.TotalCount}} {{.Active}}'").ok();
    assert!(usage.starts_with("Images 1 1\nContainers 1 1"), "{usage}");
    assert!(docker("system df -v").ok().contains("web"));

    let limits = "--limit-memory 64m --memory-swap 32m --memory-swappiness 10";
    docker(&format!("service create -d --name db --replicas 0 {limits} busybox")).ok();
    let swap = "service inspect db -f \
        '{{.Spec.TaskTemplate.Resources.SwapBytes}} {{.Spec.TaskTemplate.Resources.MemorySwappiness}}'";
    assert_eq!(docker(swap).ok(), "33554432 10");

    // A client that does not know the settings must not remove them.
    let update = format!("DOCKER_API_VERSION=1.51 {program} -H unix://{socket} service update");
    cluster.shell("m1", &format!("{update} -d --label-add a=b db")).ok();
    assert_eq!(docker(swap).ok(), "33554432 10");

    docker("system prune -f --filter 'label!=keep'").ok();
    let error = docker("volume inspect nope").failure();
    assert!(error.contains("get nope: no such volume"), "{error}");
}
