//! Container lifecycle tests: output, exit codes, signals, logs, exec and health checks.

use std::time::Duration;

use futures::StreamExt;
use swarm_engine::{
    ContainerSpec, EngineError, ExecSpec, HealthState, Healthcheck, LogLimits, LogOptions,
    LogStream, Phase, RemoveVolumes,
};

use crate::node::{STEP_TIMEOUT, node, sh};

#[tokio::test]
#[ignore = "needs root"]
async fn failed_exec_reports_reason_and_shell_exit_code() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    for (arg, workdir, code, reason) in [
        ("true", "/nothere", 127, "working directory \"/nothere\" does not exist"),
        ("true", "tmp", 126, "working directory \"tmp\" must be an absolute path"),
        (
            "-p",
            "/",
            127,
            "executable file not found in $PATH: \"-p\": options must precede the image or \
             container name",
        ),
        ("a\0b", "/", 126, "command contains a NUL byte"),
    ] {
        let (cmd, workdir) = (vec![arg.to_owned()], Some(workdir.to_owned()));
        let spec = ExecSpec { cmd, workdir, ..Default::default() };
        let error = node.engine.exec(&container.id, spec).await.unwrap_err();
        assert_eq!(error.exit_code(), Some(code), "{error}");
        assert!(error.to_string().ends_with(reason), "{error}");
    }
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_output_and_exit_code() {
    let node = node().await;
    let container = node.create(sh("echo hello; echo wrong >&2; hostname; exit 7")).await;
    assert_eq!(node.engine.inspect(&container.id).unwrap().phase, Phase::Created);
    node.engine.start(&container.id).await.unwrap();
    let status = node.wait_for_exit(&container).await;
    assert_eq!((status.code, status.signal, status.oom_killed), (7, None, false));
    let lines: Vec<_> = node
        .engine
        .logs(&container.id, LogOptions { stderr: false, ..LogOptions::default() })
        .unwrap()
        .map(|line| line.unwrap())
        .collect()
        .await;
    assert_eq!(&lines[0].data[..], b"hello");
    assert_eq!(lines[0].stream, LogStream::Stdout);
    assert_eq!(lines[1].data[..], container.id.as_bytes()[..12]);
    assert_eq!(lines.len(), 2);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn kills_container_when_lease_expires() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let renewed = std::time::Instant::now();
    for millis in [500, 1500] {
        node.engine.renew_lease(&container.id, Duration::from_millis(millis)).await.unwrap();
    }
    let status = node.wait_for_exit(&container).await;
    assert_eq!((status.code, status.error.as_deref()), (137, Some("lease expired")));
    assert!(renewed.elapsed() >= Duration::from_millis(1500));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn rejects_duplicate_name() {
    let node = node().await;
    let spec = ContainerSpec { name: "web".to_owned(), ..sh("true") };
    let first = node.create(spec.clone()).await;
    let error = node.engine.create_with_rootfs(spec.clone(), node.rootfs()).await.unwrap_err();
    assert!(matches!(error, EngineError::AlreadyExists { ref id, .. } if *id == first.id));
    node.engine.remove("web", RemoveVolumes::Keep).await.unwrap();
    node.create(spec).await;
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn failed_create_reports_error_and_cleans_up() {
    let node = node().await;
    let run = |command: &str| ContainerSpec {
        name: "c1".to_owned(),
        cmd: vec![command.to_owned()],
        ..ContainerSpec::default()
    };
    let missing = node.engine.create_with_rootfs(run("foo"), node.rootfs()).await.unwrap_err();
    let expected = "container c1: executable file not found in $PATH: \"foo\"";
    assert_eq!((missing.to_string().as_str(), missing.exit_code()), (expected, Some(127)));
    let denied =
        node.engine.create_with_rootfs(run("/etc/passwd"), node.rootfs()).await.unwrap_err();
    let expected = "container c1: permission denied: \"/etc/passwd\"";
    assert_eq!((denied.to_string().as_str(), denied.exit_code()), (expected, Some(126)));
    assert!(node.engine.list().is_empty());
    assert!(node.cgroups().is_empty());
    let unknown = ContainerSpec { image: "no-such-image".to_owned(), ..run("true") };
    let error = node.engine.create(unknown).await.unwrap_err();
    assert_eq!(error.to_string(), "image not found: no-such-image");
}

#[tokio::test]
#[ignore = "needs root"]
async fn stop_kills_container_after_grace_period() {
    let node = node().await;
    let graceful = node.run(sh("trap 'exit 3' TERM; echo up; while :; do sleep 0.05; done")).await;
    node.wait_for_output(&graceful, "up").await;
    let status = node.engine.stop(&graceful.id, None, None).await.unwrap();
    assert_eq!((status.code, status.signal), (3, None));
    let ignores_term = node.run(sh("trap '' TERM; echo up; while :; do sleep 0.05; done")).await;
    node.wait_for_output(&ignores_term, "up").await;
    let grace = Some(Duration::from_millis(200));
    let status = node.engine.stop(&ignores_term.id, None, grace).await.unwrap();
    assert_eq!((status.code, status.signal), (137, Some(9)));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn log_follower_receives_all_lines_across_rotations() {
    let node = node().await;
    let log = LogLimits { max_size: 20_000, max_files: 1000 };
    let container = node.create(ContainerSpec { log, ..sh("seq 1 5000") }).await;
    let options = LogOptions { follow: true, ..LogOptions::default() };
    let lines = node.engine.logs(&container.id, options).unwrap();
    node.engine.start(&container.id).await.unwrap();
    let all = tokio::time::timeout(STEP_TIMEOUT, lines.collect::<Vec<_>>()).await.unwrap();
    let numbers: Vec<String> = all
        .into_iter()
        .map(|line| String::from_utf8(line.unwrap().data.to_vec()).unwrap())
        .collect();
    let expected: Vec<String> = (1..=5000).map(|number| number.to_string()).collect();
    assert_eq!(numbers, expected);
    let tail = LogOptions { tail: Some(3), ..LogOptions::default() };
    let last: Vec<_> = node.engine.logs(&container.id, tail).unwrap().collect().await;
    assert_eq!(last.len(), 3);
    assert_eq!(&last[2].as_ref().unwrap().data[..], b"5000");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn preserves_environment_order() {
    let node = node().await;
    let env: Vec<String> = (0..20).map(|n| format!("V{}={n}", (n * 7) % 20)).collect();
    let spec = ContainerSpec { env: env.clone(), cmd: vec!["env".to_owned()], ..sh("") };
    let (_, output) = node.run_to_exit(spec).await;
    let actual: Vec<&str> = output.lines().filter(|line| line.starts_with('V')).collect();
    assert_eq!(actual, env);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_runs_in_container_and_enforces_timeout() {
    let node = node().await;
    let container = node.run(sh("touch /here; echo up; sleep 1000")).await;
    node.wait_for_output(&container, "up").await;
    let command = |script: &str| ExecSpec {
        cmd: ["sh", "-c", script].map(str::to_owned).to_vec(),
        env: vec!["X=y".to_owned()],
        ..ExecSpec::default()
    };
    let result = node.engine.exec(&container.id, command("ls /here; echo $X >&2; exit 4")).await;
    let result = result.unwrap();
    assert_eq!(String::from_utf8_lossy(&result.output), "/here\ny\n");
    assert_eq!((result.code, result.timed_out), (4, false));
    let slow = ExecSpec { timeout: Some(Duration::from_millis(200)), ..command("sleep 999") };
    assert!(node.engine.exec(&container.id, slow).await.unwrap().timed_out);
    let missing = ExecSpec { cmd: vec!["nothere".to_owned()], ..ExecSpec::default() };
    let error = node.engine.exec(&container.id, missing).await.unwrap_err();
    assert_eq!(error.exit_code(), Some(127));
    let wait_killed = async {
        loop {
            let processes = node.engine.exec(&container.id, command("ps")).await.unwrap().output;
            if !String::from_utf8_lossy(&processes).contains("sleep 999") {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(STEP_TIMEOUT, wait_killed)
        .await
        .expect("timed-out command should be killed");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn health_state_tracks_check_results() {
    let node = node().await;
    let check = Healthcheck {
        test: vec![
            "CMD-SHELL".to_owned(),
            "test -e /healthy || { echo not yet; exit 1; }".to_owned(),
        ],
        interval: Some(Duration::from_millis(50)),
        retries: Some(2),
        ..Healthcheck::default()
    };
    let spec = ContainerSpec { healthcheck: Some(check), ..sh("sleep 1000") };
    let container = node.run(spec).await;
    let mut health = node.engine.subscribe_health(&container.id).unwrap();
    let mut wait_for_state = async |expected: HealthState| {
        let wait = health.wait_for(|state| *state == expected);
        tokio::time::timeout(STEP_TIMEOUT, wait)
            .await
            .expect("timed out waiting for health state")
            .unwrap();
    };
    wait_for_state(HealthState::Unhealthy).await;
    let failure = || node.engine.inspect(&container.id).unwrap().health_failure;
    assert_eq!(failure(), "exit code 1");
    let touch = ["touch", "/healthy"].map(str::to_owned).to_vec();
    let touch = ExecSpec { cmd: touch, ..ExecSpec::default() };
    node.engine.exec(&container.id, touch).await.unwrap();
    wait_for_state(HealthState::Healthy).await;
    assert_eq!(failure(), "");
    node.engine.stop(&container.id, None, Some(Duration::ZERO)).await.unwrap();
    wait_for_state(HealthState::None).await;
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn init_reaps_orphans_and_forwards_signals() {
    let node = node().await;
    let with_init = |script: &str| ContainerSpec { init: true, ..sh(script) };
    let (status, output) = node.run_to_exit(with_init("echo $$; exit 9")).await;
    assert_eq!((status.code, output.as_str()), (9, "2\n"));
    let script = "trap 'exit 5' TERM; (sleep 0 &); echo up; while :; do sleep 0.05; done";
    let container = node.run(with_init(script)).await;
    node.wait_for_output(&container, "up").await;
    assert_eq!(node.engine.stop(&container.id, None, None).await.unwrap().code, 5);
    node.remove_all_containers().await;
}

/// PostgreSQL as PID 1 would take the exit of such a process for a crash.
#[tokio::test]
#[ignore = "needs root"]
async fn background_process_of_an_exec_never_becomes_a_child_of_pid_1() {
    let node = node().await;
    let container = node.run(sh("exec sleep 1000")).await;
    let exec = async |script: &str| {
        let cmd = ["sh", "-c", script].map(str::to_owned).to_vec();
        let exec = node.engine.exec(&container.id, ExecSpec { cmd, ..ExecSpec::default() });
        let result = tokio::time::timeout(STEP_TIMEOUT, exec).await.unwrap().unwrap();
        (result.code, String::from_utf8(result.output).unwrap().trim().to_owned())
    };

    let (code, orphan) = exec("sleep 1000 >/dev/null 2>&1 & echo $!; exit 3").await;
    assert_eq!(code, 3);
    let (_, parent) = exec(&format!("cut -d' ' -f4 /proc/{orphan}/stat")).await;
    assert_eq!(exec(&format!("cat /proc/{parent}/comm")).await.1, "reaper");

    let wait_for_reaper =
        format!("kill {orphan}; while [ -e /proc/{parent} ]; do sleep 0.05; done");
    assert_eq!(exec(&wait_for_reaper).await.0, 0);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn restart_preserves_files() {
    let node = node().await;
    let container = node.run(sh("test -e /mark && exit 8; touch /mark")).await;
    assert_eq!(node.wait_for_exit(&container).await.code, 0);
    node.engine.start(&container.id).await.unwrap();
    assert_eq!(node.wait_for_exit(&container).await.code, 8);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_in_frozen_container_does_not_block_shim() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let groups = node.cgroups();
    let states = groups.iter().flat_map(|group| {
        [("freezer.state", "FROZEN", "THAWED"), ("cgroup.freeze", "1", "0")]
            .map(|(name, frozen, thawed)| (group.join(name), frozen, thawed))
    });
    let freezer = states.into_iter().find(|(path, ..)| path.exists());
    let (state, frozen, thawed) = freezer.expect("this test requires the cgroup freezer");
    std::fs::write(&state, frozen).unwrap();
    let exec = ExecSpec { cmd: vec!["true".to_owned()], ..ExecSpec::default() };
    let result = tokio::time::timeout(STEP_TIMEOUT, node.engine.exec(&container.id, exec)).await;
    let signal = tokio::time::timeout(STEP_TIMEOUT, node.engine.kill(&container.id, libc::SIGKILL));
    let kill_result = signal.await;

    // On cgroup v2, SIGKILL also ends a frozen process, so its cgroup may be gone already.
    if let Err(error) = std::fs::write(&state, thawed) {
        assert!(matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)), "{error}");
    }

    let error = result.expect("exec timed out").unwrap_err().to_string();
    assert!(error.ends_with("command did not start within 10 seconds"), "{error}");
    kill_result.expect("kill timed out").unwrap();
    assert_eq!(node.wait_for_exit(&container).await.signal, Some(libc::SIGKILL));
    node.remove_all_containers().await;
}
