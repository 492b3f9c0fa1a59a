//! Commands next to a service: health checks, `service run` and `debug`.

use support::{Cluster, eventually};

#[test]
#[ignore = "needs root"]
fn commands_run_next_to_a_service_without_disturbing_it() {
    let cluster = Cluster::with_busybox(1, 1);
    let sh = |line: &str| cluster.shell("m1", line);
    sh("printf hunter2 | swarmctl secret create key -").ok();
    cluster.create_idle(
        "app",
        "--constraint node.role==worker --secret key --mount type=volume,src=data,dst=/data \
         --health-interval 200ms --health-timeout 2s --health-retries 1000 \
         --health-cmd 'if rm /hang; then setsid sleep 777 & sleep 777; fi; touch /checked'",
    );
    cluster.wait_running("m1", "app", 1);

    // The main process never reaps, so any process that reached it would remain as its child.
    sh("swarmctl exec app.1 touch /hang").ok();
    for check in ["! test -e /hang", "! pgrep -f \"sleep 77[7]\""] {
        eventually(check, || {
            let outcome = sh(&format!("swarmctl exec app.1 sh -c '{check}'"));
            if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stdout) }
        });
    }
    let parents = sh("swarmctl exec app.1 ps -o ppid,stat").ok();
    assert!(!parents.lines().any(|line| line.trim().starts_with("1 Z")), "{parents}");

    let reaper = sh("swarmctl exec app.1 sh -c 'cat /proc/$PPID/cmdline'").ok();
    assert_eq!(reaper.trim_end_matches('\0'), "reaper", "host paths should be hidden");

    let script = "cat /run/secrets/key - | tee /data/out; exit 7";
    let outcome = sh(&format!("printf ! | swarmctl service run -i app sh -c '{script}'"));
    assert_eq!(
        (outcome.code, outcome.stdout.as_str()),
        (Some(7), "hunter2!"),
        "{}",
        outcome.stderr
    );

    assert_eq!(sh("swarmctl debug app.1 cat /proc/1/root/data/out </dev/null").ok(), "hunter2!");
    let user_map = "cat /proc/self/uid_map </dev/null";
    let of_task = sh(&format!("swarmctl exec app.1 {user_map}")).ok();
    assert_eq!(sh(&format!("swarmctl debug app.1 {user_map}")).ok(), of_task);
    sh("swarmctl debug --copy app.1 ls /target/bin/sh /run/secrets/key </dev/null").ok();
    assert_eq!(sh("swarmctl service ls --format '{{.Name}}'").ok(), "app");

    let before = sh("swarmctl exec app.1 hostname").ok();
    sh("swarmctl service restart --quiet app").ok();
    assert_ne!(sh("swarmctl exec app.1 hostname").ok(), before);
}
