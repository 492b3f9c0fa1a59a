use proptest::prelude::*;
use swarm_api::NetworkSpec;

mod scoped;

use super::*;
use crate::networks::plan::tests::fixture;

fn zone_for(assignments: &Assignments, network: &NetworkAssignment, local_id: &str) -> Zone {
    NetworkRecords::new(assignments, &Arc::new(network.clone()), Id::new(local_id)).1
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[test]
fn service_name_resolves_to_vip_and_ready_tasks() {
    let (assignments, network) = fixture();
    let zone = zone_for(&assignments, &network, "n1");
    let vip = [ip("10.0.1.2")];
    assert_eq!(zone.addresses("stack_web"), Some(vip.as_slice()));
    assert_eq!(zone.addresses("web"), Some(vip.as_slice()));
    assert_eq!(zone.addresses("tasks.web").unwrap().len(), 2);
    assert!(zone.addresses("web.1.t3").is_none());
}

#[test]
fn service_name_takes_precedence_over_hostname() {
    let (mut assignments, network) = fixture();
    let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    for task in &mut endpoint.backends {
        task.names = vec![format!("host-{}", task.task_id), "Web".into()];
    }
    let zone = zone_for(&assignments, &network, "n1");
    assert_eq!(zone.addresses("host-t1"), Some([ip("10.0.1.5")].as_slice()));
    assert_eq!(zone.addresses("web"), Some([ip("10.0.1.2")].as_slice()));
}

#[test]
fn dotted_hostname_is_hidden_from_other_stacks() {
    let (mut assignments, network) = fixture();
    for (stack, is_visible) in [("", true), ("red", false)] {
        let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
        endpoint.stack = stack.into();
        endpoint.backends[0].names = vec!["API.example.com".into(), "host".into()];
        let zone = zone_for(&assignments, &network, "n1");
        assert!(zone.addresses("host").is_some());
        assert_eq!(zone.addresses("api.example.com").is_some(), is_visible, "{stack}");
        let mut scoped = zone.stacks().map(|(_, scoped)| scoped.addresses("api.example.com"));
        assert!(scoped.all(|addresses| addresses.is_some()), "{stack}");
    }
}

#[test]
fn srv_records_use_port_number_and_name() {
    let (mut assignments, network) = fixture();
    let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    endpoint.declared_ports =
        vec![PortConfig { name: "http".into(), target: 8080, ..PortConfig::default() }];
    let zone = zone_for(&assignments, &network, "n1");
    for name in ["_8080._tcp.web", "_http._tcp.web", "_http._tcp.stack_web"] {
        let servers = zone.srv_records(name).unwrap();
        assert_eq!((servers.len(), servers[0].port), (1, 8080), "{name}");
    }
    assert_eq!(zone.srv_records("_http._tcp.tasks.web").unwrap().len(), 2);
    Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap()).virtual_ip.clear();
    assert_eq!(
        zone_for(&assignments, &network, "n1").srv_records("_http._tcp.web").unwrap().len(),
        2
    );
}

#[test]
fn ingress_network_has_no_records() {
    let (assignments, mut network) = fixture();
    network.spec = Some(swarm_api::NetworkSpec { ingress: true, ..Default::default() });
    let zone = zone_for(&assignments, &network, "n1");
    assert!(zone.addresses("web").is_none() && zone.reverse_lookup(ip("10.0.1.5")).is_none());
}

#[test]
fn ipv6_network_has_dual_stack_records() {
    let (assignments, mut network) = fixture();
    network.subnet6 = "fd00:1::/64".into();
    network.gateway6 = "fd00:1::1".into();
    let zone = zone_for(&assignments, &network, "n1");
    assert_eq!(zone.addresses("web").unwrap(), [ip("10.0.1.2"), ip("fd00:1::a00:102")]);
    assert_eq!(zone.addresses("tasks.web").unwrap().len(), 4);
    assert_eq!(zone.reverse_lookup(ip("fd00:1::a00:105")), Some("web.1.t1"));
}

