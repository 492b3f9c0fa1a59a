//! Notifications to real receivers, and together with the history across a leader change.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use support::{BackgroundProcess, Cluster, Receiver, Recorder, eventually, eventually_within};

/// Requires STARTTLS on port 2587 and TLS on port 2465. Both need a password, and append to `mail`.
const MAIL_SERVER: &str = r#"
import ssl, sys, threading
from email import message_from_bytes, policy
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

class Mailbox:
    async def handle_DATA(self, server, session, envelope):
        if not session.authenticated:
            return "530 sign in first"
        message = message_from_bytes(envelope.content, policy=policy.default)
        with open(sys.argv[1] + "/mail", "a") as file:
            print("Subject:", message["subject"], message.get_content(), file=file)
        return "250 OK"

def authenticate(server, session, envelope, mechanism, login):
    return AuthResult(success=(login.login, login.password) == (b"swarm", b"s3cret"), handled=False)

tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
tls.load_cert_chain(sys.argv[1] + "/cert.pem", sys.argv[1] + "/key.pem")
common = dict(hostname="127.0.0.1", server_hostname="mail", authenticator=authenticate, ready_timeout=60)
Controller(Mailbox(), port=2587, tls_context=tls, require_starttls=True, **common).start()
Controller(Mailbox(), port=2465, ssl_context=tls, auth_require_tls=False, **common).start()
threading.Event().wait()
"#;

