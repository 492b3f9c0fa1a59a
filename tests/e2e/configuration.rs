//! The daemon's configuration file: startup, validation and reload.

use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::docker::Docker;
use support::{Cluster, Outcome, binary, eventually};
use tempfile::NamedTempFile;

const INITIAL: &str = r#"
dns-search = ["corp.example"]
default-ulimit = ["nofile=1234:2345"]
default-shm-size = "16m"
"#;
const RELOADABLE: &str = r#"
label = ["zone=a"]
insecure-registry = ["registry.example:5000"]
registry-mirror = ["https://mirror.example"]
log-level = "debug"
"#;

#[test]
#[ignore = "needs root"]
fn file_configures_daemon_and_reloads_atomically() {
    let file = NamedTempFile::new().unwrap();
    let path = file.path().display().to_string();
    std::fs::write(&path, INITIAL).unwrap();
    let cluster = Cluster::with_flags(1, 0, &format!("--config {path}"));
    let docker = Docker::new(&cluster.docker_socket("m1"));
    let reload = |expected: &str| {
        kill(Pid::from_raw(cluster.find_pid("m1", "swarmd").unwrap()), Signal::SIGHUP).unwrap();
        eventually(&format!("the daemon logs {expected:?}"), || {
            let log = std::fs::read_to_string(cluster.lab().log_path("m1").unwrap()).unwrap();
            if log.contains(expected) { Ok(()) } else { Err(log) }
        });
    };
    let script = "ulimit -n; df /dev/shm; cat /etc/resolv.conf";
    let output = cluster.ctl("m1", &["run", "--rm", "busybox", "sh", "-c", script]).ok();
    for expected in ["1234\n", " 16384 ", "search corp.example"] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    cluster.create_idle("zoned", "--constraint engine.labels.zone==a");

    std::fs::write(&path, format!("{RELOADABLE}mtuu = 1400\n")).unwrap();
    let error = format!("{path}:6: unknown key \"mtuu\": did you mean \"mtu\"?");
    let validation =
        Outcome::run(Command::new(binary("swarmd")).args(["--validate", "--config", &path]));
    assert!(validation.failure().contains(&error));
    reload(&error);
    assert_eq!(docker.get("/info").unwrap().body["Labels"], serde_json::json!([]));
    assert!(cluster.ctl("m1", &["doctor"]).stdout.contains("line 6 is invalid"));

    std::fs::write(&path, format!("{INITIAL}{RELOADABLE}mtu = 1400\n")).unwrap();
    reload("require a restart keys=\"mtu\"");
    cluster.wait_running("m1", "zoned", 1);
    let info = docker.get("/info").unwrap().body;
    assert_eq!(info["Debug"], true);
    assert_eq!(info["RegistryConfig"]["Mirrors"][0], "https://mirror.example/");
    assert_eq!(info["RegistryConfig"]["IndexConfigs"]["registry.example:5000"]["Secure"], false);
    let report = cluster.ctl("m1", &["doctor"]).stdout;
    assert!(report.contains("differs from the running configuration: mtu\n"), "{report}");
    let events = cluster.shell("m1", "swarmctl events --since 1h --until 0s -f type=daemon").ok();
    assert!(events.lines().count() == 1 && events.contains("daemon reload"), "{events}");
}
