//! Network policies on a real cluster: the measured reachability equals that of an independent model
//! on every path, and `network flows` and `doctor` agree with it.

mod model;
mod probe;
mod testbed;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use support::{DEFAULT_TIMEOUT, eventually};

use self::model::{CONFINED, End, METADATA_ADDRESS, Policies, Port, expect};
use self::probe::{ALLOWED_TIMEOUT, DENIED_TIMEOUT, Probe, run_all};
use self::testbed::{Testbed, serve_udp};

/// Environment variables with the number of generated policies, and the seed of the first.
const ROUNDS_VAR: &str = "SWARM_POLICY_ROUNDS";
const SEED_VAR: &str = "SWARM_POLICY_SEED";
/// One round for each way in which a policy takes effect.
const DEFAULT_ROUNDS: u64 = 3;
/// Number of probes per round that are compared with the verdict of `doctor --to`.
const EXPLAINED_PROBES: usize = 6;

#[test]
#[ignore = "needs root"]
fn measured_reachability_equals_the_model() {
    let setting = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first_seed: u64 = setting(SEED_VAR, 0);

    let testbed = Testbed::new();
    let mut run = Run { probes: testbed.probes(), testbed, totals: BTreeMap::new() };
    suggested_policy_allows_only_what_was_observed(&run);
    task_cannot_connect_before_its_policy(&run.testbed);

    // Without this round, a path that never works could pass for one that is always denied.
    let mut current = Policies::default();
    run.testbed.deploy(&current);
    run.settle(&[], &current);

    for round in 0..setting(ROUNDS_VAR, DEFAULT_ROUNDS) {
        let seed = first_seed + round;
        let mut random = StdRng::seed_from_u64(seed);
        let next = Policies::generate(&mut random, &run.testbed.subnets());
        eprintln!("{SEED_VAR}={seed}: {next:?}");

        match seed % 3 {
            0 => run.change(&current, &next),
            1 => run.change_and_replace_task(&current, &next),
            _ => run.change_during_restart(&current, &next),
        }
        run.compare_with_explain(&next, &mut random);
        current = next;
    }

    eprintln!("probes by path, as [denied, allowed]: {:?}", run.totals);
}

/// The cluster and its reachability matrix.
struct Run {
    testbed: Testbed,
    probes: Vec<Probe>,
    /// Numbers of denied and of allowed probes in the settled matrices, by path.
    totals: BTreeMap<&'static str, [u64; 2]>,
}

impl Run {
    fn change(&mut self, old: &Policies, new: &Policies) {
        self.check_during(&self.probes, &[old, new], || self.testbed.deploy(new));
        self.settle(&[old], new);
    }

    fn change_and_replace_task(&mut self, old: &Policies, new: &Policies) {
        // The task goes away, so only the denied connections to it have a certain result.
        let web = End::Task("shop_web");
        let mut probes = self.probes.clone();
        probes.retain(|probe| {
            let is_to_web = probe.hops.iter().any(|hop| hop.server == web);
            let is_denied = expect(&[old, new], &probe.hops) == Some(false);
            probe.hops[0].client != web && (!is_to_web || is_denied)
        });

        let old_pid = self.testbed.member("shop_web").container.pid;
        self.check_during(&probes, &[old, new], || {
            self.testbed.deploy(new);
            self.testbed.ctl("service update -d --force shop_web").ok();

            // The update waits until the new task has all ports of the old one.
            let containers = || self.testbed.cluster.service_containers("shop_web");
            serve_udp(&eventually("a new task runs", || {
                containers().into_iter().find(|task| task.pid != old_pid).ok_or_else(String::new)
            }));
            eventually("the old task stops", || match containers() {
                all if all.len() == 1 => Ok(()),
                all => Err(format!("{all:?}")),
            });
            self.testbed.cluster.wait_running("m1", "shop_web", 1);
        });

        self.testbed.add_tasks("shop_web");
        self.probes = self.testbed.probes();
        self.settle(&[], new);
    }

