//! Invalid user input must produce a one-line actionable error and a nonzero exit code, and must
//! not change any state.

use support::{Cluster, eventually};

/// Runs the command and asserts that it fails with a single error line containing every string in
/// `expected`.
fn assert_rejected(cluster: &Cluster, node: &str, args: &[&str], expected: &[&str]) {
    let outcome = cluster.ctl(node, args);
    assert_eq!(outcome.stdout, "", "{args:?}");
    let line = outcome.failure();
    for text in expected {
        assert!(line.contains(text), "{args:?}: expected {text:?} in: {line}");
    }
}

#[test]
#[ignore = "needs root"]
fn failed_join_reports_reason_and_leaves_host_unchanged() {
    let cluster = Cluster::unjoined(2);
    cluster.ctl("m1", &["init"]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "worker"]).ok();
    let address = cluster.address("m1");
    let unreachable = address.trim_end_matches("11").to_owned() + "99";
    let secret = token.rsplit('-').next().expect("token should contain a dash");
    let wrong_secret = token.replace(secret, &"0".repeat(25));
    let wrong_root = format!("SWMTKN-1-{}-{secret}", "0".repeat(50));
    let closed_port = format!("{address}:9");
    let cases: [(&str, &str, &[&str]); 7] = [
        ("nonsense", &address, &["invalid join token"]),
        (&token[..60], &address, &["invalid join token"]),
        (&wrong_secret, &address, &["a valid join token is necessary", "join-token worker"]),
        (&wrong_root, &address, &["does not match the join token", "check the address"]),
        (
            &token,
            &unreachable,
            &["failed to connect", &unreachable, "address of a running manager"],
        ),
        (&token, &closed_port, &["failed to connect", &closed_port, "refused"]),
        (&token, "no port:x", &["no port:x", "address of a running manager"]),
    ];
    for (token, address, expected) in cases {
        assert_rejected(&cluster, "m2", &["join", "--token", token, address], expected);
        assert!(cluster.ctl("m2", &["info"]).ok().contains("Swarm: inactive"), "{token} {address}");
    }
    cluster.ctl("m1", &["cluster", "join-token", "--rotate", "-q", "worker"]).ok();
    let join_with_old_token = ["join", "--token", &token, &address];
    assert_rejected(&cluster, "m2", &join_with_old_token, &["a valid join token is necessary"]);
    assert_eq!(cluster.ctl("m1", &["node", "ls", "-q"]).ok().lines().count(), 1);
    assert_rejected(&cluster, "m2", &["node", "ls"], &["not part of a cluster", "swarmctl init"]);
    assert_rejected(&cluster, "m2", &["cluster", "leave"], &["not part of a swarm"]);
    assert_rejected(
        &cluster,
        "m1",
        &["init"],
        &["already part of a swarm", "swarmctl cluster leave"],
    );
    // The host can still join.
    let new_token = cluster.ctl("m1", &["cluster", "join-token", "-q", "worker"]).ok();
    cluster.ctl("m2", &["join", "--token", &new_token, &address]).ok();
    assert_rejected(
        &cluster,
        "m2",
        &["service", "ls"],
        &["this node is a worker", "node promote m2"],
    );
    let create = ["service", "create", "busybox"];
    assert_rejected(&cluster, "m2", &create, &["this node is a worker", "node promote m2"]);
    assert_rejected(&cluster, "m2", &join_with_old_token, &["already part of a swarm"]);
}

