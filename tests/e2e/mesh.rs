//! Routing mesh and VIPs: client address preservation, port scoping, idle timeouts, and connection
//! draining when tasks stop.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use support::{Cluster, Container, eventually, get};

/// The client's local address and the source address observed by the server, or an error.
type ProbeResult = Result<(IpAddr, String), String>;

const IO_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs TCP and UDP servers in a container until the test exits. Both reply with the client's
/// address.
fn serve_peer_address(container: &Container, tcp_port: u16, udp_port: u16) {
    let (listener, socket) = container.in_netns(|| {
        let listener = TcpListener::bind(("0.0.0.0", tcp_port)).unwrap();
        (listener, UdpSocket::bind(("0.0.0.0", udp_port)).unwrap())
    });
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let peer = stream.peer_addr().map(|peer| peer.ip().to_string());
            let _ = stream.write_all(peer.unwrap_or_default().as_bytes());
        }
    });
    std::thread::spawn(move || {
        let mut buffer = [0; 16];
        while let Ok((_, peer)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(peer.ip().to_string().as_bytes(), peer);
        }
    });
}

fn probe_tcp(address: &str, port: u16) -> ProbeResult {
    let probe = || {
        let to = format!("{address}:{port}").parse().unwrap();
        let mut stream = TcpStream::connect_timeout(&to, IO_TIMEOUT)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        let mut observed = String::new();
        stream.read_to_string(&mut observed)?;
        Ok((stream.local_addr()?.ip(), observed))
    };
    probe().map_err(|error: std::io::Error| error.to_string())
}

fn probe_udp(address: &str, port: u16) -> ProbeResult {
    let probe = || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect((address, port))?;
        socket.set_read_timeout(Some(IO_TIMEOUT))?;
        socket.send(b"?")?;
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer)?;
        Ok((socket.local_addr()?.ip(), String::from_utf8_lossy(&buffer[..length]).into_owned()))
    };
    probe().map_err(|error: std::io::Error| error.to_string())
}

#[test]
#[ignore = "needs root"]
fn client_address_is_preserved_through_any_node() {
    let cluster = Cluster::on_lan(1, 2);
    cluster.shell("m1", "swarmctl network create net").ok();
    let flags = "--network net --publish 8090:80 --publish 5390:5300/udp";
    cluster.create_idle("seer", &format!("{flags} --constraint node.hostname==w1"));
    cluster.wait_running("m1", "seer", 1);
    serve_peer_address(&cluster.wait_container("seer", "w1"), 80, 5300);
    for node in ["m1", "w1", "w2"] {
        let address = cluster.address(node);
        for (port, probe) in [(8090, probe_tcp as fn(&str, u16) -> _), (5390, probe_udp)] {
            let check = |probe: fn(&str, u16) -> ProbeResult| {
                let (local, observed) = probe(&address, port)?;
                if local.to_string() == observed {
                    Ok(())
                } else {
                    Err(format!("client {local} was observed as {observed}"))
                }
            };
            eventually(&format!("port {port} of {node}"), || check(probe));
            // Test from the node itself and from another node.
            for from in [node, if node == "m1" { "w2" } else { "m1" }] {
                let result = cluster.lab().run_in_netns(from, || check(probe)).unwrap();
                assert_eq!(result, Ok(()), "port {port} of {node} from {from}");
            }
        }
        let loopback_result =
            cluster.lab().run_in_netns(node, || probe_tcp("127.0.0.1", 8090)).unwrap();
        loopback_result.unwrap();
    }
}

