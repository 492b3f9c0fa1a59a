//! The boundaries of the operator role, with real containers and DNS servers.

use super::*;

const COMPOSE: &str = "\
services:
  web: {image: busybox, command: sleep 1000, init: true, networks: [shared], hostname: cache}
  db: {image: busybox, command: sleep 1000, init: true, networks: [shared]}
networks:
  shared: {external: true}
";

fn cluster_with_operator(workers: u8) -> RemoteUser {
    let remote = RemoteUser::new(1, workers);
    remote.add_client("ops", "--role operator --stack shop");
    remote.wait_authorized("ops");
    remote
}

#[test]
#[ignore = "needs root"]
fn stack_on_shared_network_cannot_hijack_dns_names() {
    let remote = cluster_with_operator(0);
    let cluster = &remote.cluster;
    for network in ["shared", "private"] {
        cluster.ctl("m1", &["network", "create", "--driver", "overlay", network]).ok();
    }
    cluster.ctl("m1", &["stack", "policy", "set", "--allow", "network=shared", "shop"]).ok();
    let bank = "--label com.docker.stack.namespace=bank --network name=shared,alias=db";
    cluster.create_idle("bank_db", bank);
    std::fs::write(remote.home.path().join("shop.yml"), COMPOSE)
        .expect("failed to write compose file");
    remote.ctl("ops", "stack deploy -q -c shop.yml shop").ok();
    let output = remote.ctl("ops", "stack deploy -q -c shop.yml shop").ok();
    assert!(output.contains("Service shop_web is unchanged"), "{output}");
    cluster.create_idle("cache", "--network private");
    cluster.create_idle("client", "--network shared --network private");
    for service in ["bank_db", "cache", "client"] {
        cluster.wait_running("m1", service, 1);
    }

    let (client, web) =
        (cluster.wait_container("client", "m1"), cluster.wait_container("shop_web", "m1"));
    let resolve = |name: &str| eventually(name, || client.resolve(name));
    let shop_db_addrs = resolve("shop_db");
    resolve("tasks.shop_web");
    assert_eq!(resolve("db"), resolve("bank_db"));
    assert_eq!(resolve("cache"), resolve("cache.private"));
    assert_eq!(web.resolve("db"), Ok(shop_db_addrs));
    let create_foreign_name =
        format!("service create -d --label {STACK_LABEL} --name bank_web busybox true");
    assert!(remote.ctl("ops", &create_foreign_name).failure().contains("must start with shop_"));
}

#[test]
#[ignore = "needs root"]
fn operator_prunes_and_connects_only_within_its_stack() {
    let remote = cluster_with_operator(0);
    let cluster = &remote.cluster;
    let admin = |line: &str| cluster.shell("m1", &format!("swarmctl {line}")).ok();
    for network in ["shop_used", "shop_unused"] {
        remote
            .ctl("ops", &format!("network create --attachable --label {STACK_LABEL} {network}"))
            .ok();
    }
    admin("network create shared");
    admin(&format!("network create -d bridge --label {STACK_LABEL} shop_local"));
    admin("create --name standalone busybox true");
    cluster.create_idle("shop_web", &format!("--label {STACK_LABEL}"));
    cluster.create_idle("other", "");
    cluster.wait_running("m1", "shop_web", 1);
    cluster.wait_running("m1", "other", 1);

    remote.ctl("ops", "network connect shop_used shop_web.1").ok();
    for line in [
        "network connect shop_used other.1",
        "network connect shop_used standalone",
        "network disconnect bridge standalone",
        "network rm shop_local",
    ] {
        let error = remote.ctl("ops", line).failure();
        assert!(error.contains("client ops"), "{line}: {error}");
    }
    assert_eq!(remote.ctl("ops", "network prune -f").ok(), "Deleted Networks:\nshop_unused");
}

#[test]
#[ignore = "needs root"]
fn host_access_blocks_exec_and_label_updates() {
    let remote = cluster_with_operator(1);
    let cluster = &remote.cluster;
    let tenants = remote.home.path().join("tenants");
    std::fs::create_dir_all(tenants.join("shop")).expect("failed to create directory");
    let bind = format!("type=bind,src={}/{{{{.Service.Labels.dir}}}},dst=/data", tenants.display());
    let flags = format!("--label {STACK_LABEL} --label dir=shop --constraint node.role==worker");
    let raise = "swarmctl stack policy set --allow host-access shop";
    assert!(cluster.shell("m1", raise).failure().contains("--confirm"));
    cluster.shell("m1", &format!("{raise} --confirm")).ok();
    cluster.create_idle("shop_files", &format!("{flags} --mount {bind}"));
    cluster.wait_running("m1", "shop_files", 1);
    for line in [
        "service update -d --label-add dir=.. shop_files",
        "exec shop_files true",
        "cp shop_files:/bin/busybox copied",
        "service rm shop_files",
    ] {
        let error = remote.ctl("ops", line).failure();
        assert!(error.contains("host access"), "{line}: {error}");
    }
    remote.ctl("ops", "service scale shop_files=0").ok();
}

