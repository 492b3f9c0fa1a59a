//! `swarmctl support-bundle`: contents, redaction, authorization and partial failures. The planted
//! secrets must not appear in notifications either.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::{Cluster, Outcome, Receiver, Recorder, binary, eventually, eventually_within};
use tempfile::TempDir;

/// Part of every planted secret.
const SENTINEL: &str = "sentinel";
const DAEMON_FLAGS: &str = "--docker-api-tcp 0.0.0.0:2376 --debug \
    --https-proxy http://user:sentinel-proxy@127.0.0.1:1 --log-opt tag=sentinel-default-log";
/// Plants secrets, including some that appear in the errors of tasks and log drivers.
const PLANT: &str = r#"set -e
swarmctl notification create ops http://127.0.0.1:9000/hook
printf sentinel-secret | swarmctl secret create key -
printf sentinel-config | swarmctl config create file -
swarmctl cluster update --log-export http://127.0.0.1:1 --log-export-header Authorization=sentinel-header
create() { swarmctl service create -d --stop-signal KILL --restart-condition none "$@"; }
create --name app --mode global --secret key --config file -e PASSWORD=sentinel-env \
    --label auth=sentinel-label --container-label auth=sentinel-container-label \
    --log-driver loki --log-opt loki-url=http://user:sentinel-loki@127.0.0.1:1/push \
    busybox sh -c 'echo $PASSWORD sentinel-output; sleep 1000'
create --name sick --health-cmd 'echo sent""inel-health; exit 1 # sentinel-check' \
    --health-interval 100ms --health-retries 1 -e PASSWORD=sentinel-env busybox sleep 1000
echo 'services: {app: {image: busybox, command: sleep 9d, stop_signal: KILL, restart: "no",
    post_start: [{command: [sh, -c, "echo sent\"\"inel-hook; exit 1 # sentinel-script"]}]}}' |
    swarmctl stack deploy -d -c - hook
create --name job --mode replicated-job busybox sentinel-command
create --name typo --config file busybox sentinel-program sentinel-argument
share=volume-opt=type=cifs,volume-opt=device=//user:sentinel-device@127.0.0.1/share
create --name cifs --mount dst=/v,$share,volume-opt=o=password=sentinel-volume busybox true
swarmctl run -d --stop-signal KILL -e TOKEN=sentinel-run busybox sh -c 'sleep 1000 # sentinel-arg'
echo sentinel-backup > password
swarmctl backup-target create --skip-check --cluster-snapshots=false --password-file password local "$PWD/backups"
swarmctl client create --role admin admin
swarmctl client create --role viewer viewer
for name in admin viewer; do swarmctl context import $name $name.dockercontext; done
"#;

/// Returns the names and the concatenated contents of the files in an archive.
fn read_archive(path: &Path) -> (String, String) {
    let tar = |mode: &str| Outcome::run(Command::new("tar").arg(mode).arg(path)).ok();
    (tar("-tzf"), tar("-xzOf"))
}

/// Returns the secret parts of the join tokens and of m1's private key, and the prefixes of the
/// cluster's keys.
fn generated_secrets(cluster: &Cluster) -> Vec<String> {
    let token = |role: &str| {
        let token = cluster.ctl("m1", &["cluster", "join-token", "-q", role]).ok();
        token.rsplit('-').next().expect("token should have a secret").to_owned()
    };
    let pem = cluster.state_dir("m1").join("cluster/certificates/swarm-node.pem");
    let pem = std::fs::read_to_string(pem).expect("failed to read node key");
    let key = pem.lines().skip_while(|line| !line.contains("PRIVATE KEY")).nth(2);
    let key = key.expect("file should contain a private key").to_owned();
    vec![token("worker"), token("manager"), key, "SWMSNAP-".into(), "SWMKEY-".into()]
}

#[test]
#[ignore = "needs root"]
fn support_bundle_contains_no_secrets_and_lists_unreachable_nodes() {
    let (cluster, home) = (Cluster::with_flags(2, 1, DAEMON_FLAGS), TempDir::new().unwrap());
    let run = |command: &mut Command| {
        let config = home.path().join("config");
        Outcome::run(command.current_dir(home.path()).env("SWARM_CONFIG", config))
    };
    let shell = |node: &str, line: &str| run(&mut cluster.shell_command(node, line));
    let remote = |context: &str, line: &str| {
        run(Command::new(binary("swarmctl")).args(["-c", context]).args(line.split(' ')))
    };
    let receivers =
        ["m1", "m2"].map(|node| Receiver::tcp(&cluster, node, 9000, Recorder::record_http));
    shell("m1", PLANT).ok();
    cluster.wait_running("m1", "app", 3);
    cluster.wait_task_error("m1", "sick", "unhealthy container");
    cluster.wait_task_error("m1", "hook_app", "hook 1 failed");
    cluster.wait_task_error("m1", "job", "sentinel-command");

    remote("admin", "support-bundle -o all.tar.gz").ok();
    let path = home.path().join("all.tar.gz");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let (names, text) = read_archive(&path);
    for secret in generated_secrets(&cluster).into_iter().chain([SENTINEL.to_owned()]) {
        assert_eq!(text.lines().find(|line| line.contains(&secret)), None, "{secret}");
    }
    for (name, count) in [("/swarmd.log", 3), ("/nftables.txt", 3), ("/raft.txt", 2)] {
        assert_eq!(names.matches(name).count(), count, "{name}: {names}");
    }
    let expected =
        ["PASSWORD=<redacted>", "swarmd started", "net.ipv4.ip_forward", "swarm_node_info", "w1: "];
    expected.iter().for_each(|part| assert!(text.contains(part), "{part}"));

    assert!(remote("viewer", "support-bundle -o denied.tar.gz").code != Some(0));
    assert!(!home.path().join("denied.tar.gz").exists());
    assert!(shell("m1", "swarmctl support-bundle -o all.tar.gz").failure().contains("exists"));
    assert!(shell("m1", "swarmctl support-bundle w9").failure().contains("node w9 not found"));
    assert!(shell("w1", "swarmctl support-bundle -o w1.tar.gz").ok().contains("1 of 1 nodes"));
    eventually("the collection is audited", || {
        let log = shell("m1", "swarmctl audit").stdout;
        if log.contains("collect_support_bundle") { Ok(()) } else { Err(log) }
    });

    eventually_within(Duration::from_secs(90), "the failures are notified", || {
        let text: String = receivers.iter().map(Receiver::text).collect();
        assert!(!text.contains(SENTINEL), "{text}");
        let is_complete = ["sick", "typo", "hook"].iter().all(|name| {
            text.contains(&format!("service {name}")) || text.contains(&format!("stack {name}"))
        });
        if is_complete { Ok(()) } else { Err(text) }
    });

    // The cluster has no quorum without m2.
    cluster.lab().kill("m2").unwrap();
    assert!(shell("m1", "swarmctl support-bundle -o rest.tar.gz").ok().contains("2 of 3 nodes"));
    let (names, text) = read_archive(&home.path().join("rest.tar.gz"));
    assert!(names.contains("/cluster/services.json") && !names.contains("/nodes/m2_"), "{names}");
    assert!(
        text.lines().any(|line| line.starts_with("nodes/m2_") && line.contains("not collected"))
    );
}