#[test]
#[ignore = "needs root"]
fn ports_respect_bind_address_and_local_mode() {
    let cluster = Cluster::with_busybox(1, 1);
    let on_w1 = "--constraint node.hostname==w1";
    let publish = "--publish 127.0.0.1:8091:80 --publish published=8092,target=80,mode=local";
    cluster.create_web("web", &format!("{publish} {on_w1}"));
    cluster.wait_running("m1", "web", 1);
    let get_on_node = |node: &str, address: &str, port| {
        cluster.lab().run_in_netns(node, || get(address, port)).map_err(|e| e.to_string())?
    };
    for node in ["m1", "w1"] {
        eventually(&format!("the loopback address of {node} responds"), || {
            get_on_node(node, "127.0.0.1", 8091)
        });
        get(&cluster.address(node), 8091).unwrap_err();
        get_on_node(node, &cluster.local_address(node), 8091).unwrap_err();
    }
    eventually("the task's node responds", || get(&cluster.address("w1"), 8092));
    get(&cluster.address("m1"), 8092).unwrap_err();
    let ports = cluster.shell("m1", "swarmctl service ls --format '{{.Ports}}'").ok();
    assert_eq!(ports, "*:8092->80/tcp, 127.0.0.1:8091->80/tcp");
    let output = cluster.shell("m1", "swarmctl service inspect --pretty web").ok();
    assert!(output.contains("127.0.0.1:8091 -> 80/tcp (ingress)"), "{output}");
    assert!(output.contains("8092 -> 80/tcp (local)"), "{output}");
    // A different service can publish the same port on another address.
    let m1_address = cluster.local_address("m1");
    cluster.create_web("other", &format!("--publish {m1_address}:8091:80 {on_w1}"));
    cluster.wait_running("m1", "other", 1);
    eventually("the other service responds", || get(&cluster.address("m1"), 8091));
    get_on_node("m1", "127.0.0.1", 8091).unwrap();
    let create = "swarmctl service create -d --name third --publish";
    let conflict = cluster.shell("m1", &format!("{create} 8091:80 busybox sleep 1")).failure();
    assert!(conflict.contains("8091") && conflict.contains("third"), "{conflict}");
    assert!(conflict.contains("'web'") || conflict.contains("'other'"), "{conflict}");
    for (port, reason) in [
        ("here:80:80", "expected an IP address"),
        ("80:80/sctp", "sctp ports is not supported"),
        ("published=80,target=80,host_ip=::1,proxy=v2", "must be published on IPv4"),
        ("published=80,target=80,proxy=v1", "must be v2"),
        ("published=80,target=80,protocol=udp,proxy=v2", "must be tcp"),
        ("published=80,target=80,mode=both", "'ingress', 'host' or 'local'"),
    ] {
        let error = cluster.shell("m1", &format!("{create} {port} busybox sleep 1")).failure();
        assert!(error.contains(reason), "{port}: {error}");
    }
}