#[test]
#[ignore = "needs root, aiosmtpd"]
fn dead_node_with_ten_services_is_one_email_and_one_request() {
    let cluster = Cluster::with_busybox(1, 1);
    let shell = |line: &str| cluster.shell("m1", &format!("swarmctl {line}"));

    let dir = tempfile::tempdir_in("/var/tmp").unwrap();
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(dir.path().join("cert.pem"), identity.cert.pem()).unwrap();
    fs::write(dir.path().join("key.pem"), identity.signing_key.serialize_pem()).unwrap();
    fs::write(dir.path().join("password"), "s3cret\n").unwrap();
    let mut python = cluster.lab().command("m1", "/usr/bin/python3").unwrap();
    let _mail_server = BackgroundProcess::start(python.args(["-c", MAIL_SERVER]).arg(dir.path()));
    let mail = || fs::read_to_string(dir.path().join("mail")).unwrap_or_default();
    let webhook = Receiver::tcp(&cluster, "m1", 9000, Recorder::record_http);
    let heartbeat = Receiver::tcp(&cluster, "m1", 9001, Recorder::record_http);

    let path = dir.path().display();
    let create = format!(
        "notification create --from swarm@example.com --to ops@example.com --smtp-user swarm \
         --smtp-password-file {path}/password"
    );
    shell(&format!("{create} --ca-file {path}/cert.pem mail smtp://localhost:2587")).ok();
    shell(&format!("{create} --ca-file {path}/cert.pem tls smtps://localhost:2465")).ok();
    shell(&format!("{create} untrusted smtp://localhost:2587")).ok();
    eventually("the mail server accepts a test", || {
        let outcome = shell("notification test tls");
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
    let error = shell("notification test untrusted").failure();
    assert!(error.contains("--ca-file"), "{error}");
    assert!(!error.contains("s3cret") && mail().matches("Subject:").count() == 1, "{error}");
    shell("notification rm tls untrusted").ok();
    shell("notification create --payload teams chat http://127.0.0.1:9000/hook").ok();
    shell("notification create --payload heartbeat alive http://127.0.0.1:9001/ping").ok();
    heartbeat.wait_for(&["GET /ping "]);

    let flags = "-d --constraint node.hostname==w1 --mount src=data$i,dst=/data";
    let deploy = format!(
        "for i in $(seq 10); do swarmctl service create --name app$i {flags} busybox sleep 1000 \
         || exit; done"
    );
    cluster.shell("m1", &deploy).ok();
    for index in 1..=10 {
        cluster.wait_running("m1", &format!("app{index}"), 1);
    }

    cluster.lab_command("fault", &["power-off", "w1"]).ok();
    eventually_within(Duration::from_secs(90), "both receivers have the message", || {
        let texts = [mail(), webhook.text()];
        let has_message = texts.iter().all(|text| text.contains("node w1: the node is down"));
        if has_message { Ok(()) } else { Err(texts.concat()) }
    });

    // The consequences began with the cause, so they would be due within the next scans.
    let sent_at = Instant::now();
    eventually("two more scans have passed", || {
        let counts =
            [mail().matches("Subject:").count() - 1, webhook.text().matches("POST ").count()];
        assert_eq!(counts, [1, 1], "{}", mail());
        if sent_at.elapsed() > Duration::from_secs(11) { Ok(()) } else { Err(String::new()) }
    });
    assert!(
        mail().contains("service app10") && mail().contains("Remedy: check that"),
        "{}",
        mail()
    );
}

#[test]
#[ignore = "needs root"]
fn new_leader_delivers_queued_notifications_and_has_the_history() {
    let cluster = Cluster::with_busybox(3, 0);
    let create = "echo key | swarmctl notification create --secret-file - ops \
                  http://127.0.0.1:9000/hook/t0ken";
    cluster.shell("m2", create).ok();
    let error = cluster.shell("m2", "swarmctl notification test ops").failure();
    assert!(error.contains("Connection refused") && !error.contains("t0ken"), "{error}");

    // The task runs on the leader, so its log is lost with that node.
    let leader = eventually("a leader is elected", || cluster.leader("m2"));
    let broken = format!(
        "swarmctl service create -d --name broken --restart-condition none \
         --constraint node.hostname=={leader} busybox sh -c 'echo last $((6 * 7)); exit 3'"
    );
    cluster.shell("m2", &broken).ok();
    eventually("the notification is queued", || {
        let pending = cluster.shell("m2", "swarmctl notification ls --format '{{.Pending}}'").ok();
        if pending.trim() == "1" { Ok(()) } else { Err(pending) }
    });

    let others: Vec<&str> = ["m1", "m2", "m3"].into_iter().filter(|node| *node != leader).collect();
    let task = cluster.shell("m2", "swarmctl service ps -q --no-trunc broken").ok();
    for node in &others {
        eventually("the follower has copied the failure", || has_copied(&cluster, node, &task));
    }
    let failures = cluster.shell("m2", "swarmctl doctor --since 168h broken").ok();
    assert!(failures.contains("non-zero exit (3)") && failures.contains("| last 42"), "{failures}");

    cluster.lab_command("kill", &[&leader]).ok();
    let listen = |node: &&str| Receiver::tcp(&cluster, node, 9000, Recorder::record_http);
    let receivers: Vec<Receiver> = others.iter().map(listen).collect();
    let text = eventually("the queued notification is delivered", || {
        let text: String = receivers.iter().map(Receiver::text).collect();
        if text.contains("service broken: ") { Ok(text) } else { Err(text) }
    });
    for part in ["POST /hook/t0ken ", "x-swarm-signature-256: sha256=", "exited with code 3"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    cluster.shell(others[0], "swarmctl notification test ops && swarmctl notification rm ops").ok();

    cluster.shell(others[0], "swarmctl service rm broken").ok();
    let after = cluster.shell(others[0], "swarmctl doctor --since 168h broken");
    assert!(after.stderr.contains("the leader has changed"), "{}", after.stderr);
    assert_eq!(after.ok(), failures);

    // The former leader starts with a damaged store, and without the events in its memory.
    fs::write(history_file(&cluster, &leader), "damaged").expect("failed to damage the store");
    cluster.lab().start(&leader).expect("failed to start node");
    eventually("the store is rebuilt", || has_copied(&cluster, &leader, &task));
    eventually("the events are listed once", || {
        let events = "swarmctl events --since 1h --until 0s -f service=broken -f event=create \
                      -f event=remove --format '{{.Action}}'";
        let actions = cluster.shell(&leader, events).stdout;
        if actions.lines().eq(["create", "remove"]) { Ok(()) } else { Err(actions) }
    });
}

fn history_file(cluster: &Cluster, node: &str) -> PathBuf {
    cluster.state_dir(node).join("cluster/raft/history/history.redb")
}

/// Checks a manager's own copy of the history. The API responds with that of the leader.
fn has_copied(cluster: &Cluster, node: &str, task_id: &str) -> Result<(), String> {
    let data = fs::read(history_file(cluster, node)).map_err(|error| error.to_string())?;
    assert!(!String::from_utf8_lossy(&data).contains("last 42"), "the log is not encrypted");

    // Only the key of a record is readable. That of a failure contains a hash of the task's ID.
    let hash = (swarm_api::id::stable_hash(task_id.trim()) as u32).to_le_bytes();
    let has_record = data.windows(hash.len()).any(|bytes| bytes == hash);
    if has_record { Ok(()) } else { Err(format!("{node} has no record of {task_id}")) }
}
