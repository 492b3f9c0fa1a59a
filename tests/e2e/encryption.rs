//! Encrypted networks: payloads never appear in plaintext on the wire, and encryption causes no
//! data loss.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{Cluster, Container, Relay, eventually};
use swarm_overlay_net::kernel::capture::{Capture, CaptureStats};

/// Marker that is sent over the networks and must not appear on the wire.
const MARKER: &[u8; 32] = b"plaintext-marker-0123456789abcde";
const IO_TIMEOUT: Duration = Duration::from_secs(3);
/// Name of the process that handles a node's encrypted networks.
const WIREGUARD_PROCESS: &str = "swarmd-wireguard";
/// Size in bytes of each generated chunk of a transfer.
const CHUNK_SIZE: usize = 1 << 20;

/// Starts a packet capture on a node's links.
fn start_capture(cluster: &Cluster, node: &str) -> Capture {
    cluster.lab().run_in_netns(node, || Capture::start(MARKER)).unwrap().unwrap()
}

/// Runs an echo server on port 9000 of a container until the test exits.
fn start_echo_server(container: &Container) {
    let listener = container.in_netns(|| TcpListener::bind("0.0.0.0:9000")).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut buffer = [0; MARKER.len()];
                while stream
                    .read_exact(&mut buffer)
                    .and_then(|()| stream.write_all(&buffer))
                    .is_ok()
                {}
            });
        }
    });
}

/// Opens a connection and performs one round trip.
fn round_trip(from: &Container, to: &str) -> Result<(), String> {
    let exchange = || -> std::io::Result<()> {
        let to = format!("{to}:9000").parse().unwrap();
        let mut stream = TcpStream::connect_timeout(&to, IO_TIMEOUT)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.write_all(MARKER)?;
        stream.read_exact(&mut [0; MARKER.len()])
    };
    from.in_netns(exchange).map_err(|error| error.to_string())
}

#[test]
#[ignore = "needs root"]
fn traffic_is_encrypted_across_joins_rotations_and_crashes() {
    let cluster = Cluster::unjoined(3);
    cluster.ctl("m1", &["init"]).ok();
    cluster.load_busybox("m1");
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "worker"]).ok();
    let join = |node: &str| {
        let manager = format!("{}:2377", cluster.address("m1"));
        cluster.ctl(node, &["join", "--token", &token, &manager]).ok();
    };
    join("m2");
    cluster.shell("m1", "swarmctl network create net").ok();
    let captures = ["m1", "m2", "m3"].map(|node| start_capture(&cluster, node));
    cluster.create_idle("all", "--network net --mode global");
    cluster.wait_running("m1", "all", 2);
    let (local, remote) =
        (cluster.wait_container("all", "m1"), cluster.wait_container("all", "m2"));
    start_echo_server(&remote);
    let address = remote.address();
    let (done, round_trips) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Keep traffic flowing during all the following steps.
            while !done.load(Ordering::Relaxed) {
                round_trips.fetch_add(
                    usize::from(round_trip(&local, &address).is_ok()),
                    Ordering::Relaxed,
                );
            }
        });
        join("m3");
        cluster.wait_running("m1", "all", 3);
        let third = cluster.wait_container("all", "m3");
        eventually("the new node can connect", || round_trip(&third, &address));
        cluster.shell("m1", "swarmctl network rotate-keys").ok();
        cluster.lab().kill("m2").expect("failed to kill daemon");
        eventually("traffic continues without the daemon", || round_trip(&third, &address));
        let original_pid = cluster.find_pid("m2", WIREGUARD_PROCESS).unwrap();
        cluster.lab().start("m2").expect("failed to start daemon");
        eventually("traffic continues after the daemon restart", || round_trip(&local, &address));
        assert_eq!(
            cluster.find_pid("m2", WIREGUARD_PROCESS),
            Ok(original_pid),
            "the daemon should adopt the running process"
        );
        kill(Pid::from_raw(original_pid), Signal::SIGKILL).unwrap();
        eventually("a new WireGuard process carries the traffic", || {
            match cluster.find_pid("m2", WIREGUARD_PROCESS)? {
                pid if pid == original_pid => Err("the old process is still running".to_owned()),
                _ => round_trip(&local, &address),
            }
        });
        done.store(true, Ordering::Relaxed);
    });
    assert!(round_trips.load(Ordering::Relaxed) > 0);
    support::assert_confined(cluster.find_pid("m2", WIREGUARD_PROCESS).unwrap(), 65526);
    for capture in captures {
        let captured = capture.finish();
        assert!(captured.frames > 0 && captured.frames_with_marker == 0, "{captured:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn verify_distinguishes_encrypted_from_plaintext_networks() {
    let cluster = Cluster::on_lan(1, 1);
    cluster.shell("m1", "swarmctl network create sealed").ok();
    cluster.shell("m1", "swarmctl network create --opt encrypted=false open").ok();
    let verify = |network: &str| {
        let format = "{{.From}} {{.To}} {{.Payload}} {{.SpoofedFrame}} {{.PathMTU}}";
        cluster.ctl("m1", &["network", "verify", "--format", format, network])
    };
    let unused = verify("sealed");
    assert!(unused.stderr.starts_with("no networks to verify"), "{unused:?}");
    cluster.create_idle("all", "--network sealed --network open --mode global");
    cluster.wait_running("m1", "all", 2);
    let expected = "m1 w1 unreadable rejected 1390\nw1 m1 unreadable rejected 1390";
    eventually("the encrypted network passes verification", || match verify("sealed") {
        outcome if outcome.stdout.trim() == expected => Ok(()),
        outcome => Err(format!("{outcome:?}")),
    });
    verify("sealed").ok();
    let expected = "m1 w1 readable rejected 1450\nw1 m1 readable rejected 1450";
    assert_eq!(verify("open").ok(), expected);
    let inspect = cluster.ctl("m1", &["network", "inspect", "-v", "sealed"]).ok();
    assert!(inspect.contains("\"PlaintextDetected\": false"), "{inspect}");
    assert!(inspect.contains("VXLAN in WireGuard 110 = 1390"), "{inspect}");
    let error = cluster.ctl("m1", &["network", "verify", "nowhere"]).failure();
    assert!(error.contains("nowhere not found"), "{error}");
    let (local, remote) =
        (cluster.wait_container("all", "m1"), cluster.wait_container("all", "w1"));
    start_echo_server(&remote);
    let captured: Vec<CaptureStats> = (remote.addresses().iter())
        .map(|address| {
            let capture = start_capture(&cluster, "m1");
            round_trip(&local, address).unwrap();
            capture.finish()
        })
        .collect();
    assert!(
        captured[0].frames_with_marker == 0 && captured[1].frames_with_marker > 0,
        "{captured:?}"
    );
}

/// Returns the expected byte at `offset` of a transfer.
fn expected_byte(offset: usize) -> u8 {
    ((offset as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8
}

/// Sends `length` bytes between two containers and verifies them on arrival.
fn transfer(from: &Container, to: &Container, length: usize) {
    let listener = to.in_netns(|| TcpListener::bind("0.0.0.0:9001")).unwrap();
    let target = format!("{}:9001", to.address());
    let mut sender = from.in_netns(|| TcpStream::connect(target)).unwrap();
    let (mut receiver, _) = listener.accept().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for start in (0..length).step_by(CHUNK_SIZE) {
                let chunk: Vec<u8> =
                    (start..length.min(start + CHUNK_SIZE)).map(expected_byte).collect();
                sender.write_all(&chunk).unwrap();
            }
            sender.shutdown(std::net::Shutdown::Write).unwrap();
        });
        let (mut offset, mut chunk) = (0, vec![0; CHUNK_SIZE]);
        loop {
            let count = receiver.read(&mut chunk).unwrap();
            let mismatch = (0..count).find(|n| chunk[*n] != expected_byte(offset + n));
            assert_eq!(mismatch, None, "corrupted data in chunk at offset {offset}");
            offset += count;
            if count == 0 {
                break;
            }
        }
        assert_eq!(offset, length, "unexpected number of bytes received");
    });
}