#[test]
fn starting_task_is_resolvable_and_used_as_fallback() {
    let (mut assignments, network) = fixture();
    let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    endpoint.virtual_ip.clear();
    endpoint.backends[2].starting = true;
    let zone = zone_for(&assignments, &network, "n1");
    assert_eq!(zone.addresses("web.1.t3"), Some([ip("10.0.1.7")].as_slice()));
    assert_eq!(zone.addresses("tasks.web").unwrap().len(), 3);
    assert_eq!(zone.addresses("web").unwrap(), [ip("10.0.1.5"), ip("10.0.1.6")]);
    let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    endpoint.backends.iter_mut().for_each(|task| task.ready = false);
    assert_eq!(zone_for(&assignments, &network, "n1").addresses("web").unwrap(), [ip("10.0.1.7")]);
}

#[test]
fn stopping_task_keeps_names_until_reused() {
    let (mut assignments, network) = fixture();
    let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    endpoint.backends[2].names = vec!["host".into()];
    let zone = zone_for(&assignments, &network, "n1");
    assert_eq!(zone.addresses("web.1.t3"), Some([ip("10.0.1.7")].as_slice()));
    assert_eq!(zone.addresses("host"), Some([ip("10.0.1.7")].as_slice()));
    assert_eq!(zone.addresses("tasks.web").unwrap().len(), 2);
    let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    endpoint.backends[0].names = vec!["host".into()];
    let zone = zone_for(&assignments, &network, "n1");
    assert_eq!(zone.addresses("host"), Some([ip("10.0.1.5")].as_slice()));
}

#[test]
fn stack_resolves_its_own_service_on_name_conflict() {
    let (mut assignments, network) = fixture();
    let one = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    one.stack = "red".into();
    let mut other = one.clone();
    (other.stack, other.virtual_ip) = ("blue".into(), "10.0.1.9".into());
    other.backends.clear();
    assignments.endpoints.insert("s2/net1".into(), other.into());
    let zone = zone_for(&assignments, &network, "n1");
    assert_eq!(zone.addresses("web").unwrap().len(), 2);
    for (stack, address) in [("red", "10.0.1.2"), ("blue", "10.0.1.9")] {
        let (_, scoped) = zone.stacks().find(|(name, _)| *name == stack).unwrap();
        assert_eq!(scoped.addresses("web"), Some([ip(address)].as_slice()), "{stack}");
    }
}

#[test]
fn removed_service_keeps_name_until_reused() {
    let (mut assignments, network) = fixture();
    let old = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
    old.pending_delete = true;
    let new = EndpointAssignment {
        virtual_ip: "10.0.1.9".into(),
        pending_delete: false,
        backends: Vec::new(),
        ..old.clone()
    };
    assert_eq!(
        zone_for(&assignments, &network, "n1").addresses("web"),
        Some([ip("10.0.1.2")].as_slice())
    );
    assignments.endpoints.insert("s2/net1".into(), new.into());
    assert_eq!(
        zone_for(&assignments, &network, "n1").addresses("web"),
        Some([ip("10.0.1.9")].as_slice())
    );
}

/// Generates endpoints from a small set of names, so that service names, aliases and hostnames
/// collide.
fn endpoint() -> impl Strategy<Value = EndpointAssignment> {
    let backend = (0u8..6, 0u8..4, 0u8..3).prop_map(|(address, host, state)| Backend {
        task_id: format!("t{address}"),
        task_name: format!("task-{address}"),
        address: format!("10.0.1.{address}"),
        names: vec![format!("n{host}")],
        node_id: format!("node-{}", address % 2),
        ready: state == 1,
        starting: state == 2,
        ..Backend::default()
    });
    let backends = proptest::collection::vec(backend, 0..4);
    (0u8..4, 0u8..4, any::<bool>(), backends).prop_map(|(name, alias, is_virtual, backends)| {
        EndpointAssignment {
            service_name: format!("n{name}"),
            aliases: vec![format!("N{alias}")],
            network_id: "net1".into(),
            virtual_ip: if is_virtual { format!("10.0.2.{name}") } else { String::new() },
            declared_ports: vec![PortConfig { target: 80, ..PortConfig::default() }],
            stack: ["", "red", "blue"][usize::from(name % 3)].into(),
            pending_delete: alias == 3,
            dns_scoped: alias == 2,
            backends,
            ..EndpointAssignment::default()
        }
    })
}

