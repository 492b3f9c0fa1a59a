//! Secrets and configs are available in plaintext only inside the containers that use them.

use std::process::Command;

use support::{Cluster, Outcome};

const SECRET: &str = "correct-horse-battery-staple-4711";
const CONFIG: &str = "colour=blue";

fn temp_file(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let path = dir.path().join("data");
    std::fs::write(&path, text).expect("failed to write file");
    (dir, path.display().to_string())
}

#[test]
#[ignore = "needs root"]
fn secrets_exist_only_on_container_tmpfs() {
    let cluster = Cluster::with_busybox(2, 1);
    let (_secret, secret_path) = temp_file(SECRET);
    let (_config, config_path) = temp_file(CONFIG);
    cluster.ctl("m1", &["secret", "create", "key", &secret_path]).ok();
    cluster.ctl("m2", &["config", "create", "settings", &config_path]).ok();
    let script = "for f in /run/secrets/key /run/secrets/own /abs /settings /etc/own.conf; do \
         echo $f $(stat -c %a:%u:%g $f) $(md5sum <$f); stat -f -c %T $f; done; \
         echo x 2>/dev/null >/run/secrets/key && echo writable; echo end; exec sleep 1000";
    let flags = [
        "--name",
        "s",
        "--constraint",
        "node.hostname==w1",
        "--secret",
        "key",
        "--secret",
        "source=key,target=own,mode=0400,uid=7,gid=8",
        "--secret",
        "source=key,target=/abs",
        "--config",
        "settings",
        "--config",
        "source=settings,target=/etc/own.conf,mode=0440",
    ];
    cluster.create_service("m1", &[&flags[..], &["busybox", "sh", "-c", script]].concat());
    let log = cluster.wait_logged("m1", "s", "end");
    let digest = |text: &str| {
        Outcome::run(
            Command::new("sh").args(["-c", &format!("printf %s {text} | md5sum | cut -c-32")]),
        )
        .ok()
    };
    for (file, mode, text) in [
        ("/run/secrets/key", "444:0:0", SECRET),
        ("/run/secrets/own", "400:7:8", SECRET),
        ("/abs", "444:0:0", SECRET),
        ("/settings", "444:0:0", CONFIG),
        ("/etc/own.conf", "440:0:0", CONFIG),
    ] {
        assert!(log.contains(&format!("| {file} {mode} {}", digest(text))), "{file}: {log}");
    }
    assert_eq!(log.matches("| tmpfs").count(), 5, "{log}");
    assert!(!log.contains("writable"), "{log}");
    assert_not_leaked(&cluster);
}

/// Checks that the secret is absent from command output, the files of all nodes, and the tmpfs
/// mounts of nodes that do not run the task.
fn assert_not_leaked(cluster: &Cluster) {
    let outputs = [
        cluster.ctl("m1", &["secret", "inspect", "key"]).ok(),
        cluster.ctl("m1", &["secret", "inspect", "--pretty", "key"]).ok(),
        cluster.ctl("m1", &["service", "inspect", "s"]).ok(),
        cluster.ctl("m1", &["secret", "ls"]).ok(),
    ];
    let secret_base64 =
        Outcome::run(Command::new("sh").args(["-c", &format!("printf %s {SECRET} | base64")])).ok();
    for text in &outputs {
        assert!(!text.contains(SECRET) && !text.contains(&secret_base64), "{text}");
    }
    let lab = cluster.lab().dir().display().to_string();
    for needle in [SECRET, &secret_base64] {
        let matches =
            Outcome::run(Command::new("grep").args(["-rlaF", "-D", "skip", needle, &lab]));
        assert_eq!(matches.stdout, "", "secret found on disk or in a log");
    }
    // Search from inside each host, where its tmpfs mounts are visible.
    let count_matches = |node: &str| {
        let line = format!("grep -rlaF -D skip {SECRET} /run/swarmd /tmp/none 2>/dev/null | wc -l");
        cluster.run_on_host(node, &line).stdout.trim().to_owned()
    };
    assert_eq!((count_matches("m1"), count_matches("m2")), ("0".into(), "0".into()));
    let data = "{{.Spec.Data}}";
    let inspected = cluster.ctl("m1", &["config", "inspect", "--format", data, "settings"]).ok();
    let plain =
        Outcome::run(Command::new("sh").args(["-c", &format!("echo {inspected} | base64 -d")]));
    assert!(inspected == CONFIG || plain.stdout == CONFIG, "{inspected}");
}

#[test]
#[ignore = "needs root"]
fn secret_from_stdin_is_immutable_and_protected_in_use() {
    let cluster = Cluster::with_busybox(1, 0);
    let output = cluster.run_on_host("m1", "true").ok();
    assert_eq!(output, "");
    let (_dir, path) = temp_file(SECRET);
    let script =
        format!("exec {} secret create piped - <{path}", support::binary("swarmctl").display());
    let mut command = Command::new("sh");
    let host = cluster.lab().socket_url("m1").ok();
    command.args(["-c", &script]).env("SWARM_HOST", host.unwrap_or_default());
    assert_eq!(Outcome::run(&mut command).ok().len(), 25, "expected a secret ID");
    let error = cluster.ctl("m1", &["secret", "create", "piped", &path]).failure();
    assert!(error.contains("piped"), "{error}");
    cluster.create_service("m1", &["--name", "s", "--secret", "piped", "busybox", "sleep", "1000"]);
    let error = cluster.ctl("m1", &["secret", "rm", "piped"]).failure();
    assert!(error.contains("in use") && error.contains('s'), "{error}");
    cluster.ctl("m1", &["service", "rm", "s"]).ok();
    cluster.ctl("m1", &["secret", "rm", "piped"]).ok();
    assert_eq!(cluster.ctl("m1", &["secret", "ls", "-q"]).ok(), "");

    let (_big, big) = temp_file(&"x".repeat(501 * 1024));
    let error = cluster.ctl("m1", &["secret", "create", "big", &big]).failure();
    assert!(error.contains("512000"), "{error}");
}
