//! Drives the shim with Debian's runc and gVisor, and with runtimes that are broken.

#![cfg(test)]

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use swarm_shim::cgroup;
use swarm_shim::plan::{Plan, SetupReport, StandardStreams, file};
use swarm_shim::wire::{self, FrameKind, Request};
use tempfile::TempDir;

const SECRET: &str = "top-secret";

fn tool(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/clients").join(path)
}

fn runc() -> Value {
    json!({ "name": "debian", "path": tool("runc/usr/sbin/runc"), "args": [] })
}

fn runsc() -> Value {
    json!({ "name": "gvisor", "path": tool("runsc/usr/bin/runsc"), "args": [] })
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A shim with a BusyBox image, a volume on `/data`, and a secret file and variable.
struct Container {
    dir: TempDir,
    cgroup: String,
    shim: Child,
    report: SetupReport,
}

impl Container {
    /// Creates a container that runs `script`. `changes` replaces fields of the plan.
    fn create(runtime: &Value, script: &str, changes: &Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        for name in ["layer/bin", "run", "log", "volume"] {
            fs::create_dir_all(path.join(name)).unwrap();
        }
        for name in ["hosts", "hostname", "resolv.conf"] {
            fs::write(path.join(name), "").unwrap();
        }
        fs::copy("/bin/busybox", path.join("layer/bin/busybox")).unwrap();
        for name in ["sh", "cat", "sleep", "id", "ps", "stty"] {
            symlink("busybox", path.join("layer/bin").join(name)).unwrap();
        }

        let id = path.file_name().unwrap().to_str().unwrap().replace('.', "oci-");
        let cgroup = format!("/swarmd-test-{id}");
        let volume = json!({ "Bind": {
            "source": path.join("volume"), "target": "/data", "read_only": false,
            "propagation": "rprivate", "recursive": true, "copy_up": false, "flags": 0,
        }});
        let mut plan = json!({
            "id": id, "name": id, "layers": [path.join("layer")], "dir": path,
            "seccomp_dir": path.join("filters"), "cgroup": cgroup, "args": ["sh", "-c", script],
            "env": ["PATH=/bin"], "run_env": [], "workdir": "/", "user": "", "groups": [],
            "hostname": "box", "mounts": [volume], "masked_paths": [], "network": "None",
            "pid": "Private", "ipc": "Private", "uts": "Private", "cgroup_namespace": "Private",
            "resources": { "memory": 256 << 20 }, "capabilities": ["CAP_KILL"], "ulimits": [],
            "sysctls": {}, "read_only": false, "init": false, "no_new_privileges": false,
            "shm_size": 1 << 20, "seccomp": "Default", "devices": { "Some": [[], []] },
            "system_paths": false, "stdin": false, "hooks": [], "runtime": runtime,
        });
        plan.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        fs::write(path.join(file::PLAN), plan.to_string()).unwrap();
        let plan: Plan = serde_json::from_value(plan).unwrap();

        cgroup::prepare_ancestors(&cgroup).unwrap();
        let mut shim = Command::new(env!("CARGO_BIN_EXE_swarmd-shim"))
            .args([path, &path.join("run")])
            .args(["1000000", "1", StandardStreams::from_plan(&plan).as_arg()])
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let header = json!({
            "target": "/run/secrets/key", "uid": 0, "gid": 0, "mode": 0o444, "len": SECRET.len(),
        });
        // A shim that rejects the plan does not read the secrets.
        let _ = write!(shim.stdin.take().unwrap(), "[\"TOKEN={SECRET}\"]\n{header}\n{SECRET}");
        let report = serde_json::from_reader(shim.stdout.take().unwrap()).unwrap();
        Self { dir, cgroup, shim, report }
    }

    fn start(runtime: &Value, script: &str, changes: &Value) -> Self {
        let container = Self::create(runtime, script, changes);
        assert!(matches!(container.report, SetupReport::Created { .. }), "{:?}", container.report);
        assert_eq!(container.call(&Request::Start), [(FrameKind::Ok, String::new())]);
        container
    }

    fn send(&self, request: &Request) -> UnixStream {
        let mut stream = UnixStream::connect(self.path("run").join(file::SOCKET)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        writeln!(stream, "{}", serde_json::to_string(request).unwrap()).unwrap();
        stream
    }

    fn call(&self, request: &Request) -> Vec<(FrameKind, String)> {
        let mut bytes = Vec::new();
        self.send(request).read_to_end(&mut bytes).unwrap();

        let mut frames = Vec::new();
        let mut rest = bytes.as_slice();
        while let Some(([kind, len @ ..], tail)) = rest.split_first_chunk::<5>() {
            let payload;
            (payload, rest) = tail.split_at(u32::from_le_bytes(*len) as usize);
            let text = String::from_utf8_lossy(payload).into_owned();
            frames.push((FrameKind::from_byte(*kind).unwrap(), text));
        }
        frames
    }

    /// Returns the exit code and the output of a command.
    fn exec(&self, command: wire::Command) -> (i64, String) {
        let frames = self.call(&Request::Exec(command));
        let last: Value = serde_json::from_str(&frames.last().unwrap().1).unwrap();
        let output = frames.into_iter().filter(|(kind, _)| *kind == FrameKind::Output);
        (last["code"].as_i64().unwrap(), output.map(|(_, text)| text).collect())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Waits for the shim to exit, and checks that it has left nothing behind.
    fn finish(&mut self) {
        self.shim.wait().unwrap();
        assert_eq!(cgroup::directories(&self.cgroup), Vec::<PathBuf>::new());
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(self.dir.path().to_str().unwrap()));
        assert!(!self.path("run/oci/config.json").exists());
    }

    fn exit_code(&mut self) -> i64 {
        self.finish();
        let status = fs::read(self.path(file::EXIT)).unwrap();
        serde_json::from_slice::<Value>(&status).unwrap()["code"].as_i64().unwrap()
    }

    fn log(&self) -> String {
        let segments = fs::read_dir(self.path(file::LOG)).unwrap();
        let bytes = segments.flat_map(|entry| fs::read(entry.unwrap().path()).unwrap_or_default());
        String::from_utf8_lossy(&bytes.collect::<Vec<_>>()).into_owned()
    }

    fn error(mut self) -> String {
        self.finish();
        let SetupReport::Failed { message, .. } = &self.report else { panic!("it was created") };
        message.clone()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.shim.kill();
        let _ = self.shim.wait();
        let _ = cgroup::remove(&self.cgroup);
    }
}

fn shell(script: &str) -> wire::Command {
    wire::Command { args: ["sh", "-c", script].map(String::from).into(), ..Default::default() }
}

fn check_lifecycle(runtime: &Value) {
    let script = "trap 'exit 7' TERM; echo ready $TOKEN; while :; do sleep 0.1; done";
    let mut container = Container::start(runtime, script, &json!({}));
    wait_until("the log", || container.log().contains("ready top-secret"));

    let read_secrets = shell("cat /run/secrets/key; echo \" $TOKEN\"; exit 3");
    assert_eq!(container.exec(read_secrets), (3, format!("{SECRET} {SECRET}\n")));
    assert_ne!(container.exec(shell("echo > /run/secrets/key")).0, 0);

    let status = shell("id -u; cat /proc/self/status");
    let (_, output) = container.exec(wire::Command { user: Some("1000".into()), ..status });
    assert!(output.starts_with("1000\n") && output.contains("CapEff:\t0000000000000000"));

    let missing = wire::Command { args: vec!["missing".into()], ..Default::default() };
    assert_eq!(container.exec(missing).0, 127);

    assert_eq!(container.exec(shell("echo a > /data/file; echo b > /file")).0, 0);
    assert_eq!(fs::read_to_string(container.path("volume/file")).unwrap(), "a\n");
    assert_eq!(fs::read_to_string(container.path("upper/file")).unwrap(), "b\n");

    // A health check that times out is abandoned like this.
    let is_sleeping = || container.exec(shell("ps")).1.contains("sleep 999");
    let abandoned = container.send(&Request::Exec(shell("exec sleep 999")));
    wait_until("the command", is_sleeping);
    drop(abandoned);
    wait_until("the end of the command", || !is_sleeping());

    // The runtime must have kept the limit, and have put the container in the shim's cgroup.
    let memory = &cgroup::controller_directories(&container.cgroup, "memory")[0];
    let limit = if cgroup::is_unified() { "memory.max" } else { "memory.limit_in_bytes" };
    assert_eq!(fs::read_to_string(memory.join(limit)).unwrap(), "268435456\n");
    let SetupReport::Created { pid } = container.report else { unreachable!() };
    let members = fs::read_to_string(memory.join("cgroup.procs")).unwrap();
    assert!(members.lines().any(|member| member == pid.to_string()));

    container.call(&Request::Kill { signal: libc::SIGTERM });
    assert_eq!(container.exit_code(), 7);
}

fn check_terminal(runtime: &Value) {
    let terminal = json!({ "terminal": { "rows": 24, "columns": 81 } });
    let mut container = Container::start(runtime, "stty size; sleep 999", &terminal);
    wait_until("the log", || container.log().contains("24 81"));

    container.call(&Request::Kill { signal: libc::SIGKILL });
    assert_eq!(container.exit_code(), 137);
}

#[test]
#[ignore = "needs root, runc"]
fn runc_runs_a_container() {
    check_lifecycle(&runc());
    check_terminal(&runc());
}

#[test]
#[ignore = "needs root, runsc"]
fn gvisor_runs_a_container() {
    check_lifecycle(&runsc());
    check_terminal(&runsc());
}

#[test]
#[ignore = "needs root, runsc"]
fn gvisor_keeps_tmp_in_the_root_filesystem_unless_it_is_mounted() {
    let script = "busybox mkdir -p /tmp; echo a > /tmp/file";

    let mut container = Container::start(&runsc(), script, &json!({}));
    assert_eq!(container.exit_code(), 0);
    assert_eq!(fs::read_to_string(container.path("upper/tmp/file")).unwrap(), "a\n");

    let volume = tempfile::tempdir().unwrap();
    let mounts = json!({ "mounts": [{ "Bind": {
        "source": volume.path(), "target": "/tmp", "read_only": false,
        "propagation": "rprivate", "recursive": true, "copy_up": false, "flags": 0,
    }}]});
    let mut container = Container::start(&runsc(), script, &mounts);
    assert_eq!(container.exit_code(), 0);
    assert_eq!(fs::read_to_string(volume.path().join("file")).unwrap(), "a\n");
}

#[test]
#[ignore = "needs root, runc, runsc, tini"]
fn init_is_the_first_process_and_forwards_signals() {
    for runtime in [runc(), runsc()] {
        // As PID 1, `sleep` would ignore the signal.
        let script = "echo parent $PPID; exec sleep 999";
        let mut container = Container::start(&runtime, script, &json!({ "init": true }));
        wait_until("the log", || container.log().contains("parent 1"));

        container.call(&Request::Kill { signal: libc::SIGTERM });
        assert_eq!(container.exit_code(), 143);
    }
}

#[test]
#[ignore = "needs root, oci-schema, runc, tini"]
fn bundle_passes_the_schema_of_the_runtime_specification() {
    let schemas =
        tool("oci-schema/usr/share/gocode/src/github.com/opencontainers/runtime-spec/schema");
    let options = json!({
        "terminal": { "rows": 24, "columns": 80 }, "init": true, "user": "1000", "groups": ["7"],
        "ulimits": [{ "name": "nofile", "soft": 64, "hard": 128 }], "oom_score_adj": 500,
        "read_only": true, "annotations": { "team": "shop" },
    });

    for changes in [json!({}), options] {
        let mut container = Container::start(&runc(), "sleep 999", &changes);
        let config = format!("/proc/{}/cwd/oci/config.json", container.shim.id());

        let output = Command::new(tool("oci-schema/bin/python"))
            .args(["-m", "jsonschema", "--instance", config.as_str(), "--base-uri"])
            .arg(format!("file://{}/", schemas.canonicalize().unwrap().display()))
            .arg(schemas.join("config-schema.json"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        container.call(&Request::Kill { signal: libc::SIGKILL });
        container.finish();
    }
}

#[test]
#[ignore = "needs root"]
fn unsupported_option_is_rejected_by_name() {
    let error = |changes| Container::create(&runsc(), "", &changes).error();

    assert_eq!(error(json!({ "pid": "Host" })), "runtime gvisor does not support --pid");
    assert!(error(json!({ "network": "Host" })).contains("add --network=host"));
}

#[test]
#[ignore = "needs root"]
fn broken_runtime_fails_and_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("runtime");
    let runtime = json!({ "name": "broken", "path": path, "args": [] });
    let error = || Container::create(&runtime, "", &json!({})).error();
    let install = |script: &str| {
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    };

    assert!(error().starts_with("runtime broken: failed to execute"));

    install("kill -KILL $$");
    assert_eq!(error(), "runtime broken: create failed: signal: 9 (SIGKILL)");

    install("sleep 999 & echo $! >> $0.pids; wait");
    assert_eq!(error(), "runtime broken: create timed out after 20s");
    for pid in fs::read_to_string(path.with_extension("pids")).unwrap().lines() {
        // A zombie has no command line.
        let command_line = || fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        wait_until("the end of the runtime", || command_line().is_empty());
    }
}