#[test]
#[ignore = "needs root"]
fn operator_service_gets_user_namespace_and_quota() {
    let remote = cluster_with_operator(0);
    let cluster = &remote.cluster;
    cluster.ctl("m1", &["cluster", "update", "--default-userns", "host"]).ok();

    // This container is older than the policy of its stack.
    let blog = "--label com.docker.stack.namespace=blog";
    cluster.create_idle("blog_web", blog);
    cluster.wait_running("m1", "blog_web", 1);
    remote.add_client("editor", "--role operator --stack blog");
    remote.wait_authorized("editor");
    let error = remote.ctl("editor", "exec blog_web true").failure();
    assert!(error.contains("the host's user namespace"), "{error}");

    let create = format!("service create --label {STACK_LABEL} --name shop_web busybox sleep 1000");
    remote.ctl("ops", &create).ok();
    let uid_map = remote.ctl("ops", "exec shop_web cat /proc/self/uid_map").ok();
    assert_ne!(uid_map.split_whitespace().nth(1), Some("0"), "{uid_map}");

    remote.ctl("ops", "stack policy set --replicas 9 shop").failure();
    cluster.ctl("m1", &["stack", "policy", "set", "--replicas", "2", "shop"]).ok();
    let error = remote.ctl("ops", "service scale shop_web=3").failure();
    assert!(error.contains("replicas 3, limit 2"), "{error}");
    let output = remote.ctl("ops", "stack policy ls --format {{.Stack}}={{.Replicas}}").ok();
    assert!(output.contains("shop=1/2"), "{output}");
    eventually("the change is audited", || {
        let audit = cluster.ctl("m1", &["audit"]).ok();
        if audit.contains("policy shop") { Ok(()) } else { Err(audit) }
    });

    // The tasks of a stack with a memory quota share a cgroup. This one also ignores its stop signal.
    cluster.ctl("m1", &["stack", "policy", "set", "--memory", "256m", "shop"]).ok();
    let flags = "--limit-memory 32m --stop-grace-period 24h --update-delay 24h --name shop_db";
    let create = format!("service create --label {STACK_LABEL} {flags} busybox sleep 1000");
    remote.ctl("ops", &create).ok();
    let hostname = remote.ctl("ops", "exec shop_db hostname").ok();
    let old_container = hostname.trim();
    let find = format!("find /sys/fs/cgroup -path '*/swarmd_shop/docker/{old_container}*' -prune");
    assert_ne!(cluster.shell("m1", &find).stdout, "");

    // The command returns when the node has killed the operator's containers.
    cluster.shell("m1", "swarmctl stack policy set --allow host-access --confirm shop").ok();
    let running = cluster.shell("m1", "swarmctl container ls -q").ok();
    assert!(!running.contains(old_container), "{running}");
    cluster.wait_running("m1", "shop_db", 1);
}

#[test]
#[ignore = "needs root"]
fn host_directory_volume_stays_protected_after_service_removal() {
    let remote = cluster_with_operator(0);
    let cluster = &remote.cluster;
    let directory = remote.home.path().join("host");
    std::fs::create_dir(&directory).expect("failed to create directory");
    let options = "volume-opt=type=none,volume-opt=o=bind,volume-opt=device";
    let mount = format!("--label {STACK_LABEL} --mount source=shop_host,target=/host");
    cluster.shell("m1", "swarmctl stack policy set --allow host-access --confirm shop").ok();
    cluster.create_idle("shop_files", &format!("{mount},{options}={}", directory.display()));
    cluster.wait_running("m1", "shop_files", 1);
    cluster.shell("m1", "swarmctl service rm shop_files").ok();
    eventually("the task with host access has stopped", || {
        let outcome = cluster.shell("m1", "swarmctl stack policy set --revoke host-access shop");
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
    let create = format!("service create -d {mount} --name shop_thief busybox touch /host/marker");
    remote.ctl("ops", &create).ok();
    eventually("the task is rejected", || {
        let tasks = cluster.ctl("m1", &["service", "ps", "--no-trunc", "shop_thief"]).ok();
        if tasks.contains("mounting it requires an admin") { Ok(()) } else { Err(tasks) }
    });
    assert!(!directory.join("marker").exists());

    // The quota counts only the options that a service declares.
    cluster.shell("m1", "swarmctl volume create -o type=tmpfs -o device=tmpfs shop_ram").ok();
    let mount = format!("--label {STACK_LABEL} --mount source=shop_ram,target=/ram");
    remote.ctl("ops", &format!("service create -d {mount} --name shop_holder busybox true")).ok();
    eventually("the task fails", || {
        let tasks = cluster.ctl("m1", &["service", "ps", "--no-trunc", "shop_holder"]).ok();
        if tasks.contains("exists as a tmpfs with higher limits") { Ok(()) } else { Err(tasks) }
    });
}

#[test]
#[ignore = "needs root"]
fn operator_manages_only_the_volumes_of_its_stack() {
    let remote = cluster_with_operator(1);
    let cluster = &remote.cluster;
    let create = format!(
        "service create -q --label {STACK_LABEL} --name shop_db --stop-signal KILL \
         --mount src=shop_data,dst=/data busybox sleep 1000"
    );
    remote.ctl("ops", &create).ok();
    cluster.create_idle("bank", "--mount src=bank_data,dst=/data");
    cluster.wait_running("m1", "bank", 1);
    let target = remote.home.path().display().to_string();
    remote.ctl("ops", &format!("backup-target create disk {target}")).failure();
    cluster.ctl("m1", &["backup-target", "create", "--local", "disk", &target]).ok();
    cluster.ctl("m1", &["volume", "backup", "create", "bank_data"]).ok();

    let other = if cluster.task_hosts("m1", "shop_db") == ["m1"] { "w1" } else { "m1" };
    remote.ctl("ops", &format!("volume move shop_data {other}")).ok();
    remote.ctl("ops", "volume backup create shop_data").ok();
    for line in [
        "volume move bank_data w1",
        "volume backup create bank_data",
        "volume backup ls bank_data",
        "volume abandon --force --yes bank_data",
        "volume restore bank_data --to shop_stolen",
        "volume restore shop_data --force --to bank_data",
    ] {
        let error = remote.ctl("ops", line).failure();
        assert!(error.contains("bank_data") && error.contains("stack"), "{line}: {error}");
    }
    remote.ctl("ops", "backup-target env disk shop_data").failure();
}
