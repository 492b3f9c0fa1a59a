//! Task containers: they outlive the daemon, enforce their limits, stop as requested and report how
//! they exited.

use std::collections::BTreeMap;
use std::path::Path;

use support::{Cluster, eventually};

/// Returns a temporary directory and a mount spec that binds it at `/flag`. Tests signal a task by
/// creating files in it.
fn flag_dir() -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let mount = format!("type=bind,source={},target=/flag", dir.path().display());
    (dir, mount)
}

fn set_flag(dir: &Path, name: &str) {
    std::fs::write(dir.join(name), "").expect("failed to create flag file");
}

/// Returns a service's logs without task name prefixes.
fn raw_log(cluster: &Cluster, service: &str) -> String {
    cluster.ctl("m1", &["service", "logs", "--raw", service]).stdout
}

#[test]
#[ignore = "needs root"]
fn containers_outlive_daemon_and_are_reconciled_on_restart() {
    let cluster = Cluster::with_busybox(1, 0);
    let (dir, mount) = flag_dir();
    let count_script = "i=0; while :; do i=$((i+1)); echo $i; usleep 20000; done";
    cluster.create_service("m1", &["--name", "steady", "busybox", "sh", "-c", count_script]);
    let wait_script = "while [ ! -e /flag/go ]; do usleep 20000; done; echo bye; exit 3";
    let flags = ["--name", "brief", "--restart-condition", "none", "--mount", &mount];
    cluster.create_service("m1", &[&flags[..], &["busybox", "sh", "-c", wait_script]].concat());
    cluster.wait_running("m1", "steady", 1);
    cluster.wait_running("m1", "brief", 1);
    let before = cluster.container_pids();
    assert_eq!(before.len(), 2);

    cluster.lab().kill("m1").expect("failed to kill daemon");
    set_flag(dir.path(), "go");
    eventually("the short-lived container exits", || {
        let remaining = cluster.container_pids();
        if remaining.len() == 1 { Ok(()) } else { Err(format!("{remaining:?}")) }
    });
    cluster.lab().start("m1").expect("failed to start daemon");
    let task = cluster.wait_task_state("m1", "brief", "Failed");
    assert_eq!(task.error, "task: non-zero exit (3)");
    assert_eq!(raw_log(&cluster, "brief"), "bye\n");

    cluster.wait_running("m1", "steady", 1);
    assert_eq!(cluster.tasks("m1", "steady").len(), 1, "the task should not have restarted");
    assert!(cluster.container_pids().is_subset(&before) && cluster.container_pids().len() == 1);
    let line_count = raw_log(&cluster, "steady").lines().count();
    let log = eventually("the log keeps growing", || {
        let log = raw_log(&cluster, "steady");
        if log.lines().count() > line_count { Ok(log) } else { Err(log) }
    });
    let numbers: Vec<usize> =
        log.lines().map(|line| line.parse().expect("line should be a number")).collect();
    assert_eq!(
        numbers,
        (1..=numbers.len()).collect::<Vec<_>>(),
        "no line should be lost or duplicated"
    );
}

#[test]
#[ignore = "needs root"]
fn task_reports_exit_and_start_failures() {
    let cluster = Cluster::with_busybox(1, 0);
    let cases: [(&str, &[&str], &[&str], &str); 8] = [
        ("code", &[], &["sh", "-c", "exit 7"], "task: non-zero exit (7)"),
        (
            "memory",
            &["--limit-memory", "16M"],
            &["sh", "-c", "x=$(tr '\\0' a </dev/zero | head -c 99000000); echo $x | wc -c"],
            "task: non-zero exit (137): out of memory",
        ),
        ("signal", &["--init"], &["sh", "-c", "kill -9 $$"], "task: non-zero exit (137)"),
        ("program", &[], &["/nonexistent"], "no such file or directory: \"/nonexistent\""),
        (
            "source",
            &["--mount", "type=bind,source=/no/such,target=/x"],
            &["true"],
            "bind source path does not exist: /no/such",
        ),
        ("user", &["--user", "nobodyhere"], &["true"], "unable to find user nobodyhere"),
        (
            "pids",
            &["--limit-pids", "4"],
            &["sh", "-c", "true & true & true & true & true & true & true & wait && exit 2"],
            "task: non-zero exit (2)",
        ),
        (
            "tmpfs",
            &["--mount", "type=tmpfs,target=/t,tmpfs-size=64k"],
            &["sh", "-c", "head -c 200000 /dev/zero >/t/x || exit 5"],
            "task: non-zero exit (5)",
        ),
    ];
    for (name, flags, command, _) in &cases {
        let common_flags = ["--name", name, "--restart-condition", "none"];
        cluster.create_service("m1", &[&common_flags, *flags, &["busybox"], *command].concat());
    }
    for (name, _, _, reason) in &cases {
        let task = cluster.wait_task_error("m1", name, reason);
        assert!(["Failed", "Rejected"].contains(&task.current_state.as_str()), "{task:?}");
    }
    let log = raw_log(&cluster, "pids") + &cluster.ctl("m1", &["service", "logs", "pids"]).stderr;
    assert!(log.contains("can't fork"), "{log}");
    cluster.create_service(
        "m1",
        &["--name", "good", "--restart-condition", "none", "busybox", "true"],
    );
    assert_eq!(cluster.wait_task_state("m1", "good", "Complete").error, "");
}

