//! Services that work on Docker and are affected by a user namespace.

use std::os::unix::net::UnixListener;

use support::docker::DockerCli;
use support::{Cluster, Container, cases, eventually, postgres};

use super::host_uid;

/// An ID in the range that nodes reserve for containers.
const RESERVED_ID: u32 = 0x7800_0001;

#[test]
#[ignore = "needs root, docker, postgresql"]
fn services_work_with_default_userns() {
    cases!(
        Cluster::with_busybox(1, 0),
        [
            high_ids_work_at_run_time_and_in_mounts,
            high_ids_work_in_images,
            peer_authentication_works_over_shared_socket,
            propagated_mounts_fall_back,
            host_socket_falls_back_only_for_root,
            stdout_can_be_reopened_after_dropping_root,
        ]
    );
}

/// Creates a service with one task and returns its container.
fn start(cluster: &Cluster, name: &str, arguments: &str) -> Container {
    let create = format!("swarmctl service create -d --stop-signal KILL --name {name} {arguments}");
    cluster.shell("m1", &create).ok();
    cluster.wait_running("m1", name, 1);
    cluster.wait_container(name, "m1")
}

/// Returns the user namespace mode of a service's task, followed by the reason for a fallback.
fn mode(cluster: &Cluster, service: &str) -> String {
    let format = "{{.UsernsMode}} {{.UsernsFallback}}";
    cluster.ctl("m1", &["service", "ps", "--format", format, service]).ok().trim().to_owned()
}

fn high_ids_work_at_run_time_and_in_mounts(cluster: &Cluster) {
    let setup =
        "mkdir -m 750 /run/conf && echo data > /run/conf/file && chown -R 1234567 /run/conf";
    cluster.run_on_host("m1", setup).ok();
    let bind = "--mount type=bind,src=/run/conf,dst=/conf";
    let mounted = start(cluster, "mounted", &format!("{bind} busybox sleep 1000"));
    let plain = start(cluster, "plain", "--cap-add NET_ADMIN busybox sleep 1000");
    for container in [&mounted, &plain] {
        assert!(host_uid(container) > 1 << 30, "{container:?}");
        for id in [65_536, 1_958_801_112, 3_000_000_000, u32::MAX - 1] {
            let line = format!("touch /f && chown {id}:{id} /f && stat -c %u:%g /f");
            assert_eq!(container.run(&line).ok(), format!("{id}:{id}"));
        }
        let line = "echo ad:x:1958801112:1958800513::/:/bin/sh >> /etc/passwd && su ad -c 'id -u'";
        assert_eq!(container.run(line).ok(), "1958801112");
    }
    assert_eq!(mounted.run("cat /conf/file && chown 1958801112 /conf").ok(), "data");
    assert_eq!(cluster.run_on_host("m1", "stat -c %u /run/conf").ok(), "1958801112");
    // VPN images create this device if it is missing, which is not possible in a user namespace.
    plain.run("exec 3<> /dev/net/tun").ok();
}

fn high_ids_work_in_images(cluster: &Cluster) {
    let docker = DockerCli::for_node(cluster, "m1");
    let reserved = format!("{RESERVED_ID}:3000000000");
    for (image, owner, user) in
        [("high", "369884941", 1_000_680_000), ("reserved", reserved.as_str(), 0)]
    {
        let files = format!("mkdir -m 750 /app && echo data > /app/f && chown -R {owner} /app");
        docker.shell(&format!("docker run --name {image} busybox sh -c '{files}'")).ok();
        docker.shell(&format!("docker commit -c 'USER {user}' {image} {image}")).ok();
    }
    for userns in ["auto", "private"] {
        let name = format!("image-{userns}");
        let volume = format!("--mount src={name},dst=/app");
        start(cluster, &name, &format!("--userns {userns} {volume} high sleep 1000"));
        assert_eq!(mode(cluster, &name), "private");
        let exec = |rest: &str| cluster.shell("m1", &format!("swarmctl exec {rest}")).ok();
        assert_eq!(exec(&format!("{name} id -u")), "1000680000");
        let read = format!("-u 0 {name} sh -c 'cat /app/f; stat -c %u /app'");
        assert_eq!(exec(&read), "data\n369884941");
    }
    let reason = format!("ID {RESERVED_ID} of a file in the image is not mapped");
    let on_host = start(cluster, "on-host", "--userns host reserved sleep 1000");
    assert_eq!(on_host.run("cat /app/f").ok(), "data");
    let create = format!("-d --name user --user {RESERVED_ID} busybox sleep 1000");
    cluster.shell("m1", &format!("swarmctl service create --stop-signal KILL {create}")).ok();
    cluster.wait_running("m1", "user", 1);
    assert!(mode(cluster, "user").starts_with(&format!("host ID {RESERVED_ID} of the user")));
    // Unlike the spec, an image cannot select the host's user namespace.
    for userns in ["auto", "private"] {
        let flags = format!("--name reserved-{userns} --userns {userns} --restart-condition none");
        cluster.shell("m1", &format!("swarmctl service create -d {flags} reserved true")).ok();
        cluster.wait_task_error("m1", &format!("reserved-{userns}"), &reason);
    }
}

