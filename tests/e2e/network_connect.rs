//! Connecting running tasks to networks and disconnecting them.

use std::net::TcpListener;

use support::{Cluster, Container, eventually};

use crate::network;

/// Resolves `name` and fetches its page from inside a container.
fn fetch_page(from: &Container, name: &str) -> Result<String, String> {
    let address = from.resolve(name)?.pop_first().ok_or("no address")?;
    network::fetch_page(from, &address)
}

#[test]
#[ignore = "needs root"]
fn connect_and_disconnect_survive_daemon_restart() {
    let cluster = Cluster::with_busybox(1, 1);
    let ctl = |line: &str| cluster.shell("m1", &format!("swarmctl {line}"));
    ctl("network create --attachable lab").ok();
    ctl("network create own").ok();
    cluster.create_web("web", "--network lab --constraint node.hostname==w1");
    cluster.create_idle("probe", "--network own --constraint node.hostname==m1");
    cluster.create_idle("alone", "--constraint node.hostname==m1");
    for service in ["web", "probe", "alone"] {
        cluster.wait_running("m1", service, 1);
    }
    let (probe, web) = (cluster.wait_container("probe", "m1"), cluster.wait_container("web", "w1"));
    assert!(probe.resolve("web").is_err());
    // The command returns only after the container is connected.
    ctl("network connect --alias visitor lab probe.1").ok();
    let hostname = web.run("hostname").ok();
    assert_eq!(fetch_page(&probe, "web").unwrap(), hostname);
    let address = probe.addresses().pop().unwrap();
    eventually("the other node resolves the task's names", || {
        let both = [web.resolve("visitor")?, web.resolve("probe")?];
        let expected = [address.clone()].into();
        both.iter().all(|resolved| *resolved == expected).then_some(()).ok_or(format!("{both:?}"))
    });
    let listener = probe.in_netns(|| TcpListener::bind((address.as_str(), 80))).unwrap();
    let stream = web.in_netns(|| std::net::TcpStream::connect((address.as_str(), 80))).unwrap();
    drop((listener, stream));
    let error = ctl("network rm lab").failure();
    assert!(error.contains("in use"), "{error}");
    // A container that had no cluster network keeps its default route.
    ctl("network connect lab alone.1").ok();
    let alone = cluster.wait_container("alone", "m1");
    assert_eq!(fetch_page(&alone, "web").unwrap(), hostname);
    assert!(alone.run("ip route show default").ok().contains("eth0"));

    let daemon_pid = cluster.find_pid("m1", "swarmd").unwrap();
    cluster.lab().kill("m1").unwrap();
    cluster.lab().start("m1").unwrap();
    eventually("the daemon has restarted", || match cluster.find_pid("m1", "swarmd")? {
        pid if pid != daemon_pid => Ok(()),
        pid => Err(format!("still {pid}")),
    });
    assert_eq!(fetch_page(&probe, "web").unwrap(), hostname);
    eventually("the manager is available again", || {
        // An earlier attempt may have succeeded even though its response was lost.
        let outcome = ctl("network disconnect --force lab probe.1");
        if outcome.stderr.is_empty() { Ok(()) } else { Err(outcome.stderr) }
    });
    assert!(probe.resolve("web").is_err());
    assert_eq!(probe.addresses().len(), 1);
    eventually("the other node no longer resolves the alias", || match web.resolve("visitor") {
        Err(_) => Ok(()),
        Ok(resolved) => Err(format!("{resolved:?}")),
    });
    let error = ctl("network disconnect lab probe.1").failure();
    assert!(error.contains("task probe.1 is not connected to network lab"), "{error}");
    ctl("network disconnect -f lab probe.1").ok();
}
