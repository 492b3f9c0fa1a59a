//! Logs contain no secrets, even at trace level.

use std::path::Path;
use std::process::Command;

use aho_corasick::AhoCorasick;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{Cluster, Outcome, eventually};

const SECRET: &str = "plain-horse-battery-staple-0815";

/// Returns the encodings in which a secret could appear in a log.
fn encodings(secret: &[u8]) -> Vec<String> {
    let numbers: Vec<String> = secret.iter().take(12).map(u8::to_string).collect();
    let hex: Vec<String> = secret.iter().take(12).map(|b| format!("{b:02x}")).collect();
    let mut encodings = vec![numbers.join(", "), numbers.join(","), hex.concat()];
    if let Ok(text) = std::str::from_utf8(secret) {
        encodings.push(text.to_owned());
        let mut encode = Command::new("sh");
        encode.args(["-c", "printf %s \"$0\" | base64 -w0", text]);
        // Drop the trailing base64 characters, which depend on the following bytes.
        let encoded = Outcome::run(&mut encode).ok();
        encodings.push(encoded[..encoded.len() / 4 * 4 - 4].to_owned());
    }
    encodings
}

/// Returns the base64 lines of the private key in a PEM file.
fn key_lines(path: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).expect("failed to read key file");
    let (_, after) =
        text.split_once("PRIVATE KEY-----\n").expect("file should contain a private key");
    let body = after.lines().take_while(|line| !line.starts_with("-----"));
    body.map(str::to_owned).collect()
}

/// Returns everything that a daemon has logged so far. Fails if a line is missing.
fn complete_log(cluster: &Cluster, node: &str) -> String {
    // Lines are written in order, so the message of a reload shows that no earlier one is queued.
    let pid = cluster.find_pid(node, "swarmd").expect("daemon should be running");
    kill(Pid::from_raw(pid), Signal::SIGHUP).expect("failed to signal daemon");

    let path = cluster.lab().log_path(node).expect("node should have a log");
    let log = eventually("the daemon has written its queued lines", || {
        let bytes = std::fs::read(&path).expect("failed to read log");
        let log = String::from_utf8_lossy(&bytes).into_owned();
        if log.contains("reloaded configuration") {
            Ok(log)
        } else {
            Err(format!("no reload in the log of {node}"))
        }
    });

    // The only warning of this target reports dropped lines.
    assert_eq!(log.lines().find(|line| line.contains("WARN swarm_logging:")), None, "{node}");
    log
}

#[test]
#[ignore = "needs root"]
fn trace_logs_contain_no_secrets() {
    let cluster = Cluster::with_log_level(2, 1, "trace");
    cluster.load_busybox("m1");
    let file = tempfile::NamedTempFile::new().expect("failed to create temp file");
    std::fs::write(file.path(), SECRET).expect("failed to write secret");
    let path = file.path().display().to_string();
    cluster.ctl("m1", &["secret", "create", "key", &path]).ok();
    let mut secrets: Vec<Vec<u8>> = vec![SECRET.into()];
    let mut collect_tokens = |cluster: &Cluster| {
        for role in ["worker", "manager"] {
            let token = cluster.ctl("m2", &["cluster", "join-token", "-q", role]).ok();
            let (_, secret) = token.rsplit_once('-').expect("token should contain a dash");
            secrets.push(secret.into());
        }
    };
    collect_tokens(&cluster);
    let create_args =
        ["--name", "s", "--mode", "global", "--secret", "key", "busybox", "sleep", "1000"];
    cluster.create_service("m1", &create_args);
    cluster.wait_running("m1", "s", 3);
    let custom = swarm_ca::Root::generate("mine", std::time::SystemTime::now())
        .expect("failed to generate root CA");
    let (dir, certificate, key) = super::write_root_files(&custom);
    cluster
        .ctl(
            "m2",
            &["cluster", "ca", "--rotate", "-q", "--ca-cert", &certificate, "--ca-key", &key],
        )
        .ok();
    cluster.ctl("m1", &["cluster", "join-token", "--rotate", "worker"]).ok();
    collect_tokens(&cluster);
    let mut keys = key_lines(&dir.path().join("ca.key"));
    for node in ["m1", "m2", "w1"] {
        let state = cluster.state_dir(node).join("cluster");
        keys.extend(key_lines(&state.join("certificates/swarm-node.pem")));
        if let Ok(store_key) = std::fs::read(state.join("store.key")) {
            secrets.push(store_key);
        }
    }
    secrets.extend(keys.into_iter().map(String::into_bytes));
    let logs = ["m1", "m2", "w1"].map(|node| complete_log(&cluster, node));
    // The daemons would keep logging during the search.
    drop(cluster);
    assert!(logs.iter().all(|log| log.contains("TRACE")), "trace logging should be enabled");
    let encodings: Vec<String> = secrets.iter().flat_map(|secret| encodings(secret)).collect();
    let searcher = AhoCorasick::new(&encodings).expect("patterns should fit in an automaton");
    for line in logs.iter().flat_map(|log| log.lines()) {
        let leaked = searcher.find(line).map(|found| &line[found.range()]);
        assert_eq!(leaked, None, "{line}");
    }
}
