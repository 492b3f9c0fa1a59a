//! The cluster setting that opens and closes the managers' ports.

use std::net::TcpStream;
use std::process::{Command, Stdio};

use support::{BackgroundProcess, Cluster, Outcome, eventually};

use super::RemoteUser;

const API_PORT: u16 = 2376;
const UI_PORT: u16 = 8443;

fn wait_port(remote: &RemoteUser, node: &str, port: u16, is_open: bool) {
    let address = format!("{}:{port}", remote.cluster.address(node));
    eventually(&format!("{node}:{port} has open={is_open}"), || {
        let result = TcpStream::connect(&address);
        if result.is_ok() == is_open { Ok(()) } else { Err(format!("{result:?}")) }
    });
}

fn wait_problem(remote: &RemoteUser, is_reported: bool) {
    eventually(&format!("the unavailable port has reported={is_reported}"), || {
        let report = remote.ctl("admin", "doctor").stdout;
        let has_problem = report.contains("cannot be opened for remote access");
        if !report.is_empty() && has_problem == is_reported { Ok(()) } else { Err(report) }
    });
}

/// Waits until m1 serves the login page under the name that all managers share.
fn wait_login_page(remote: &RemoteUser) {
    let resolve = format!("swarm.test:{UI_PORT}:{}", remote.cluster.address("m1"));
    let url = format!("https://swarm.test:{UI_PORT}/");

    eventually("the web UI asks for a login", || {
        let mut curl = Command::new("curl");
        curl.args(["-ksS", "--noproxy", "*", "-w", "%{http_code}", "--resolve", &resolve, &url]);
        let outcome = Outcome::run(&mut curl);
        if outcome.stdout.ends_with("401") { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
}

#[test]
#[ignore = "needs root, curl"]
fn ports_follow_the_setting_and_the_role() {
    // The worker is promoted, so it must accept connections.
    let remote = RemoteUser::with_cluster(Cluster::on_lan(1, 1));
    let cluster = &remote.cluster;
    remote.add_client("admin", "--role admin");
    remote.wait_authorized("admin");
    wait_port(&remote, "m1", UI_PORT, false);
    wait_port(&remote, "w1", API_PORT, false);

    // Neither side of a conflict can take the port from the other.
    let create = "service create -d --replicas 0 --no-resolve-image";
    remote.ctl("admin", &format!("{create} --name web -p 9000:80 busybox")).ok();
    for (line, reason) in [
        ("cluster update --remote-ui 9000", "service web"),
        ("cluster update --remote-ui 2377", "cluster traffic"),
        ("cluster update --https-port 2376", "HTTP ingress"),
        ("service update -d --publish-add 2376:80 web", "remote access"),
    ] {
        let error = remote.ctl("admin", line).failure();
        assert!(error.contains(reason), "{line}: {error}");
    }

    let mut occupy = Command::new("busybox");
    occupy.args(["httpd", "-f", "-p", "8443"]).current_dir(remote.home.path());
    let other_program =
        cluster.lab().run_in_netns("m1", || BackgroundProcess::start(&mut occupy)).unwrap();
    wait_port(&remote, "m1", UI_PORT, true);
    remote.ctl("admin", "cluster update --remote-ui on --remote-name swarm.test").ok();
    wait_problem(&remote, true);
    drop(other_program);
    wait_login_page(&remote);
    wait_problem(&remote, false);

    for (command, is_manager) in [("promote", true), ("demote", false)] {
        cluster.ctl("m1", &["node", command, "w1"]).ok();
        wait_port(&remote, "w1", API_PORT, is_manager);
        wait_port(&remote, "w1", UI_PORT, is_manager);
    }

    let mut events = remote.command("admin", "events");
    let mut events = events.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    remote.wait_authorized("admin");
    remote.ctl("admin", "cluster update --remote-api off --remote-ui off").ok();
    wait_port(&remote, "m1", API_PORT, false);
    wait_port(&remote, "m1", UI_PORT, false);
    eventually("the open stream ends", || events.try_wait().unwrap().ok_or("it runs".to_owned()));
    events.wait().unwrap();
}
