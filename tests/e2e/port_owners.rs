//! Overlapping claims on the ports of a node, and ports on subnets and IPv6 addresses.

use std::net::{TcpListener, TcpStream};

use support::{Cluster, eventually, get};

const WEB: &str = "--stop-signal KILL busybox httpd -f -p 0.0.0.0:80 -h /etc";

/// Returns the hostname of the container that responds on a port.
fn responder(address: &str, port: u16) -> Result<String, String> {
    let body = support::fetch(address, port, "test/hostname")?;
    Ok(body.trim().to_owned())
}

fn wait_for_responder(address: &str, port: u16, expected: &str) {
    eventually(&format!("{expected} responds on {address} port {port}"), || {
        let name = responder(address, port)?;
        if name == expected { Ok(()) } else { Err(name) }
    });
}

#[test]
#[ignore = "needs root"]
fn earlier_owner_keeps_its_port_and_is_named() {
    let cluster = Cluster::with_network(1, 0, &["--site", "m1:ipv6"]);
    let lab = cluster.lab();
    let address = cluster.address("m1");
    let ipv6 = lab.ipv6_address("m1").unwrap().unwrap().to_string();

    let process = lab.run_in_netns("m1", || TcpListener::bind("0.0.0.0:7001")).unwrap().unwrap();
    let run = "swarmctl run -d --name early --hostname early -p 7000:80";
    let container = cluster.shell("m1", &format!("{run} {WEB}")).ok();

    let subnet = lab.subnet();
    let ports = format!("-p {address}:7000:80 -p 7001:80 -p {subnet}:7002:80 -p [::]:7002:80");
    let create = format!("swarmctl service create -q --name late --hostname late {ports} {WEB}");
    let outcome = cluster.shell("m1", &create);
    assert_eq!(outcome.code, Some(0), "{outcome:?}");

    let owner = format!("already used by container {}", &container[..12]);
    eventually("a change of the service names the owners", || {
        let outcome = cluster.shell("m1", "swarmctl service update -d --label-add a=b late");
        let has_owners =
            outcome.stderr.contains(&owner) && outcome.stderr.contains("by a host process");
        if has_owners { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
    assert!(cluster.shell("m1", "swarmctl doctor").stdout.contains(&owner));
    let error = cluster.shell("m1", &format!("swarmctl run -d -p 7002:80 {WEB}")).failure();
    assert!(error.contains("already allocated (by service late)"), "{error}");

    wait_for_responder(&address, 7002, "late");
    wait_for_responder(&ipv6, 7002, "late");
    assert!(get(&ipv6, 7000).is_err(), "a port should be open on IPv6 only on request");

    lab.kill("m1").unwrap();
    assert_eq!(responder(&ipv6, 7002).unwrap(), "late");
    lab.start("m1").unwrap();
    cluster.wait_running("m1", "late", 1);
    assert_eq!(responder(&address, 7000).unwrap(), "early");
    let _client = TcpStream::connect((address.as_str(), 7001)).unwrap();
    process.set_nonblocking(true).unwrap();
    eventually("the process gets its client", || process.accept().map_err(|e| e.to_string()));

    cluster.shell("m1", "swarmctl rm -f early").ok();
    drop(process);
    wait_for_responder(&address, 7000, "late");
    wait_for_responder(&address, 7001, "late");
}
