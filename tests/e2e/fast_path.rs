//! The fast path in a cluster. The tests of `swarm-overlay-net` cover its details.

use std::net::UdpSocket;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use support::{Cluster, Container, eventually};

use crate::network::fetch_page;

/// Number of requests in a measurement. Each sends several packets, and a probe only one.
const REQUESTS: u64 = 20;
const DATAGRAM_INTERVAL: Duration = Duration::from_millis(2);
const DATAGRAM_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the column FAST PATH for the path between the nodes of two containers.
fn fast_path(cluster: &Cluster, network: &str, from: &Container, to: &Container) -> String {
    let format = "{{.From}} {{.To}} {{.FastPath}}";
    let rows = cluster.ctl("m1", &["network", "verify", "--format", format, network]).stdout;
    let nodes = format!("{} {} ", from.node, to.node);
    rows.lines().find_map(|row| row.strip_prefix(&nodes)).unwrap_or_default().to_owned()
}

fn parse_sent_packets(status: String) -> Result<u64, String> {
    let count = status.strip_prefix("yes, ").and_then(|rest| rest.split(' ').next()?.parse().ok());
    count.ok_or(status)
}

/// Waits until the counters rise with the requests from `client` to the web server in `server`.
pub fn wait_for_fast_path(
    cluster: &Cluster,
    network: &str,
    client: &Container,
    server: &Container,
) {
    let address = server.address();
    let sent_packets = || parse_sent_packets(fast_path(cluster, network, client, server));
    eventually("requests take the fast path", || {
        let before = sent_packets()?;
        for _ in 0..REQUESTS {
            fetch_page(client, &address)?;
        }
        let sent = sent_packets()?.saturating_sub(before);
        if sent >= REQUESTS { Ok(()) } else { Err(format!("{sent} packets")) }
    });
}

/// Runs `work` while two containers exchange small datagrams, and asserts that none is lost.
fn without_loss([first, second]: &[Container; 2], work: impl FnOnce()) {
    let sockets = [first, second].map(|container| {
        let address = container.address();
        let socket = container.in_netns(|| UdpSocket::bind((address.as_str(), 0))).unwrap();
        socket.set_read_timeout(Some(DATAGRAM_TIMEOUT)).unwrap();
        socket
    });

    let (running, stopped) = mpsc::channel::<()>();
    let stream = std::thread::spawn(move || {
        while stopped.recv_timeout(DATAGRAM_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            for (from, to) in [(&sockets[0], &sockets[1]), (&sockets[1], &sockets[0])] {
                from.send_to(b"?", to.local_addr().unwrap()).unwrap();
                to.recv(&mut [0; 8]).expect("no datagram should be lost");
            }
        }
    });

    work();
    drop(running);
    stream.join().unwrap();
}

#[test]
#[ignore = "needs root"]
fn is_the_default_with_and_without_encryption() {
    let cluster = Cluster::on_lan_with_flags(1, 1, "--fast-path=true");
    let [plain, secure] =
        [("plain", "--opt encrypted=false"), ("secure", "")].map(|(name, flags)| {
            cluster.shell("m1", &format!("swarmctl network create {flags} {name}")).ok();
            cluster.create_web(name, &format!("--network {name} --mode global"));
            cluster.wait_running("m1", name, 2);
            ["m1", "w1"].map(|node| cluster.wait_container(name, node))
        });

    wait_for_fast_path(&cluster, "plain", &plain[0], &plain[1]);
    wait_for_fast_path(&cluster, "secure", &secure[0], &secure[1]);

    cluster.shell("m1", "swarmctl cluster update --inline-encryption=false").ok();
    eventually("the tunnel has taken over", || {
        let status = fast_path(&cluster, "secure", &secure[0], &secure[1]);
        if status == "no, inline encryption is off" { Ok(()) } else { Err(status) }
    });
    cluster.shell("m1", "swarmctl cluster update --inline-encryption").ok();
    wait_for_fast_path(&cluster, "secure", &secure[0], &secure[1]);

    without_loss(&plain, || {
        without_loss(&secure, || {
            wait_for_fast_path(&cluster, "plain", &plain[1], &plain[0]);
            wait_for_fast_path(&cluster, "secure", &secure[1], &secure[0]);
            cluster.lab().kill("w1").unwrap();
            cluster.lab().start("w1").unwrap();
            wait_for_fast_path(&cluster, "secure", &secure[0], &secure[1]);
        });
    });
}

#[test]
#[ignore = "needs root"]
fn policy_and_rolling_update_apply_on_the_shortcut() {
    let cluster = Cluster::on_lan_with_flags(1, 1, "--fast-path=true");
    cluster.shell("m1", "swarmctl network create net").ok();
    for name in ["client", "stranger"] {
        cluster.create_idle(name, "--network net --constraint node.hostname==m1");
        cluster.wait_running("m1", name, 1);
    }
    cluster.create_web("web", "--network net --constraint node.hostname==w1");
    cluster.wait_running("m1", "web", 1);

    let [client, stranger] = ["client", "stranger"].map(|name| cluster.wait_container(name, "m1"));
    let old = cluster.wait_container("web", "w1");
    wait_for_fast_path(&cluster, "net", &stranger, &old);

    let update = "swarmctl service update -d";
    cluster.shell("m1", &format!("{update} --allow-ingress service=client,port=80 web")).ok();
    let address = old.address();
    eventually("the stranger is denied", || match fetch_page(&stranger, &address) {
        Ok(page) => Err(page),
        Err(_) => Ok(()),
    });
    wait_for_fast_path(&cluster, "net", &client, &old);

    let vip = eventually("web has an address", || client.resolve("web")).pop_first().unwrap();
    let old_page = fetch_page(&client, &vip).unwrap();
    let health = "--health-cmd 'wget -qO- http://127.0.0.1/' --health-start-period 30s \
                  --health-start-interval 100ms";
    cluster.shell("m1", &format!("{update} --update-order start-first {health} web")).ok();
    let new = eventually("the new task has taken over", || {
        let page = fetch_page(&client, &vip).expect("no request should fail during the update");
        match cluster.service_containers("web").as_slice() {
            [only] if only.pid != old.pid && page != old_page => Ok(only.clone()),
            containers => Err(format!("{containers:?}")),
        }
    });

    wait_for_fast_path(&cluster, "net", &client, &new);
    assert!(fetch_page(&stranger, &new.address()).is_err());
}