    fn change_during_restart(&mut self, old: &Policies, new: &Policies) {
        let lab = self.testbed.cluster.lab();
        lab.kill("w1").unwrap();
        self.check_during(&self.probes, &[old], || {
            let outcome = self.testbed.ctl("network flows --for 0s");
            assert_ne!(outcome.code, Some(0), "{outcome:?}");
            assert!(outcome.stderr.contains("flows of node w1 are missing"), "{outcome:?}");
        });

        self.check_during(&self.probes, &[old, new], || {
            self.testbed.deploy(new);
            lab.start("w1").unwrap();
            lab.wait_ready("w1", DEFAULT_TIMEOUT).unwrap();
        });
        self.settle(&[old], new);
    }

    /// Measures the matrix repeatedly while `action` runs. Fails at the first result that no mixture
    /// of `versions` explains.
    fn check_during(&self, probes: &[Probe], versions: &[&Policies], action: impl FnOnce() + Send) {
        let mut probes = probes.to_vec();
        probes.retain(|probe| expect(versions, &probe.hops).is_some());

        thread::scope(|scope| {
            let action = scope.spawn(action);
            loop {
                let wrong = self.measure(&probes, versions);
                assert!(wrong.is_empty(), "during a change: {}", describe(&wrong));
                if action.is_finished() {
                    break;
                }
            }
        });
    }

    /// Waits until the matrix equals that of `new`. Until then, nothing may work that both `new` and
    /// the `earlier` versions deny. Without earlier versions, any result is tolerated for a time.
    fn settle(&mut self, earlier: &[&Policies], new: &Policies) {
        let versions = [earlier, &[new]].concat();
        eventually("the matrix equals the model", || {
            let wrong = self.measure(&self.probes, &[new]);

            let is_leak = |probe: &Probe| expect(&versions, &probe.hops) == Some(false);
            let has_leak = !earlier.is_empty() && wrong.iter().any(|(probe, _)| is_leak(probe));
            assert!(!has_leak, "after a change: {}", describe(&wrong));
            if wrong.is_empty() { Ok(()) } else { Err(describe(&wrong)) }
        });

        for probe in &self.probes {
            let is_allowed = expect(&[new], &probe.hops) == Some(true);
            self.totals.entry(probe.path).or_default()[usize::from(is_allowed)] += 1;
        }
    }

    /// Runs `probes`, and returns those that contradict `versions`, each with whether it connected.
    fn measure<'p>(&self, probes: &'p [Probe], versions: &[&Policies]) -> Vec<(&'p Probe, bool)> {
        let is_allowed = |probe: &Probe| expect(versions, &probe.hops) == Some(true);
        let timeout =
            |probe: &Probe| if is_allowed(probe) { ALLOWED_TIMEOUT } else { DENIED_TIMEOUT };

        let results = probes.iter().zip(run_all(&self.testbed.cluster, probes, timeout));
        results.filter(|(probe, has_connected)| is_allowed(probe) != *has_connected).collect()
    }

    /// Compares the product's own model with that of the test, for a sample of the connections.
    fn compare_with_explain(&self, policies: &Policies, random: &mut StdRng) {
        let mut cases = Vec::new();
        for probe in &self.probes {
            let [hop] = probe.hops.as_slice() else { continue };
            let arguments = match (hop.client, hop.server, probe.target.ip()) {
                // The managers do not know the addresses on a bridge.
                _ if probe.path == "bridge" => continue,
                (_, End::Container, _) => continue,
                (End::Task(client), _, address) => format!("{client} --to {address}"),
                (End::Outside(client), End::Task(server), _) => format!("{server} --from {client}"),
                _ => continue,
            };
            let protocol = match hop.port {
                Port::Tcp(_) => "tcp",
                Port::Udp(_) => "udp",
                Port::Ping => continue,
            };
            cases.push((format!("{arguments} --port {}/{protocol}", probe.target.port()), probe));
        }

        for _ in 0..EXPLAINED_PROBES {
            let (arguments, probe) = cases.choose(random).unwrap();
            let output = self.testbed.ctl(&format!("doctor {arguments}")).ok();
            let is_allowed = expect(&[policies], &probe.hops) == Some(true);
            assert_eq!(output.starts_with("allowed"), is_allowed, "{arguments}: {output}");
        }
    }

    /// Returns the first probe of a path from a service to a TCP port of `server`.
    fn find(&self, path: &str, client: &'static str, server: End, port: u16) -> Probe {
        let is_wanted = |probe: &&Probe| {
            let hop = &probe.hops[0];
            (probe.path, hop.client, hop.server, hop.port)
                == (path, End::Task(client), server, Port::Tcp(port))
        };
        self.probes.iter().find(is_wanted).unwrap().clone()
    }

    /// Returns the first probe of a path on which the test machine connects to a node.
    fn find_entry(&self, path: &str) -> Probe {
        let from_outside = |probe: &&Probe| probe.path == path && probe.hops.len() == 1;
        self.probes.iter().find(from_outside).unwrap().clone()
    }
}