/// Returns the number of bytes to send in each direction. Set `SWARM_TRANSFER_MIB=1024` for a long
/// run.
fn transfer_size() -> usize {
    let mib = std::env::var("SWARM_TRANSFER_MIB").ok().and_then(|text| text.parse().ok());
    mib.unwrap_or(16) << 20
}

#[test]
#[ignore = "needs root"]
fn transfer_is_intact_over_lossy_reordering_link() {
    let cluster = Cluster::on_lan(1, 1);
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_idle("all", "--network net --mode global");
    cluster.wait_running("m1", "all", 2);
    let (local, remote) =
        (cluster.wait_container("all", "m1"), cluster.wait_container("all", "w1"));
    start_echo_server(&remote);
    eventually("the containers can connect", || round_trip(&local, &remote.address()));
    let relays = ["m1", "w1"].map(|node| Relay::start(&cluster, node));
    for (from, to) in [(&remote, &local), (&local, &remote)] {
        let start = std::time::Instant::now();
        transfer(from, to, transfer_size());
        println!("{} MiB in {:.1?}", transfer_size() >> 20, start.elapsed());
    }
    let relayed: usize = relays.into_iter().map(Relay::stop).sum();
    assert!(relayed > 2 * transfer_size() / 1400, "only {relayed} datagrams were relayed");
    eventually("the containers can connect", || round_trip(&local, &remote.address()));
    transfer(&local, &remote, 1 << 20);
}

#[test]
#[ignore = "needs root"]
fn node_behind_nat_is_reachable() {
    let cluster = Cluster::on_lan(1, 1);
    // Simulate NAT: rewrite the source of w1's packets, and drop unsolicited packets to w1's real
    // address. The rules use a separate conntrack zone, because NAT rules do not apply to flows
    // that are already tracked.
    let address = cluster.address("w1");
    let (prefix, _) = address.rsplit_once('.').unwrap();
    let nat_setup = format!(
        "ip address add {prefix}.250/32 dev eth0
         nft 'table ip translation {{
            chain before {{ type filter hook prerouting priority raw;
                iifname eth0 udp sport 4790 ct zone set 7; }}
            chain own {{ type filter hook output priority raw;
                oifname eth0 udp sport 4790 ct zone set 7; }}
            chain out {{ type nat hook postrouting priority srcnat;
                oifname eth0 udp sport 4790 snat to {prefix}.250:50000-50999; }}
            chain in {{ type filter hook input priority filter;
                iifname eth0 udp dport 4790 ct direction original drop; }}
         }}'"
    );
    cluster.run_on_host("w1", &nat_setup).ok();
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_idle("all", "--network net --mode global");
    cluster.wait_running("m1", "all", 2);
    let (local, remote) =
        (cluster.wait_container("all", "m1"), cluster.wait_container("all", "w1"));
    start_echo_server(&local);
    start_echo_server(&remote);
    eventually("the node behind NAT is reachable", || round_trip(&local, &remote.address()));
    eventually("the node behind NAT can reach its peer", || round_trip(&remote, &local.address()));
    transfer(&local, &remote, 1 << 20);
    let rules = cluster.run_on_host("w1", "nft list table ip translation").ok();
    assert!(rules.contains(".250"), "{rules}");
}