/// Reads a control file from a process's cgroup. `v1_file` and `v2_file` are the file names in
/// cgroup v1 and v2.
pub fn cgroup_value(pid: u32, controller: &str, v1_file: &str, v2_file: &str) -> String {
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"))
        .expect("failed to read cgroup membership");
    let root = Path::new("/sys/fs/cgroup");
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(names), Some(path)) = (fields.next(), fields.next()) else { continue };
        let path = path.trim_start_matches('/');
        let file = match names {
            "" => root.join(path).join(v2_file),
            names if names.split(',').any(|n| n == controller) => {
                root.join(controller).join(path).join(v1_file)
            }
            _ => continue,
        };
        if let Ok(text) = std::fs::read_to_string(file) {
            return text.trim().to_owned();
        }
    }
    panic!("no {controller} cgroup of {pid}: {groups}")
}

#[test]
#[ignore = "needs root"]
fn limits_are_applied_to_cgroups() {
    let cluster = Cluster::with_busybox(1, 0);
    let limits = ["--limit-cpu", "0.5", "--limit-memory", "32M", "--limit-pids", "20"];
    cluster.create_service(
        "m1",
        &[&limits[..], &["--name", "s", "busybox", "sleep", "1000"]].concat(),
    );
    cluster.wait_running("m1", "s", 1);
    let pid = *cluster.container_pids().first().expect("a container should be running");
    let cpu = cgroup_value(pid, "cpu", "cpu.cfs_quota_us", "cpu.max");
    assert!(cpu == "50000" || cpu == "50000 100000", "{cpu}");
    assert_eq!(cgroup_value(pid, "memory", "memory.limit_in_bytes", "memory.max"), "33554432");
    assert_eq!(cgroup_value(pid, "pids", "pids.max", "pids.max"), "20");
}

#[test]
#[ignore = "needs root"]
fn stop_sends_signal_then_kills_after_grace_period() {
    let cluster = Cluster::with_busybox(1, 0);
    let (dir, mount) = flag_dir();
    let graceful = "trap 'echo asked >/flag/polite; exit 0' USR1; while :; do usleep 20000; done";
    let ignores_term = "trap '' TERM; while :; do usleep 20000; done";
    let create = ["service", "create", "-d", "-q", "--mount", &mount, "--name"];
    let services: [&[&str]; 2] = [
        &["polite", "--stop-signal", "USR1", "busybox", "sh", "-c", graceful],
        &["deaf", "--stop-grace-period", "700ms", "busybox", "sh", "-c", ignores_term],
    ];
    for flags in services {
        cluster.ctl("m1", &[&create, flags].concat()).ok();
    }
    cluster.wait_running("m1", "polite", 1);
    cluster.wait_running("m1", "deaf", 1);
    cluster.ctl("m1", &["service", "rm", "polite", "deaf"]).ok();
    eventually("both containers are removed", || {
        let remaining = cluster.container_pids();
        if remaining.is_empty() { Ok(()) } else { Err(format!("{remaining:?}")) }
    });
    let marker = std::fs::read_to_string(dir.path().join("polite"))
        .expect("the signal handler should have run");
    assert_eq!(marker, "asked\n");
}

#[test]
#[ignore = "needs root"]
fn exited_tasks_follow_restart_policy() {
    let cluster = Cluster::with_busybox(1, 0);
    let cases = [
        ("none", "none", "exit 1", 1),
        ("content", "on-failure", "exit 0", 1),
        ("failing", "on-failure", "exit 1", 3),
        ("any", "any", "exit 0", 3),
    ];
    for (name, condition, script, _) in cases {
        let policy = ["--restart-condition", condition, "--restart-delay", "50ms"];
        let attempts = ["--restart-max-attempts", "2", "--name", name];
        let command = ["busybox", "sh", "-c", script];
        cluster.create_service("m1", &[&policy[..], &attempts[..], &command[..]].concat());
    }
    for (name, _, _, runs) in cases {
        eventually(&format!("{name} ran {runs} times"), || {
            let tasks = cluster.tasks("m1", name);
            let exited =
                tasks.iter().filter(|t| ["Failed", "Complete"].contains(&&*t.current_state));
            if exited.count() >= runs { Ok(()) } else { Err(format!("{tasks:#?}")) }
        });
    }
    // No service has more tasks than its restart policy allows.
    for (name, _, _, runs) in cases {
        assert_eq!(cluster.tasks("m1", name).len(), runs, "{name}");
    }
}

