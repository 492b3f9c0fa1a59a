//! The boundaries of the operator role, with real containers and DNS servers.

use super::*;

const COMPOSE: &str = "\
services:
  web: {image: busybox, command: sleep 1000, init: true, networks: [shared], hostname: cache}
  db: {image: busybox, command: sleep 1000, init: true, networks: [shared]}
networks:
  shared: {external: true}
";

fn with_operator(workers: u8) -> Outside {
    let outside = Outside::new(1, workers);
    outside.invite("ops", "--role operator --stack shop");
    outside.wait_served("ops");
    outside
}

#[test]
fn a_stack_on_a_shared_network_works_and_takes_no_names_of_other_stacks() {
    let outside = with_operator(0);
    let cluster = &outside.cluster;
    for network in ["shared", "private"] {
        cluster.ctl("m1", &["network", "create", "--driver", "overlay", network]).ok();
    }
    let bank = "--label com.docker.stack.namespace=bank --network name=shared,alias=db";
    cluster.sleepers("bank_db", bank);
    std::fs::write(outside.home.path().join("shop.yml"), COMPOSE).expect("a compose file");
    outside.ctl("ops", "stack deploy -q -c shop.yml shop").ok();
    let again = outside.ctl("ops", "stack deploy -q -c shop.yml shop").ok();
    assert!(again.contains("Service shop_web is unchanged"), "{again}");
    cluster.sleepers("cache", "--network private");
    cluster.sleepers("client", "--network shared --network private");
    for service in ["bank_db", "cache", "client"] {
        cluster.wait_running("m1", service, 1);
    }

    let (client, web) = (cluster.container("client", "m1"), cluster.container("shop_web", "m1"));
    let resolve = |name: &str| eventually(name, || client.resolve(name));
    let own_db = resolve("shop_db");
    resolve("tasks.shop_web");
    assert_eq!(resolve("db"), resolve("bank_db"));
    assert_eq!(resolve("cache"), resolve("cache.private"));
    assert_eq!(web.resolve("db"), Ok(own_db));
    let squat = format!("service create -d --label {STACK} --name bank_web busybox true");
    assert!(outside.ctl("ops", &squat).refused().contains("must start with shop_"));
}

#[test]
fn a_service_with_host_access_cannot_be_entered_or_relabelled() {
    let outside = with_operator(1);
    let cluster = &outside.cluster;
    let tenants = outside.home.path().join("tenants");
    std::fs::create_dir_all(tenants.join("shop")).expect("a directory");
    let bind = format!("type=bind,src={}/{{{{.Service.Labels.dir}}}},dst=/data", tenants.display());
    let flags = format!("--label {STACK} --label dir=shop --constraint node.role==worker");
    cluster.sleepers("shop_files", &format!("{flags} --mount {bind}"));
    cluster.wait_running("m1", "shop_files", 1);
    for line in [
        "service update -d --label-add dir=.. shop_files",
        "exec shop_files true",
        "cp shop_files:/bin/busybox copied",
    ] {
        let error = outside.ctl("ops", line).refused();
        assert!(error.contains("a bind mount at /data"), "{line}: {error}");
    }
    outside.ctl("ops", "service scale shop_files=2").ok();
}

#[test]
fn an_operators_service_gets_a_user_namespace_and_a_quota() {
    let outside = with_operator(0);
    let cluster = &outside.cluster;
    cluster.ctl("m1", &["update", "--default-userns", "host"]).ok();
    let create = format!("service create --label {STACK} --name shop_web busybox sleep 1000");
    outside.ctl("ops", &create).ok();
    let map = outside.ctl("ops", "exec shop_web cat /proc/self/uid_map").ok();
    assert_ne!(map.split_whitespace().nth(1), Some("0"), "{map}");

    outside.ctl("ops", "stack quota set --replicas 9 shop").refused();
    cluster.ctl("m1", &["stack", "quota", "set", "--replicas", "2", "shop"]).ok();
    let error = outside.ctl("ops", "service scale shop_web=3").refused();
    assert!(error.contains("replicas 3, limit 2"), "{error}");
    let listed = outside.ctl("ops", "stack quota ls --format {{.Stack}}={{.Replicas}}").ok();
    assert!(listed.contains("shop=1/2"), "{listed}");
    cluster.ctl("m1", &["stack", "quota", "rm", "shop"]).ok();
    eventually("the change is audited", || {
        let audit = cluster.ctl("m1", &["audit"]).ok();
        if audit.contains("quota shop") { Ok(()) } else { Err(audit) }
    });
}

#[test]
fn removing_a_service_does_not_release_its_host_directory_volume() {
    let outside = with_operator(0);
    let cluster = &outside.cluster;
    let directory = outside.home.path().join("host");
    std::fs::create_dir(&directory).expect("a directory");
    let options = "volume-opt=type=none,volume-opt=o=bind,volume-opt=device";
    let mount = format!("--label {STACK} --mount source=shop_host,target=/host");
    cluster.sleepers("shop_files", &format!("{mount},{options}={}", directory.display()));
    cluster.wait_running("m1", "shop_files", 1);
    outside.ctl("ops", "service rm shop_files").ok();
    let create = format!("service create -d {mount} --name shop_thief busybox touch /host/marker");
    outside.ctl("ops", &create).ok();
    eventually("the task is rejected", || {
        let tasks = cluster.ctl("m1", &["service", "ps", "--no-trunc", "shop_thief"]).ok();
        if tasks.contains("mounting it requires an admin") { Ok(()) } else { Err(tasks) }
    });
    assert!(!directory.join("marker").exists());
}