fn describe(wrong: &[(&Probe, bool)]) -> String {
    let mut text = format!("{} wrong results", wrong.len());
    for (probe, has_connected) in wrong.iter().take(40) {
        let result = if *has_connected { "LEAK" } else { "blocked" };
        let Probe { origin, path, target, hops, .. } = probe;
        text += &format!("\n{result}: {path} {target} from {origin:?}: {hops:?}");
    }
    text
}

/// Follows the guide: observes traffic, deploys the policy that `network flows` prints for it, and
/// looks at what that policy drops. Must run first, because earlier connections would be observed.
fn suggested_policy_allows_only_what_was_observed(run: &Run) {
    let Run { testbed, .. } = run;
    let (web, db) = (End::Task("shop_web"), End::Task("shop_db"));
    let [machine, machine6] = testbed.machine_addresses();
    let node = testbed.node_addresses("m1")[0];

    let wanted = [
        run.find("IPv6 virtual IP", "shop_web", db, 7301),
        run.find("egress", "shop_web", End::Outside(machine), 7302),
        run.find_entry("published port"),
        run.find_entry("route"),
    ];
    let unwanted = [
        run.find("virtual IP", "shop_web", db, 7302),
        run.find("task address", "ops_agent", web, 7301),
        run.find("IPv6 egress", "shop_db", End::Outside(machine6), 7301),
        run.find("egress", CONFINED, End::Outside(METADATA_ADDRESS.parse().unwrap()), 7301),
        run.find("node", CONFINED, End::NodeService(node), 7301),
        run.find_entry("IPv6 published port"),
        run.find_entry("host port"),
    ];
    let expect_results = |probes: &[Probe], expected: bool| {
        let timeout = if expected { ALLOWED_TIMEOUT } else { DENIED_TIMEOUT };
        let results = run_all(&testbed.cluster, probes, |_| timeout);
        if results.contains(&!expected) { Err(format!("{results:?}")) } else { Ok(()) }
    };

    eventually("the services respond", || expect_results(&wanted, true));
    let policy = testbed.ctl("network flows --for 0s --policy shop").ok();
    let deploy = |text: &str| {
        let (stack, file) = (testbed.file("shop.yaml"), testbed.file("policy.yaml"));
        fs::write(&file, text).unwrap();
        testbed.ctl(&format!("stack deploy -d -c {} -c {} shop", stack.display(), file.display()))
    };

    let (mut client, mut server) = open_connection(testbed);
    deploy(&policy).ok();
    eventually("the open connection is cut", || {
        client.write_all(b"?").unwrap();
        server.read(&mut [0; 64]).err().map(drop).ok_or_else(|| "data has arrived".to_owned())
    });

    // An invalid policy must leave this one in force.
    let line = policy.lines().position(|line| line.contains("proxy,port=7302")).unwrap() + 1;
    let error = deploy(&policy.replace("proxy,port=7302", "proxy,port=0")).failure();
    assert!(error.contains(&format!("policy.yaml:{line}:")), "{error}");
    eventually("other traffic is dropped", || expect_results(&unwanted, false));
    expect_results(&wanted, true).unwrap();

    let expected = [
        "shop_web shop_db 7301/tcp accepted".to_owned(),
        format!("shop_web {machine} 7302/tcp accepted"),
        format!("{machine} shop_web 7301/tcp accepted"),
        "(proxy) shop_web 7302/tcp accepted".to_owned(),
        "shop_web shop_db 7302/tcp dropped x-allow.egress of shop_web".to_owned(),
        "ops_agent shop_web 7301/tcp dropped x-allow.ingress of shop_web".to_owned(),
        format!("shop_db {machine6} 7301/tcp dropped x-allow.egress of shop_db"),
        format!("{CONFINED} {METADATA_ADDRESS} 7301/tcp dropped stack policy (metadata address)"),
        format!("{CONFINED} {node} 7301/tcp dropped stack policy (service of a node)"),
        format!("{machine6} shop_web 7301/tcp dropped x-allow.ingress of shop_web"),
        format!("{machine} shop_db 7302/tcp dropped x-allow.ingress of shop_db"),
    ];
    eventually("the flows are listed", || {
        let listed = list_flows(testbed, || drop(expect_results(&unwanted, false)));
        let is_complete = expected.iter().all(|row| listed.contains(row));
        if is_complete { Ok(()) } else { Err(format!("{listed:#?}")) }
    });

    let explained = testbed.ctl("doctor ops_agent --to shop_web --port 7301").ok();
    let remedy = "add \"service=ops_agent,port=7301\" to x-allow.ingress of shop_web";
    assert!(explained.starts_with("blocked") && explained.ends_with(remedy), "{explained}");

    // The probes of these commands must not mistake the policy for a fault.
    testbed.ctl("network verify").ok();
    let report = testbed.ctl("doctor -o json").stdout;
    for code in ["published-port", "route-port", "virtual-ip", "tasks"] {
        assert!(report.starts_with(['{', '[']), "{report}");
        assert!(!report.contains(&format!("{code}-unreachable")), "{report}");
    }
}