#[test]
#[ignore = "needs root"]
fn invalid_service_is_rejected_with_reason() {
    let cluster = Cluster::with_busybox(1, 0);
    let first = ["--name", "first", "--replicas", "0", "-p", "8080:80", "busybox", "true"];
    cluster.create_service("m1", &first);
    let cases: &[(&[&str], &[&str])] = &[
        (&["--name", "first", "busybox"], &["service first already exists"]),
        (&["--name", "a b", "busybox"], &["a b", "name"]),
        (&["--network", "nosuch", "busybox"], &["network nosuch not found"]),
        (&["--secret", "nosuch", "busybox"], &["secret", "nosuch", "not found"]),
        (&["--config", "nosuch", "busybox"], &["config", "nosuch", "not found"]),
        (&["--name", "second", "-p", "8080:80", "busybox"], &["8080", "first", "already in use"]),
        (&["-p", "70000:80", "busybox"], &["70000"]),
        (&["-p", "80:x", "busybox"], &["invalid port \"x\""]),
        (&["--constraint", "node.role=manager", "busybox"], &["node.role=manager", "=="]),
        (&["--constraint", "node.role==", "busybox"], &["node.role=="]),
        (&["Busy Box"], &["Busy Box", "reference"]),
        (&["busybox@sha256:12"], &["busybox@sha256:12"]),
        (&["--mount", "type=what,target=/x", "busybox"], &["what", "volume"]),
        (&["--mount", "type=bind,source=/x", "busybox"], &["target"]),
        (&["--mount", "type=bind,target=/x", "busybox"], &["source"]),
        (&["--mount", "type=tmpfs,target=x", "busybox"], &["x", "absolute"]),
        (&["--mount", "target=/x", "--mount", "type=tmpfs,target=/x", "busybox"], &["/x"]),
        (&["--limit-memory", "1k", "busybox"], &["1024", "Must be at least 4MiB"]),
        (&["--limit-memory", "lots", "busybox"], &["lots"]),
        (&["--limit-cpu", "-1", "busybox"], &["-1"]),
        (&["--env", "=x", "busybox"], &["=x"]),
        (&["--mode", "global", "--replicas", "2", "busybox"], &["replicas", "replicated"]),
        (&["--schedule", "* * * * *", "busybox"], &["schedule requires mode replicated-job"]),
        (&["--mode", "global-job", "--schedule", "daily", "busybox"], &["\"daily\"", "*/5"]),
        (
            &["--mode", "global-job", "--schedule", "@daily", "--timezone", "Mars", "busybox"],
            &["unknown time zone \"Mars\""],
        ),
        (
            &["--mode", "replicated-job", "--update-delay", "1s", "busybox"],
            &["not supported for jobs"],
        ),
        (&["--autoscale", "min=5,max=2,cpu=50%", "busybox"], &["min=5,max=2", "min <= max"]),
        (&["--stop-signal", "NOPE", "busybox"], &["NOPE"]),
        (&["--restart-delay", "soon", "busybox"], &["soon"]),
    ];
    for (args, expected) in cases {
        assert_rejected(&cluster, "m1", &[&["service", "create", "-d"], *args].concat(), expected);
    }
    let commands: &[(&[&str], &[&str])] = &[
        (&["service", "rm", "nosuch"], &["service nosuch not found"]),
        (&["service", "scale", "nosuch=2"], &["service nosuch not found"]),
        (&["service", "scale", "first=many"], &["many"]),
        (&["service", "rollback", "first"], &["does not have a previous spec"]),
        (&["service", "rollback", "--to", "7", "first"], &["has no revision 7"]),
        (&["service", "logs", "nosuch"], &["nosuch"]),
        (&["service", "ps", "nosuch"], &["nosuch"]),
        (
            &["service", "update", "-d", "--no-resolve-image", "--image", "Busy Box", "first"],
            &["Busy Box", "reference"],
        ),
        (&["node", "update", "--availability", "drain", "nosuch"], &["node nosuch not found"]),
        (&["network", "rm", "nosuch"], &["network nosuch not found"]),
        (&["secret", "create", "a b", "/etc/hostname"], &["a b"]),
        (&["secret", "create", "s", "/no/such/file"], &["/no/such/file"]),
        (&["image", "load", "-i", "/no/such/file"], &["/no/such/file"]),
    ];
    for (args, expected) in commands {
        assert_rejected(&cluster, "m1", args, expected);
    }
    assert_eq!(cluster.ctl("m1", &["service", "ls", "--format", "{{.Name}}"]).ok(), "first");
    assert_eq!(cluster.tasks("m1", "first"), []);
    assert_eq!(cluster.ctl("m1", &["secret", "ls", "-q"]).ok(), "");
}

#[test]
#[ignore = "needs root"]
fn commands_fail_clearly_without_daemon_or_quorum() {
    let cluster = Cluster::new(3, 0);
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    let followers: Vec<&str> = ["m1", "m2", "m3"].into_iter().filter(|m| *m != leader).collect();
    cluster.lab().kill(followers[0]).expect("failed to kill daemon");
    assert_rejected(
        &cluster,
        followers[0],
        &["node", "ls"],
        &["swarmd is not running", "start it"],
    );
    cluster.lab().kill(&leader).expect("failed to kill daemon");
    let create = ["config", "create", "c", "/etc/hostname"];
    let expected = ["the cluster has no leader", "a majority of managers must be running"];
    assert_rejected(&cluster, followers[1], &create, &expected);
    assert_rejected(&cluster, followers[1], &["service", "ls"], &expected);
    // Commands that do not need a quorum still work.
    assert!(cluster.ctl(followers[1], &["info"]).ok().contains("Is Manager: true"));
    cluster.ctl(followers[1], &["image", "ls"]).ok();

    cluster.lab().start(&leader).expect("failed to start daemon");
    let output = eventually("two of three managers restore the quorum", || {
        let output = cluster.ctl(followers[1], &["config", "ls", "--format", "{{.Name}}"]);
        if output.code == Some(0) { Ok(output.stdout) } else { Err(output.stderr) }
    });
    assert_eq!(output, "", "a rejected write must not be applied later");
}

#[test]
#[ignore = "needs root"]
fn failed_container_start_reports_reason_and_releases_name() {
    let cluster = Cluster::with_busybox(1, 0);
    let cases: [(&[&str], &[&str]); 5] = [
        (&["--network", "nosuch", "busybox"], &["network nosuch not found"]),
        (&["--pid", "container:nosuch", "busybox"], &["No such container: nosuch"]),
        (&["--memory", "1k", "busybox"], &["Minimum memory limit allowed is 6MB"]),
        (&["busybox", "nosuch"], &["executable file not found", "nosuch"]),
        (&["--nosuch", "busybox"], &["unknown flag: --nosuch"]),
    ];
    for (args, expected) in cases {
        assert_rejected(&cluster, "m1", &[&["run", "--name", "one"], args].concat(), expected);
        assert_eq!(cluster.ctl("m1", &["ps", "-aq"]).ok(), "", "{args:?}");
    }
    assert_rejected(&cluster, "m1", &["run", "-it", "busybox"], &["input device is not a TTY"]);
    let command = ["--name", "bad", "--detach", "busybox", "/nosuch"];
    cluster.ctl("m1", &[&["service", "create"], &command[..]].concat()).ok();
    // The error column is narrow, so the message must not start with the task name, which is shown
    // in another column.
    eventually("the task table shows the error", || {
        let output = cluster.ctl("m1", &["service", "ps", "bad"]).ok();
        if output.contains("\"no such file or directory") { Ok(()) } else { Err(output) }
    });
}
