//! The global tasks of a node that is marked down, as each node is just after a partition.

use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use support::{Cluster, Container, eventually};

/// Longer than the time for which even replaced tasks keep their routes.
const REQUEST_PERIOD: Duration = Duration::from_secs(6);
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs root"]
fn global_task_gets_replies_on_an_encrypted_network() {
    check_replies("");
}

#[test]
#[ignore = "needs root"]
fn global_task_gets_replies_on_an_unencrypted_network() {
    check_replies("--opt encrypted=false");
}

fn check_replies(network_flags: &str) {
    // An unencrypted network cannot cross NAT.
    let cluster = Cluster::on_lan(1, 1);
    cluster.shell("m1", &format!("swarmctl network create {network_flags} net")).ok();
    let create = "swarmctl service create -q --name peer --network net --mode global \
                  --stop-signal KILL busybox nc -ll -p 80 -e echo ok";
    cluster.shell("m1", create).ok();

    let on_manager = cluster.wait_container("peer", "m1");
    let on_worker = cluster.wait_container("peer", "w1");
    let manager_addr = server_address(&on_manager);
    let worker_addr = server_address(&on_worker);
    eventually("the tasks are connected", || {
        request(&on_worker, manager_addr).map_err(|error| error.to_string())
    });

    cluster.lab().kill("w1").unwrap();
    eventually("the worker is down", || {
        let state = cluster.ctl("m1", &["node", "inspect", "-f", "{{.Status.State}}", "w1"]).ok();
        if state == "down" { Ok(()) } else { Err(state) }
    });
    let start = Instant::now();
    while start.elapsed() < REQUEST_PERIOD {
        request(&on_worker, manager_addr).unwrap();
        request(&on_manager, worker_addr).unwrap();
        std::thread::sleep(REQUEST_INTERVAL);
    }

    // The route follows the path, although the worker never gets a new session.
    cluster.lab().disconnect("w1").unwrap();
    let error = request(&on_manager, worker_addr).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::HostUnreachable);

    cluster.lab().reconnect("w1").unwrap();
    request(&on_worker, manager_addr).unwrap();
}

/// Returns the container's own address in the network of the service.
fn server_address(container: &Container) -> SocketAddr {
    let vip = container.resolve("peer").unwrap().pop_first().unwrap();
    let socket = container.in_netns(|| std::net::UdpSocket::bind("0.0.0.0:0")).unwrap();
    socket.connect((vip, 80)).unwrap();
    SocketAddr::new(socket.local_addr().unwrap().ip(), 80)
}

fn request(client: &Container, server: SocketAddr) -> io::Result<()> {
    let mut stream = client.in_netns(|| TcpStream::connect_timeout(&server, REQUEST_TIMEOUT))?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    assert_eq!(response, "ok\n");
    Ok(())
}