/// Returns both ends of a connection from `ops_agent` to `shop_web`.
fn open_connection(testbed: &Testbed) -> (TcpStream, TcpStream) {
    let web = testbed.member("shop_web");
    let address = (web.overlay.unwrap(), 7303);
    let listener = web.container.in_netns(|| TcpListener::bind(address)).unwrap();
    let client = testbed.member("ops_agent").container.in_netns(|| TcpStream::connect(address));

    let (server, _) = listener.accept().unwrap();
    server.set_read_timeout(Some(DENIED_TIMEOUT)).unwrap();
    (client.unwrap(), server)
}

/// Returns the rows of two concurrent recordings, which must both have them, while `traffic` repeats.
fn list_flows(testbed: &Testbed, traffic: impl Fn()) -> BTreeSet<String> {
    let record = || {
        let format = "{{.Client}} {{.Server}} {{.Port}} {{.Verdict}} {{.BlockedBy}}";
        let output = testbed.ctl(&format!("network flows --for 1s --format '{format}'")).ok();
        output.lines().map(|line| line.trim_end().to_owned()).collect::<BTreeSet<_>>()
    };

    thread::scope(|scope| {
        let recordings = [scope.spawn(record), scope.spawn(record)];
        while !recordings.iter().all(|recording| recording.is_finished()) {
            traffic();
        }
        let [first, second] = recordings.map(|recording| recording.join().unwrap());
        &first & &second
    })
}

/// Starts tasks that connect to a denied port as their first action, and then to an allowed one.
fn task_cannot_connect_before_its_policy(testbed: &Testbed) {
    let machine = testbed.machine_addresses()[0];
    let listeners = [0; 2].map(|port| TcpListener::bind((machine, port)).unwrap());
    let [denied, allowed] = listeners.each_ref().map(|socket| socket.local_addr().unwrap().port());

    let flags = format!("--mode global-job --allow-egress cidr={machine},port={allowed}");
    let script = format!("nc -w 1 {machine} {denied}; nc {machine} {allowed}");
    testbed.ctl(&format!("service create -d --name early {flags} busybox sh -c '{script}'")).ok();

    listeners.iter().for_each(|listener| listener.set_nonblocking(true).unwrap());
    for _ in testbed.cluster.lab().hosts() {
        eventually("a task connects", || listeners[1].accept().map_err(|e| e.to_string()));
    }
    assert_eq!(listeners[0].accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    testbed.ctl("service rm early").ok();
}
