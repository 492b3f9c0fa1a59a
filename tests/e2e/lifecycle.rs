//! Lifecycle hooks, checks, restarts after an update of a dependency, image mounts and static addresses.

use std::time::Duration;

use support::{Cluster, Outcome, cases, eventually};
use tempfile::TempDir;

#[test]
#[ignore = "needs root"]
fn lifecycle_settings_take_effect() {
    cases!(
        Cluster::with_busybox(1, 1),
        [
            failed_hook_reports_its_output,
            hook_survives_daemon_restart,
            stack_moves_its_database,
            checks_steer_traffic_and_report_problems
        ]
    );
}

fn failed_hook_reports_its_output(cluster: &Cluster) {
    let once = "--restart-condition none --post-start";
    cluster.create_idle("failing", &format!("{once} 'echo no table >&2; exit 3'"));
    cluster.create_idle("hanging", &format!("{once} 'timeout=1s,command=echo stuck; sleep 99'"));
    cluster.create_idle("slow", "--stop-grace-period 1s --pre-stop 'sleep 99'");
    cluster.wait_running("m1", "slow", 1);
    cluster.shell("m1", "swarmctl service update -d --force --pre-stop '' slow").ok();

    for (service, reason, output) in
        [("failing", "exit code 3", "no table"), ("hanging", "timed out after 1s", "stuck")]
    {
        let error = format!("post_start hook 1 failed: {reason}");
        let task = cluster.wait_task_error("m1", service, &error);
        assert!(!task.error.contains(output), "{}", task.error);

        let log = cluster.shell("m1", &format!("swarmctl service logs {service} 2>&1")).ok();
        assert!(log.contains(&format!("post_start-1: {output}")), "{log}");
    }

    let stopped = cluster.wait_task_error("m1", "slow", "pre_stop hook 1 failed: timed out");
    assert_eq!(stopped.current_state, "Shutdown");
}

fn hook_survives_daemon_restart(cluster: &Cluster) {
    let first = "echo one >>/log; until [ -e /go ]; do sleep 0.05; done; echo two >>/log";
    let hooks = format!("--post-start '{first}' --post-start 'echo three >>/log'");
    cluster.create_idle("held", &format!("--constraint node.hostname==w1 {hooks}"));
    cluster.wait_task_state("m1", "held", "Starting");
    let container = cluster.wait_container("held", "w1");
    let wait_for_log = |expected: &str| {
        eventually("the hooks have written the log", || {
            let log = container.run("cat /log").stdout;
            if log.trim() == expected { Ok(()) } else { Err(log) }
        });
    };
    wait_for_log("one");
    cluster.lab().kill("w1").unwrap();
    container.run("touch /go").ok();
    wait_for_log("one\ntwo");
    cluster.lab().start("w1").unwrap();
    cluster.lab().wait_ready("w1", Duration::from_secs(60)).unwrap();
    cluster.wait_running("m1", "held", 1);
    assert_eq!(container.run("cat /log").ok(), "one\ntwo\nthree");
}

/// `app` is allocated first, and `db` has the lowest address of the subnet.
const STACK: &str = r#"
services:
  app:
    image: busybox
    command: httpd -f -p 80 -h /etc
    stop_signal: SIGKILL
    depends_on: {db: {condition: service_started, restart: true}}
    volumes: [{type: image, source: busybox, target: /tools, image: {subpath: bin}}]
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 10ms}
  db:
    image: busybox
    command: httpd -f -p 80 -h /tmp
    stop_signal: SIGKILL
    networks: {default: {ipv4_address: 172.28.0.2, ipv6_address: "fd00:28::2"}}
    post_start:
      - command: sh -c 'echo $$(id -u) $$PWD $$WHERE >index.html'
        user: "7"
        working_dir: /tmp
        environment: ["WHERE=${NODE}"]
    deploy:
      placement: {constraints: ["node.hostname==${NODE}"]}
      update_config: {monitor: 10ms}