proptest! {
    #[test]
    fn incremental_updates_match_full_zone(
        changes in proptest::collection::vec(
            (0u8..4, proptest::option::of(endpoint()), any::<bool>()), 1..20),
        bridge: bool, ipv6: bool,
    ) {
        let (mut assignments, mut network) = (Assignments::default(), fixture().1);
        if bridge {
            network.spec = Some(NetworkSpec { driver: "bridge".into(), ..Default::default() });
        }
        if ipv6 {
            (network.subnet6, network.gateway6) = ("fd00:1::/64".into(), "fd00:1::1".into());
        }
        let network = Arc::new(network);
        let local_id = Id::new("node-1");
        let (mut records, mut zone) = NetworkRecords::new(&assignments, &network, local_id);
        for (id, mut endpoint, only_backends) in changes {
            let old = assignments.endpoints.get(&id.to_string()).filter(|_| only_backends);
            if let (Some(old), Some(new)) = (old, &mut endpoint) {
                let backends = std::mem::take(&mut new.backends);
                *new = EndpointAssignment { backends, ..EndpointAssignment::clone(old) };
            }
            match endpoint {
                Some(new) => drop(assignments.endpoints.insert(id.to_string(), new.into())),
                None => drop(assignments.endpoints.remove(&id.to_string())),
            }
            match records.update(&assignments, &network, local_id) {
                ZoneUpdate::Change(change) => zone.apply(change),
                ZoneUpdate::Full(_) => prop_assert!(false,
                    "unchanged network should not produce a full update"),
            }
            prop_assert_eq!(&zone, &NetworkRecords::new(&assignments, &network, local_id).1);
        }
    }
}

/// Adds a container that `node` attached at store version `claimed_at`, with a public and a
/// node-local name.
fn attach(assignments: &mut Assignments, node: &str, claimed_at: u64, address: &str) {
    let container = Backend {
        node_id: node.into(),
        address: address.into(),
        names: vec!["db".into(), "web".into(), "host".into()],
        local_names: vec![format!("{node}.example.com")],
        claimed_at,
        ready: true,
        ..Backend::default()
    };
    let (network_id, backends) = ("net1".into(), vec![container]);
    let endpoint = EndpointAssignment { network_id, backends, ..EndpointAssignment::default() };
    assignments.endpoints.insert(format!("{node}/net1"), endpoint.into());
}

#[test]
fn attached_container_cannot_hijack_names() {
    let (mut assignments, network) = fixture();
    Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap()).backends[0].names =
        vec!["host".into()];
    attach(&mut assignments, "victim", 5, "10.0.1.50");
    attach(&mut assignments, "attacker", 6, "10.0.1.40");
    for (node, db) in [("n1", "10.0.1.50"), ("victim", "10.0.1.50"), ("attacker", "10.0.1.40")] {
        let zone = zone_for(&assignments, &network, node);
        assert_eq!(zone.addresses("web").unwrap(), [ip("10.0.1.2")]);
        assert_eq!(zone.addresses("host").unwrap(), [ip("10.0.1.5")]);
        assert_eq!(zone.attached_claim("db").unwrap().addresses, [ip(db)], "{node}");
        assert_eq!(zone.attached_claim("attacker.example.com").is_some(), node == "attacker");
    }
}

#[test]
fn service_names_take_precedence_over_attachment_names() {
    let (mut assignments, network) = fixture();
    let backend = Backend {
        task_name: "db".into(),
        address: "10.0.1.9".into(),
        names: vec!["db".into(), "web".into(), "c0ffeec0ffee".into()],
        ready: true,
        ..Backend::default()
    };
    let (id, network_id) = (format!("n2/{}", network.id), network.id.clone());
    let backends = vec![backend];
    let endpoint = EndpointAssignment { network_id, backends, ..Default::default() };
    assignments.endpoints.insert(id, endpoint.into());
    let (_, zone) = NetworkRecords::new(&assignments, &Arc::new(network), Id::new("n1"));
    let address = "10.0.1.9".parse().unwrap();
    for name in ["db", "c0ffeec0ffee"] {
        assert_eq!(zone.attached_claim(name).unwrap().addresses, [address], "{name}");
    }
    assert!(!zone.addresses("web").unwrap().contains(&address));
    assert_eq!(zone.reverse_lookup(address), Some("db"));
}
