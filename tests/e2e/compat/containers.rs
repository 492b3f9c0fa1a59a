//! Compatibility with well-known Docker container behavior: error messages, generated names, exit
//! codes and events.

use support::eventually;

use super::start_host;

#[test]
#[ignore = "needs root, docker"]
fn invalid_operations_fail_with_docker_error_messages() {
    let (_cluster, docker) = start_host();
    docker("run -d --name runs --log-driver none busybox sleep 1000").ok();
    docker("create --name rests busybox true").ok();
    for (line, reason) in [
        ("create --cpus 999 busybox true", "range of CPUs is from 0.01 to "),
        ("create --cpuset-cpus 999 busybox true", "Requested CPUs are not available"),
        ("create --oom-score-adj 2000 busybox true", "range for oom score adj is [-1000, 1000]"),
        ("create --sysctl net.ipv4.nothing=1 busybox true", "net.ipv4.nothing does not exist"),
        ("create --ip 10.1.1.1 busybox true", "no configured subnet or ip range contain"),
        ("network create --subnet 10.9.0.0/24 --gateway 10.9.0.255 x", "invalid gateway"),
        ("pause rests", "is not running"),
        ("unpause runs", "is not paused"),
        ("logs runs", "configured logging driver does not support reading"),
    ] {
        let outcome = docker(line);
        assert!(outcome.code != Some(0) && outcome.stderr.contains(reason), "{outcome:#?}");
    }
    docker("pause runs").ok();
    assert!(docker("pause runs").stderr.contains("is already paused"));
    let counts = "info -f {{.ContainersRunning}}/{{.ContainersPaused}}";
    assert_eq!(docker(counts).ok(), "0/1");
    docker("create --name unlimited --ulimit core=-1 busybox true").ok();
    assert_eq!(docker("inspect -f {{.HostConfig.Ulimits}} unlimited").ok(), "[core=-1:-1]");
    docker("rm unlimited").ok();
    docker("unpause runs").ok();
    for (command, code) in [("nothere", 127), ("/etc/passwd", 126), ("sh -c 'exit 3'", 3)] {
        assert_eq!(docker(&format!("exec runs {command}")).code, Some(code), "{command}");
    }
    assert_eq!(
        docker("ps -aq").ok().lines().count(),
        2,
        "failed creations should not leave containers"
    );
}

#[test]
#[ignore = "needs root, docker"]
fn containers_have_generated_names_defaults_and_health_logs() {
    let (_cluster, docker) = start_host();
    let failing_check =
        "--health-cmd 'echo unwell; exit 3' --health-interval 100ms --health-retries 2";
    let id = docker(&format!("run -d {failing_check} busybox sleep 1000")).ok();
    let name = docker(&format!("inspect -f '{{{{.Name}}}}' {id}")).ok();
    let parts: Vec<&str> = name.trim_start_matches('/').split('_').collect();
    let is_valid = |part: &&str| part.len() > 2 && part.bytes().all(|b| b.is_ascii_lowercase());
    assert!(parts.len() == 2 && parts.iter().all(is_valid), "{name}");
    let defaults = "{{.HostConfig.ShmSize}} {{len .HostConfig.MaskedPaths | lt 5}}";
    assert_eq!(docker(&format!("inspect -f '{defaults}' {id}")).ok(), "67108864 true");
    let health = "{{.Status}} {{len .Log}} {{(index .Log 0).ExitCode}} {{(index .Log 0).Output}}";
    let health = format!("inspect -f '{{{{with .State.Health}}}}{health}{{{{end}}}}' {id}");
    eventually("the health log has five entries", || match docker(&health) {
        outcome if outcome.stdout.starts_with("unhealthy 5 3 unwell") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let streak = docker(&format!("inspect -f '{{{{.State.Health.FailingStreak}}}}' {id}")).ok();
    assert!(streak.parse::<u32>().expect("failing streak should be a number") >= 5, "{streak}");
    let run = "run --rm -h web --domainname example.org busybox hostname -f";
    assert_eq!(docker(run).ok(), "web.example.org");
}

#[test]
#[ignore = "needs root, docker"]
fn emits_container_network_volume_and_image_events() {
    let (_cluster, docker) = start_host();
    docker("run --rm -v data:/data --name one busybox true").ok();
    docker("run -d --name two busybox sleep 1000").ok();
    assert_eq!(docker("exec two sh -c 'exit 3'").code, Some(3));
    docker("network create net").ok();
    docker("network connect net two").ok();
    docker("network disconnect net two").ok();
    docker("rm -f two").ok();
    docker("network rm net").ok();
    docker("volume rm data").ok();
    docker("tag busybox other:1").ok();
    docker("rmi other:1").ok();
    let format = "{{.Type}} {{.Action}} {{.Actor.Attributes.name}} {{.Actor.Attributes.exitCode}}";
    let events = || docker(&format!("events --since 1 --until 0s --format '{format}'")).ok();
    let expected = [
        "volume create <no value> <no value>",
        "container create one <no value>",
        "container attach one <no value>",
        "network connect bridge <no value>",
        "volume mount <no value> <no value>",
        "container start one <no value>",
        "container die one 0",
        "network disconnect bridge <no value>",
        "volume unmount <no value> <no value>",
        "container destroy one <no value>",
        "container exec_create: sh -c exit 3 two <no value>",
        "container exec_start: sh -c exit 3 two <no value>",
        "container exec_die two 3",
        "network create net <no value>",
        "network connect net <no value>",
        "network disconnect net <no value>",
        "container destroy two <no value>",
        "network destroy net <no value>",
        "volume destroy <no value> <no value>",
        "image tag other:1 <no value>",
        "image untag sha256:",
    ];
    eventually("all events are emitted", || {
        let events = events();
        let missing = expected.iter().find(|event| !events.lines().any(|l| l.starts_with(**event)));
        missing.map_or(Ok(()), |event| Err(format!("missing event {event} in:\n{events}")))
    });
    let events = events();
    let position = |line: &str| events.lines().position(|event| event.starts_with(line));
    let order =
        ["network connect bridge", "container start one", "container die one"].map(position);
    assert!(order.is_sorted(), "{events}");
}