networks:
  default:
    driver: bridge
    enable_ipv6: true
    ipam: {config: [{subnet: 172.28.0.0/24}, {subnet: "fd00:28::/64"}]}
"#;

fn stack_moves_its_database(cluster: &Cluster) {
    let dir = TempDir::new().unwrap();
    std::fs::write(dir.path().join("compose.yaml"), STACK).unwrap();
    for (node, app_tasks) in [("w1", 1), ("m1", 2), ("m1", 2)] {
        let line = format!("NODE={node} swarmctl stack deploy -c compose.yaml shop");
        Outcome::run(cluster.shell_command("m1", &line).current_dir(dir.path())).ok();
        assert_eq!(cluster.tasks("m1", "shop_app").len(), app_tasks);
        let app = cluster.wait_container("shop_app", "w1");
        for host in ["172.28.0.2", "[fd00:28::2]", "db"] {
            eventually(&format!("{host} responds"), || {
                let page = app.run(&format!("timeout 2 wget -qO- 'http://{host}/'")).stdout;
                if page.trim() == format!("7 /tmp {node}") { Ok(()) } else { Err(page) }
            });
        }
        assert!(app.resolve("db").unwrap().contains("172.28.0.2"));
        app.run("test -e /tools/sh && ! touch /tools/new").ok();
    }
    let spec = cluster.shell("m1", "swarmctl service inspect --pretty shop_app").ok();
    assert!(spec.contains("-> /tools (image)") && spec.matches("@sha256:").count() == 2, "{spec}");
    assert_eq!(cluster.shell("m1", "swarmctl stack history -q shop").ok().lines().count(), 2);
}

const CHECKED_STACK: &str = r#"
services:
  db:
    image: busybox
    hostname: "member-{{.Task.Slot}}"
    command: sh -c 'hostname >/tmp/index.html; exec httpd -f -p 80 -h /tmp'
    stop_signal: SIGKILL
    # The members must find each other while they start.
    healthcheck:
      test: timeout 2 wget -qO- http://member-1/ && timeout 2 wget -qO- http://member-2/
      interval: 1s
      start_period: 1m
    x-checks:
      lead: {command: test -e /tmp/lead, interval: 250ms, traffic: true}
      lag: {command: test ! -e /tmp/lag, interval: 250ms, problem: lags, remedy: catch up}
    deploy: {replicas: 2, update_config: {monitor: 10ms}}
"#;

fn checks_steer_traffic_and_report_problems(cluster: &Cluster) {
    let dir = TempDir::new().unwrap();
    std::fs::write(dir.path().join("compose.yaml"), CHECKED_STACK).unwrap();
    // No member leads yet, so the command would wait.
    let deploy = "swarmctl stack deploy -d -c compose.yaml pair";
    Outcome::run(cluster.shell_command("m1", deploy).current_dir(dir.path())).ok();
    cluster.wait_running("m1", "pair_db", 2);
    let members = cluster.service_containers("pair_db");
    let fetch = |host: &str| members[0].run(&format!("timeout 2 wget -qO- http://{host}/")).stdout;
    let wait_for_problem = |text: &str| {
        eventually(text, || {
            let report = cluster.ctl("m1", &["doctor", "pair_db"]).stdout;
            if report.contains(text) { Ok(()) } else { Err(report) }
        });
    };

    wait_for_problem("no task passes the check lead");
    assert_eq!(fetch("db"), "");
    assert_eq!(fetch("member-2").trim(), "member-2");

    for (member, name) in members.iter().zip(["member-1", "member-2"]) {
        member.run("touch /tmp/lead").ok();
        eventually(&format!("only {name} gets connections"), || {
            let pages: Vec<String> = (0..8).map(|_| fetch("db")).collect();
            if pages.iter().all(|page| page.trim() == name) { Ok(()) } else { Err(pages.concat()) }
        });
        member.run("rm /tmp/lead").ok();
    }

    members[1].run("touch /tmp/lag").ok();
    wait_for_problem("pair_db.2 lags");
    assert_eq!(cluster.service_containers("pair_db"), members);
}