fn peer_authentication_works_over_shared_socket(cluster: &Cluster) {
    cluster.ctl("m1", &["image", "load", "-q", "-i", &postgres().display().to_string()]).ok();
    let volume = "--mount src=sockets,dst=/var/run/postgresql postgres:test";
    let server = "sh -c 'initdb -D /data -A peer --no-sync && exec postgres -D /data -c fsync=off'";
    start(cluster, "pg", &format!("{volume} {server}"));
    let client = start(cluster, "client", &format!("--user 0 {volume} busybox sleep 1000"));
    assert_ne!(host_uid(&client), 0);
    let query = |prefix: &str, sql: &str| {
        let result =
            cluster.shell("m1", &format!("swarmctl {prefix} psql -At postgres -c '{sql}'"));
        if result.code == Some(0) {
            Ok(result.stdout.trim().to_owned())
        } else {
            Err(result.stderr)
        }
    };
    eventually("another task logs in", || query("exec -u 999 client", "create user root"));
    assert_eq!(query("exec client", "select user").unwrap(), "root");
    assert_eq!(query(&format!("run --rm {volume}"), "select user").unwrap(), "postgres");

    // Private services have the same IDs only within a stack.
    let base = |name: &str, stack: &str| {
        let label = format!("--label com.docker.stack.namespace={stack}");
        let mount = format!("src={stack}_v,dst=/v,volume-label=swarm.sharing=all");
        let flags = format!("--userns private {label} --mount {mount}");
        host_uid(&start(cluster, name, &format!("{flags} busybox sleep 1000")))
    };
    let (a, b, other) = (base("shop_a", "shop"), base("shop_b", "shop"), base("blog_a", "blog"));
    assert!(a == b && a != other && a != host_uid(&client), "{a} {b} {other}");
}

fn propagated_mounts_fall_back(cluster: &Cluster) {
    let on_host = |line: &str| cluster.run_on_host("m1", line).ok();
    on_host("mkdir /run/media && mount --bind /run/media /run/media");
    on_host("mount --make-shared /run/media && mkdir /run/media/late /run/media/inner");
    let bind = "--mount type=bind,src=/run/media,dst=/media,bind-propagation";
    start(cluster, "reader", &format!("{bind}=rslave --user 1000 busybox sleep 1000"));
    on_host("mount -t tmpfs -o uid=1000,mode=700 t /run/media/late");
    on_host("echo late > /run/media/late/f && chown 1000 /run/media/late/f");
    assert_eq!(cluster.shell("m1", "swarmctl exec reader cat /media/late/f").ok(), "late");

    let mount = "mount -t tmpfs t /media/inner && echo inner > /media/inner/f && exec sleep 1000";
    start(cluster, "fuse", &format!("{bind}=rshared --cap-add SYS_ADMIN busybox sh -c '{mount}'"));
    eventually("the mount reaches the other service", || {
        let result = cluster.shell("m1", "swarmctl exec reader cat /media/inner/f");
        if result.stdout.trim() == "inner" { Ok(()) } else { Err(result.stderr) }
    });
    on_host("umount /run/media/inner /run/media/late");

    let reason = "bind propagation rslave at /media requires the host user namespace";
    for line in ["service ps reader", "inspect $(swarmctl service ps -q reader)", "doctor"] {
        let output = cluster.shell("m1", &format!("swarmctl {line} 2>&1")).stdout;
        assert!(output.contains(reason), "{line}: {output}");
    }
    let create = format!("swarmctl service create --userns private {bind}=rslave busybox");
    let error = cluster.shell("m1", &create).failure();
    assert!(error.contains(reason), "{error}");
}

fn host_socket_falls_back_only_for_root(cluster: &Cluster) {
    let dir = tempfile::tempdir().unwrap();
    let pid = cluster.find_pid("m1", "swarmd").unwrap().unsigned_abs();
    let host = Container { node: "m1".into(), task: String::new(), pid };
    let _listener = host.in_netns(|| UnixListener::bind(dir.path().join("bus")).unwrap());
    // The kernel still lists this socket, like one in another mount namespace.
    let empty = tempfile::tempdir().unwrap();
    let _unlinked = host.in_netns(|| UnixListener::bind(empty.path().join("bus")).unwrap());
    std::fs::remove_file(empty.path().join("bus")).unwrap();
    let bind = format!("--mount type=bind,src={},dst=/bus", empty.path().display());
    assert_ne!(host_uid(&start(cluster, "no-socket", &format!("{bind} busybox sleep 1000"))), 0);

    let bind = format!("--mount type=bind,src={},dst=/bus", dir.path().display());
    start(cluster, "as-root", &format!("{bind} busybox sleep 1000"));
    assert!(mode(cluster, "as-root").starts_with("host connecting to the host socket"));
    let user = start(cluster, "as-user", &format!("{bind} --user 1000 busybox sleep 2000"));
    assert_eq!((mode(cluster, "as-user").as_str(), host_uid(&user)), ("private", 1000));
}

fn stdout_can_be_reopened_after_dropping_root(cluster: &Cluster) {
    let script = "echo app:x:1000:1000::/:/bin/sh >> /etc/passwd; \
                  su app -c \"echo out > /dev/stdout && echo reopened > /dev/stderr\"; sleep 1000";
    for (name, flags) in [("pipe", ""), ("terminal", "--tty"), ("host", "--userns host")] {
        start(cluster, name, &format!("{flags} busybox sh -c '{script}'"));
        eventually(&format!("{name} writes to its streams"), || {
            let logs = cluster.shell("m1", &format!("swarmctl service logs --raw {name} 2>&1"));
            if logs.stdout.contains("reopened") { Ok(()) } else { Err(logs.stdout) }
        });
    }
    let reopen =
        |script: &str| format!("echo data | swarmctl exec -i pipe sh -c 'su app -c \"{script}\"'");
    assert_eq!(cluster.shell("m1", &reopen("head -n 1 /dev/stdin")).ok(), "data");
    let error = cluster.shell("m1", &reopen("echo id > /dev/stdin")).failure();
    assert!(error.contains("Permission denied"), "{error}");
}
