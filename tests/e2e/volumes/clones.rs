//! A clone has the data of its source, which is on two nodes, and cannot act on the world. A rehearsal
//! finds a destructive migration.

use support::{Cluster, Outcome, eventually, fetch};
use tempfile::TempDir;

use super::{assert_fails, exec, wait_output};

/// `worker` keeps sending its queue to the mail server, with the name of its service.
const COMPOSE_FILE: &str = r#"
x-quick: &quick {update_config: {monitor: 1ms}}
services:
  web:
    image: busybox
    command: httpd -f -p 80 -h /site
    stop_signal: KILL
    x-http: http://shop.test
    volumes: ["site:/site"]
    deploy: {<<: *quick, placement: {constraints: [node.hostname==m1]}}
  worker:
    image: busybox
    command:
      - sh
      - -c
      - |
        while sleep 0.2; do
          echo "$$SENDER $$(cat /queue/unsent)" | timeout 1 nc MAIL_SERVER 2525
          echo attempt >> /tmp/attempts
        done
    stop_signal: KILL
    environment: {SENDER: "{{.Service.Name}}"}
    volumes: ["queue:/queue"]
    deploy: {<<: *quick, placement: {constraints: [node.hostname==w1]}}
#JOB
volumes: {site: {}, queue: {}}
"#;

/// A job that deletes the site's data, and then ends with the status `STATUS`.
const MIGRATION: &str = r#"
  migrate:
    image: busybox
    command: [sh, -c, "rm /site/index.html && echo dropped the table && exit STATUS"]
    volumes: ["site:/site"]
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
"#;

#[test]
#[ignore = "needs root"]
fn clone_sends_no_mail_and_rehearsal_leaves_production_alone() {
    let cluster = Cluster::on_lan(1, 1);
    for host in ["m1", "w1"] {
        cluster.load_busybox(host);
    }
    let server = "--stop-signal KILL --update-monitor 1ms --constraint node.hostname==m1 -p 2525:25 \
                  busybox nc -ll -p 25 -e sh -c 'head -n 1 >> /tmp/inbox'";
    cluster.shell("m1", &format!("swarmctl service create -q --name mail {server}")).ok();
    deploy(&cluster, "", &[]).ok();
    exec(&cluster, "shop_web", "echo anna > /site/index.html");
    exec(&cluster, "shop_worker", "echo invoice > /queue/unsent");
    wait_output(&cluster, "exec mail cat /tmp/inbox", "shop_worker invoice");

    let scrub = "web=sed -i s/anna/user1/ /site/index.html";
    let options = ["--host", "copy.test", "--scrub", scrub, "shop", "copy"];
    cluster.ctl("m1", &[&["stack", "clone"], &options[..]].concat()).ok();
    assert_eq!(page(&cluster, "copy.test/"), "user1");
    assert_eq!(exec(&cluster, "copy_worker", "cat /queue/unsent"), "invoice");
    wait_output(&cluster, "exec copy_worker cat /tmp/attempts", "attempt\nattempt");
    assert!(!exec(&cluster, "mail", "cat /tmp/inbox").contains("copy_worker"));
    assert_fails(&cluster, "service update --allow-egress any copy_worker", "outbound connections");

    // Only the isolation has kept the mail back.
    cluster.ctl("m1", &[&["stack", "clone", "--allow", "egress"], &options[..]].concat()).ok();
    wait_output(&cluster, "exec mail cat /tmp/inbox", "copy_worker invoice");
    cluster.ctl("m1", &["stack", "rm", "--purge", "copy"]).ok();

    let failed = deploy(&cluster, &MIGRATION.replace("STATUS", "1"), &["--rehearse"]);
    assert!(failed.code == Some(1) && failed.stdout.contains("dropped the table"), "{failed:#?}");
    let report = deploy(&cluster, &MIGRATION.replace("STATUS", "0"), &["--rehearse"]).ok();
    assert!(report.contains("Job migrate ran for") && report.contains("succeeded"), "{report}");

    assert_eq!(page(&cluster, "shop.test/"), "anna");
    assert!(!exec(&cluster, "mail", "cat /tmp/inbox").contains("-try-"));
    assert_eq!(cluster.ctl("m1", &["stack", "ls", "--all", "--format", "{{.Name}}"]).ok(), "shop");
    eventually("the nodes delete the copies", || {
        let copies = cluster.ctl("m1", &["volume", "copy", "ls", "--format", "{{.Status}}"]).ok();
        if copies.lines().eq(["current"; 2]) { Ok(()) } else { Err(copies) }
    });
}

#[test]
#[ignore = "needs root"]
fn builds_for_a_clone_leave_the_tag_of_production_alone() {
    let cluster = Cluster::with_busybox(1, 0);
    let dir = TempDir::new().unwrap();
    let file = "services: {web: {image: shop/web, build: ., command: sleep 1000, stop_signal: KILL, \
                volumes: [data:/data], deploy: {update_config: {monitor: 1ms}}}}\nvolumes: {data: {}}";
    std::fs::write(dir.path().join("compose.yaml"), file).unwrap();
    let release = |version: &str, command: &str| {
        let dockerfile = format!("FROM busybox\nENV VERSION={version}\n");
        std::fs::write(dir.path().join("Dockerfile"), dockerfile).unwrap();
        let line = format!("swarmctl stack {command}");
        Outcome::run(cluster.shell_command("m1", &line).current_dir(dir.path())).ok();
        cluster.ctl("m1", &["image", "inspect", "--format", "{{.Id}}", "shop/web"]).ok()
    };

    let production = release("1", "deploy -c compose.yaml shop");
    assert_eq!(release("2", "clone -c compose.yaml shop copy"), production);
    assert_eq!(release("3", "deploy -c compose.yaml copy"), production);
    assert_eq!(release("4", "deploy --rehearse -c compose.yaml shop"), production);

    assert_eq!(exec(&cluster, "copy_web", "echo $VERSION"), "3");
    assert_eq!(exec(&cluster, "shop_web", "echo $VERSION"), "1");
}

fn deploy(cluster: &Cluster, job: &str, flags: &[&str]) -> Outcome {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("compose.yaml").display().to_string();
    let text = COMPOSE_FILE.replace("MAIL_SERVER", &cluster.address("m1")).replace("#JOB", job);
    std::fs::write(&file, text).unwrap();

    let command = ["stack", "deploy", "--resolve-image=never", "-c", &file, "shop"];
    cluster.ctl("m1", &[&command[..], flags].concat())
}

fn page(cluster: &Cluster, url: &str) -> String {
    eventually(url, || fetch(&cluster.address("m1"), 80, url)).trim_end().to_owned()
}
