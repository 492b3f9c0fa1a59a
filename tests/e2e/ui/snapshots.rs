//! Takes a snapshot, rolls back with data, rehearses a change and clones a stack in a browser.

use support::{Cluster, Outcome, eventually, isolate_network};
use tempfile::TempDir;

use super::run_script;

const SETUP: &str = r#"set -e
cat > compose.yaml <<'YAML'
services:
  db:
    image: busybox
    command: sleep 1000
    init: true
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1ms}}
volumes: {data: {}}
YAML
swarmctl stack deploy --resolve-image never -c compose.yaml shop
swarmctl exec shop_db sh -c 'echo before > /data/note'
swarmctl user invite --role admin ann > ann.link
"#;

#[test]
#[ignore = "needs root, browser, chromium"]
fn admin_rolls_back_data_rehearses_and_clones() {
    isolate_network();
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let home = TempDir::new().expect("failed to create temp directory");
    Outcome::run(cluster.shell_command("m1", SETUP).current_dir(home.path())).ok();

    let exec = |service: &str, line: &str| cluster.ctl("m1", &["exec", service, "sh", "-c", line]);
    let await_note = |service: &str| {
        eventually("the service has the data of the snapshot", || {
            let note = exec(service, "read note < /data/note; echo $note").stdout;
            if note.trim() == "before" { Ok(()) } else { Err(note) }
        });
    };

    let address = format!("https://{}:8443/", cluster.address("m1"));
    let directory = home.path().display().to_string();
    run_script("snapshots.py", "snapshots", &address, &[&directory], |action| match action {
        "write" => drop(exec("shop_db", "echo after > /data/note").ok()),
        _ => panic!("{action}"),
    });
    await_note("shop_db");
    await_note("copy_db");
}
