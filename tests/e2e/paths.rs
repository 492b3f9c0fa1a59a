//! Paths between nodes: NAT, relays, IPv6, changing addresses and dead tunnels.

use std::collections::BTreeSet;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{Cluster, Container, eventually};
use swarm_overlay_net::kernel::capture::Capture;

use crate::network::fetch_page;

const WIREGUARD_PROCESS: &str = "swarmd-wireguard";

/// Runs a web server on each of `nodes` on the network `net`, and returns the containers.
fn start_web<const N: usize>(cluster: &Cluster, nodes: [&str; N], flags: &str) -> [Container; N] {
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_web("web", &format!("--network net --mode global {flags}"));
    cluster.wait_running("m1", "web", N);
    nodes.map(|node| cluster.wait_container("web", node))
}

fn wait_reachable(from: &Container, to: &Container) {
    let address = to.address();
    eventually("the remote task serves its page", || fetch_page(from, &address));
}

/// Waits until the output of a command on m1 contains all of `expected`.
fn wait_output(cluster: &Cluster, command: &str, expected: &[&str]) {
    eventually(&format!("{command} prints {expected:?}"), || {
        let outcome = cluster.shell("m1", command);
        let output = format!("{}{}", outcome.stdout, outcome.stderr);
        if expected.iter().all(|text| output.contains(text)) { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs root"]
fn manager_relays_between_sites_with_the_same_address() {
    let sites = [
        "--site=m1:nat",
        "--site=w1:symmetric,subnet=192.168.1.0/24",
        "--site=w2:symmetric,subnet=192.168.1.0/24",
    ];
    let mut cluster = Cluster::with_network(1, 2, &sites);

    // The manager runs no task, and cannot reach its own public address.
    let public = cluster.address("m1");
    cluster.run_on_host("m1", &format!("ip route add blackhole {public}")).ok();
    cluster.lab().kill("m1").unwrap();
    cluster.lab().start("m1").unwrap();
    wait_output(&cluster, "swarmctl node inspect -f '{{.Status.State}}' m1", &["ready"]);
    let [first, second] = start_web(&cluster, ["w1", "w2"], "--constraint node.role==worker");

    let start_capture = || Capture::start(b"GET / HTTP");
    let capture = cluster.lab().run_in_netns("m1", start_capture).unwrap().unwrap();
    wait_reachable(&first, &second);
    wait_reachable(&second, &first);
    let captured = capture.finish();
    assert!(captured.frames > 0 && captured.frames_with_marker == 0, "{captured:?}");

    let verify = "swarmctl network verify --format '{{.From}} {{.To}} {{.PathMTU}} {{.Path}}' net";
    wait_output(&cluster, verify, &["w1 w2 1390 relay m1", "w2 w1 1390 relay m1"]);
    let inspect = "swarmctl node inspect --pretty w1";
    wait_output(&cluster, inspect, &["192.168.1.10", &cluster.address("w1"), "to w2 through m1"]);

    let renumbered = cluster.renumber("w1");
    wait_reachable(&second, &first);
    wait_output(&cluster, inspect, &[&renumbered]);

    cluster.shell("m1", "swarmctl network create --opt encrypted=false open").ok();
    cluster.create_idle("plain", "--network open --mode global --constraint node.role==worker");
    cluster.wait_running("m1", "plain", 2);
    wait_output(&cluster, "swarmctl network verify open", &["cannot cross the NAT"]);
    wait_output(&cluster, "swarmctl doctor", &["cluster port does not respond at its local"]);
}

#[test]
#[ignore = "needs root"]
fn restarted_tunnel_finds_a_silent_peer_behind_nat() {
    let cluster = Cluster::with_network(1, 1, &["--site=w1:symmetric"]);
    let [manager, worker] = start_web(&cluster, ["m1", "w1"], "");
    wait_reachable(&manager, &worker);
    wait_output(&cluster, "swarmctl network verify net && echo succeeded", &["succeeded"]);

    // An idle worker starts no handshake for minutes. The first byte is the type of the message.
    let drop_initiations = "nft 'add table inet silent; \
        add chain inet silent output { type filter hook output priority 0; }; \
        add rule inet silent output udp dport 4790 @th,64,8 1 drop'";
    cluster.run_on_host("w1", drop_initiations).ok();

    let tunnel = cluster.find_pid("m1", WIREGUARD_PROCESS).unwrap();
    kill(Pid::from_raw(tunnel), Signal::SIGKILL).unwrap();
    wait_reachable(&manager, &worker);
}

/// Waits until the requests to the service's virtual IP succeed and reach exactly `count` tasks.
fn wait_balanced(cluster: &Cluster, client: &Container, count: usize) {
    let format = "{{(index .Endpoint.VirtualIPs 0).Addr}}";
    let vip = cluster.ctl("m1", &["service", "inspect", "-f", format, "web"]).ok();
    let (vip, _) = vip.split_once('/').unwrap();

    eventually(&format!("the virtual IP selects {count} tasks"), || {
        let pages = (0..6).map(|_| fetch_page(client, vip));
        let pages = pages.collect::<Result<BTreeSet<String>, String>>()?;
        if pages.len() == count { Ok(()) } else { Err(format!("{pages:?}")) }
    });
}

/// Sends packets to all tasks of `plain`, until its name resolves to `count` of them.
fn wait_resolved(client: &Container, count: usize) {
    let script = "lookup() { nslookup -type=a $1 | sed -n 's/^Address: \\(10[.]\\)/\\1/p'; }; \
                  for task in $(lookup tasks.plain); do ping -c 1 -W 1 $task >/dev/null; done; \
                  lookup plain";
    eventually(&format!("the name resolves to {count} tasks"), || {
        let addresses = client.run(script).stdout;
        if addresses.lines().count() == count { Ok(()) } else { Err(addresses) }
    });
}

#[test]
#[ignore = "needs root"]
fn tasks_outlive_dead_paths_and_address_changes() {
    let mut cluster = Cluster::with_network(1, 2, &["--topology", "multihomed"]);
    let [manager, first, second] = start_web(&cluster, ["m1", "w1", "w2"], "");
    let task_ids = "swarmctl service ps -q web | sort";
    let original_tasks = cluster.shell("m1", task_ids).ok();
    wait_balanced(&cluster, &first, 3);

    cluster.lab_command("fault", &["block-port", "w2", "udp"]).ok();
    wait_balanced(&cluster, &first, 2);
    wait_output(&cluster, "swarmctl doctor", &["path to w2", "no other node answers"]);
    wait_output(&cluster, "swarmctl node ls", &["data path down"]);
    cluster.lab_command("heal", &[]).ok();
    wait_balanced(&cluster, &first, 3);

    // An unencrypted network has another port, and a name can balance instead of a virtual IP.
    cluster.shell("m1", "swarmctl network create --opt encrypted=false open").ok();
    cluster.create_idle("plain", "--network open --mode global --endpoint-mode dnsrr");
    cluster.wait_running("m1", "plain", 3);
    let client = cluster.wait_container("plain", "w1");
    wait_resolved(&client, 3);
    cluster.lab_command("fault", &["block-port", "w2", "udp/4789"]).ok();
    wait_resolved(&client, 2);
    cluster.lab_command("heal", &[]).ok();
    wait_resolved(&client, 3);
    cluster.shell("m1", "swarmctl service rm plain").ok();

    let hung = cluster.find_pid("w2", WIREGUARD_PROCESS).unwrap();
    kill(Pid::from_raw(hung), Signal::SIGSTOP).unwrap();
    // Small packets keep taking the fast path for a lease, so they prove nothing before this.
    eventually("the hung process is replaced", || {
        match cluster.find_pid("w2", WIREGUARD_PROCESS) {
            Ok(pid) if pid != hung => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    wait_reachable(&first, &second);

    // w2 misses the announcement of the only manager, and has to get the address from w1.
    cluster.lab_command("fault", &["block-new", "w2", "2377"]).ok();
    let address = cluster.renumber("m1");
    wait_reachable(&second, &manager);
    wait_output(&cluster, "swarmctl node inspect -f '{{.Status.Addr}}' m1", &[&address]);
    for worker in ["w1", "w2"] {
        eventually(&format!("{worker} has a session at the new address"), || {
            let info = cluster.ctl(worker, &["info"]).stdout;
            if info.contains(&format!("{address}:2377")) { Ok(()) } else { Err(info) }
        });
    }
    cluster.lab_command("heal", &[]).ok();

    let address = cluster.renumber("w1");
    wait_reachable(&second, &first);
    wait_output(&cluster, "swarmctl node inspect -f '{{.Status.Addr}}' w1", &[&address]);

    // The interface of w2 is replaced by one with another name and address, and later gets IPv6.
    let address = cluster.address("w2");
    let (prefix, _) = address.rsplit_once('.').unwrap();
    let replace = format!(
        "ip link set eth0 down && ip address flush dev eth0 && ip link set eth0 name ens3 up && \
         ip address add {prefix}.200/24 dev ens3"
    );
    cluster.run_on_host("w2", &replace).ok();
    let inspect = "swarmctl node inspect --pretty w2";
    wait_output(&cluster, inspect, &[&format!("{prefix}.200")]);
    wait_reachable(&first, &second);
    cluster.run_on_host("w2", "ip address add fd00:55::2/64 dev ens3 nodad").ok();
    wait_output(&cluster, inspect, &["fd00:55::2"]);

    wait_output(&cluster, "swarmctl doctor && echo succeeded", &["succeeded"]);
    assert_eq!(cluster.shell("m1", task_ids).ok(), original_tasks);

    // Without any address, the daemon still starts and names the remedy.
    cluster.lab().kill("m1").unwrap();
    cluster.run_on_host("m1", "ip address flush dev eth0").ok();
    cluster.lab().start("m1").unwrap();
    wait_output(&cluster, "swarmctl doctor", &["no longer assigned", "--advertise-addr"]);
}

#[test]
#[ignore = "needs root"]
fn ipv6_only_hosts_form_a_cluster() {
    let cluster = Cluster::with_network(1, 1, &["--topology", "ipv6"]);
    let [manager, worker] = start_web(&cluster, ["m1", "w1"], "");
    wait_reachable(&manager, &worker);

    let verify = "swarmctl network verify --format '{{.From}} {{.PathMTU}} {{.Path}}' net";
    wait_output(&cluster, verify, &["m1 1370 direct [fd", "w1 1370 direct [fd"]);
}