#[test]
#[ignore = "needs root"]
fn container_matches_spec() {
    let cluster = Cluster::with_busybox(1, 0);
    let (dir, bind) = flag_dir();
    std::fs::write(dir.path().join("given"), "from the host\n").expect("failed to write file");
    let script = "echo user=$(id -u):$(id -g) groups=$(id -G); echo env=$A,$NODE; echo dir=$PWD; \
         echo host=$(hostname); touch /x 2>/dev/null && echo root=writable; \
         touch /flag/x 2>/dev/null && echo bind=writable; cat /flag/given; \
         touch /t/x /v/x && echo mounts=writable; \
         grep -q ' /t tmpfs ' /proc/mounts && echo tmpfs; echo end; exec sleep 1000";
    let flags = [
        "--name",
        "s",
        "--user",
        "1000:1001",
        "--env",
        "A=b c",
        "--env",
        "NODE={{.Node.Hostname}}",
        "--workdir",
        "/usr/bin",
        "--hostname",
        "{{.Service.Name}}-{{.Task.Slot}}",
        "--read-only",
        "--mount",
        &format!("{bind},readonly"),
        "--mount",
        "type=tmpfs,target=/t,tmpfs-mode=1777",
        "--mount",
        "type=volume,source=data,target=/v",
    ];
    cluster.create_service("m1", &[&flags[..], &["busybox", "sh", "-c", script]].concat());
    let log = cluster.wait_logged("m1", "s", "end");
    let lines: Vec<&str> =
        log.lines().filter_map(|line| line.split_once("| ")).map(|(_, text)| text).collect();
    assert!(lines.len() > 5, "{log}");
    let values: BTreeMap<&str, &str> = lines.iter().filter_map(|l| l.split_once('=')).collect();
    assert_eq!(values["user"], "1000:1001 groups=1001", "{log}");
    assert_eq!(values["env"], "b c,m1", "{log}");
    assert_eq!((values["dir"], values["host"]), ("/usr/bin", "s-1"), "{log}");
    assert!(!values.contains_key("root") && !values.contains_key("bind"), "{log}");
    assert!(lines.contains(&"from the host") && lines.contains(&"tmpfs"), "{log}");
    let volumes = cluster.ctl("m1", &["volume", "ls", "--format", "{{.Name}}"]).ok();
    assert_eq!(volumes, "data");
}

#[test]
#[ignore = "needs root"]
fn health_check_gates_running_and_fails_unhealthy_task() {
    let cluster = Cluster::with_busybox(1, 0);
    let (dir, mount) = flag_dir();
    let health = [
        "--health-cmd",
        "test -e /flag/ok",
        "--health-interval",
        "50ms",
        "--health-retries",
        "2",
        "--health-start-period",
        "60s",
        "--health-start-interval",
        "50ms",
    ];
    let policy = ["--name", "s", "--mount", &mount, "--restart-condition", "none"];
    let command = ["busybox", "sleep", "1000"];
    cluster.create_service("m1", &[&health[..], &policy[..], &command[..]].concat());
    cluster.wait_task_state("m1", "s", "Starting");
    eventually("the container exists", || match cluster.container_pids().len() {
        1 => Ok(()),
        n => Err(format!("{n} containers")),
    });
    assert_eq!(
        cluster.tasks("m1", "s")[0].current_state,
        "Starting",
        "the task should not be healthy yet"
    );
    set_flag(dir.path(), "ok");
    cluster.wait_running("m1", "s", 1);
    std::fs::remove_file(dir.path().join("ok")).expect("failed to remove flag file");
    let task = cluster.wait_task_error("m1", "s", "unhealthy");
    assert_eq!(task.current_state, "Failed");
}

#[test]
#[ignore = "needs root"]
fn security_options_are_applied_or_rejected() {
    let cluster = Cluster::with_busybox(1, 0);
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let profile = dir.path().join("no-mkdir.json");
    let text = r#"{"defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1}]}"#;
    std::fs::write(&profile, text).expect("failed to write profile");
    let seccomp = format!("seccomp={}", profile.display());
    let script = "grep -E 'NoNewPrivs|Seccomp:' /proc/self/status; mkdir /x || echo refused; \
                  echo end; exec sleep 1000";
    let options = ["--security-opt", "no-new-privileges", "--security-opt", &seccomp];
    let command = ["busybox", "sh", "-c", script];
    cluster.create_service("m1", &[&["--name", "s"], &options[..], &command[..]].concat());
    let log = cluster.wait_logged("m1", "s", "end");
    for expected in ["NoNewPrivs:\t1", "Seccomp:\t2", "refused"] {
        assert!(log.contains(expected), "{expected}: {log}");
    }
    let inspected = cluster.ctl("m1", &["service", "inspect", "s"]).ok();
    assert!(inspected.contains("\"NoNewPrivileges\": true"), "{inspected}");

    let options = ["--security-opt", "apparmor=web", "--restart-condition", "none"];
    cluster.create_service("m1", &[&["--name", "a"], &options[..], &command[..]].concat());
    let enabled = std::fs::read_to_string("/sys/module/apparmor/parameters/enabled");
    let expected = if enabled.is_ok_and(|text| text.starts_with('Y')) {
        "AppArmor profile"
    } else {
        "AppArmor is not enabled on this node"
    };
    cluster.wait_task_error("m1", "a", expected);
}