#[test]
#[ignore = "needs root"]
fn idle_timeout_resets_connections_and_options_are_validated() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.shell("m1", "swarmctl network create net").ok();
    let flags = "--network net --idle-timeout 1s --lb-policy source-hash --publish 8093:80";
    cluster.create_idle("db", &format!("{flags} --constraint node.hostname==w1"));
    cluster.create_idle("client", "--network net --constraint node.hostname==m1");
    cluster.wait_running("m1", "db", 1);
    cluster.wait_running("m1", "client", 1);
    let listener = cluster.wait_container("db", "w1").in_netns(|| TcpListener::bind("0.0.0.0:80"));
    let listener = listener.unwrap();
    std::thread::spawn(move || {
        let open: Vec<TcpStream> = listener.incoming().flatten().collect();
        drop(open);
    });
    let client = cluster.wait_container("client", "m1");
    let virtual_address = client.resolve("db").unwrap().pop_first().unwrap();
    let check_reset = |address: &str, port: u16| {
        let mut stream = TcpStream::connect((address, port)).map_err(|e| e.to_string())?;
        // The read blocks until its timeout, which keeps the connection idle.
        stream.set_read_timeout(Some(Duration::from_millis(2500))).unwrap();
        let timeout = stream.read(&mut [0]).unwrap_err();
        assert_eq!(timeout.kind(), ErrorKind::WouldBlock, "{timeout}");
        stream.write_all(b"late").map_err(|e| e.to_string())?;
        match stream.read(&mut [0]) {
            Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    eventually("the idle connection to the VIP is reset", || {
        client.in_netns(|| check_reset(&virtual_address, 80))
    });
    eventually("the idle connection to the published port is reset", || {
        check_reset(&cluster.address("m1"), 8093)
    });
    let output = cluster.shell("m1", "swarmctl service inspect --pretty db").ok();
    assert!(output.contains("source-hash") && output.contains("1s"), "{output}");
    cluster.shell("m1", "swarmctl service update -d --idle-timeout 0s db").ok();
    let output = cluster.shell("m1", "swarmctl service inspect --pretty db").ok();
    assert!(!output.contains("Idle Timeout"), "{output}");
    let create = "swarmctl service create -d --name other";
    for (flags, reason) in [
        ("--lb-policy least-conn", "does not track connection counts per backend"),
        ("--lb-policy fastest", "round-robin, random or source-hash"),
        ("--idle-timeout 500ms", "whole seconds from 1s to 120h"),
        ("--idle-timeout 121h", "whole seconds from 1s to 120h"),
        ("--idle-timeout 1h --endpoint-mode dnsrr", "can't be used with dnsrr"),
    ] {
        let error = cluster.shell("m1", &format!("{create} {flags} busybox sleep 1")).failure();
        assert!(error.contains(reason), "{flags}: {error}");
    }
}

#[test]
#[ignore = "needs root"]
fn udp_flow_fails_over_to_running_task() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.shell("m1", "swarmctl network create net").ok();
    let flags = "--network net --replicas 2 --restart-condition none --publish 5394:5300/udp";
    cluster.create_idle("dns", flags);
    cluster.wait_running("m1", "dns", 2);
    let servers = cluster.service_containers("dns");
    for (number, server) in servers.iter().enumerate() {
        let socket = server.in_netns(|| UdpSocket::bind("0.0.0.0:5300")).unwrap();
        std::thread::spawn(move || {
            while let Ok((_, peer)) = socket.recv_from(&mut [0; 16]) {
                let _ = socket.send_to(number.to_string().as_bytes(), peer);
            }
        });
    }
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    socket.connect((cluster.address("m1"), 5394)).unwrap();
    let probe = || {
        socket.send(b"?").map_err(|e| e.to_string())?;
        let mut buffer = [0; 16];
        let length = socket.recv(&mut buffer).map_err(|e| e.to_string())?;
        String::from_utf8_lossy(&buffer[..length]).parse::<usize>().map_err(|e| e.to_string())
    };
    let first = eventually("a task responds", probe);
    assert_eq!(probe(), Ok(first), "a flow should stick to one task");
    let pid = nix::unistd::Pid::from_raw(servers[first].pid.try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).unwrap();
    eventually("the other task responds", || match probe()? {
        other if other != first => Ok(()),
        same => Err(format!("still {same}")),
    });
}

#[test]
#[ignore = "needs root"]
fn tasks_are_drained_before_being_killed() {
    let cluster = Cluster::with_busybox(1, 2);
    let health = "--health-cmd 'wget -qO- http://127.0.0.1/' --health-interval 200ms";
    let flags = "--publish 8095:80 --replicas 3 --update-order start-first --update-monitor 1ms \
                 --update-parallelism 0";
    // The stop signal is KILL, so any connection still routed to a stopping task would fail.
    cluster.create_web("web", &format!("{flags} {health}"));
    cluster.wait_running("m1", "web", 3);
    let addresses = ["m1", "w1", "w2"].map(|node| cluster.address(node));
    eventually("every node responds", || {
        addresses.iter().try_for_each(|address| get(address, 8095).map(drop))
    });
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let clients: Vec<_> = addresses
            .iter()
            .map(|address| {
                scope.spawn(|| {
                    let (mut sent, mut failed) = (0, Vec::new());
                    while !stop.load(Ordering::Relaxed) {
                        sent += 1;
                        failed.extend(get(address, 8095).err());
                    }
                    (sent, failed)
                })
            })
            .collect();
        let updates: Vec<_> =
            (0..3).map(|_| cluster.shell("m1", "swarmctl service update -q --force web")).collect();
        stop.store(true, Ordering::Relaxed);
        updates.into_iter().for_each(|update| drop(update.ok()));
        for client in clients {
            let (sent, failed) = client.join().unwrap();
            assert!(sent > 50, "{sent}");
            assert!(failed.is_empty(), "{} of {sent} failed: {failed:?}", failed.len());
        }
    });
}
