//! Lookups in networks that contain a service with stack-scoped names.

use proptest::sample::{select, subsequence};
use swarm_api::{Annotations, stack};
use swarm_dns::{Catalog, LookupResult, lookup};

use super::*;

/// Names of the victims and of external hosts, in the spellings that an attacker may try.
const NAMES: &[&str] = &[
    "db",
    "DB.",
    "bank_db",
    "cache",
    "tasks.db",
    "tasks.cache",
    "db.shared",
    "cache.private",
    "bank_db.1.t1",
    "db-host",
    "_80._tcp.db",
    "api.example.com",
];

/// Creates a service with one task. The last octet of its virtual IP is `host`.
fn service(stack: &str, name: &str, network: &str, host: u8) -> EndpointAssignment {
    let task = Backend {
        task_name: format!("{name}.1.t1"),
        address: format!("10.0.2.{host}"),
        ready: true,
        ..Backend::default()
    };
    EndpointAssignment {
        id: format!("{name}/{network}"),
        service_name: name.into(),
        network_id: network.into(),
        stack: stack.into(),
        virtual_ip: format!("10.0.1.{host}"),
        declared_ports: vec![PortConfig { target: 80, ..PortConfig::default() }],
        backends: vec![task],
        ..EndpointAssignment::default()
    }
}

fn attacker(network: &str, aliases: &[&str], hostnames: &[&str]) -> EndpointAssignment {
    let mut endpoint = service("shop", "shop_web", network, 66);
    endpoint.aliases = aliases.iter().map(|name| (*name).to_owned()).collect();
    endpoint.backends[0].names = hostnames.iter().map(|name| (*name).to_owned()).collect();
    (endpoint.dns_scoped, endpoint.exported_names) = (true, vec!["shop_web".into()]);
    endpoint
}

/// Resolves names as a container of `stack` that is attached to all networks, the private one last.
fn resolver(
    attacker: Option<EndpointAssignment>,
    stack: &str,
) -> impl Fn(&str) -> LookupResult + use<> {
    let mut db = service("bank", "bank_db", "shared", 1);
    (db.aliases, db.backends[0].names) = (vec!["db".into()], vec!["db-host".into()]);
    let endpoints = [db, service("", "cache", "private", 2)].into_iter().chain(attacker);
    let endpoints = endpoints.map(|endpoint| (endpoint.id.clone(), Arc::new(endpoint))).collect();
    let (assignments, catalog) =
        (Assignments { endpoints, ..Assignments::default() }, Catalog::default());
    let networks =
        [("shop_default", "shop"), ("shared", ""), ("private", "")].map(|(id, owner)| {
            let labels = [(stack::NAMESPACE_LABEL.to_owned(), owner.to_owned())].into();
            let annotations = Some(Annotations { name: id.into(), labels });
            let spec = Some(NetworkSpec { annotations, ..NetworkSpec::default() });
            let network = NetworkAssignment { id: id.into(), name: id.into(), spec, ..fixture().1 };
            catalog.set_zone(id, zone_for(&assignments, &network, "n1"));
            id.to_owned()
        });
    let zones = catalog.visible_zones(stack, &networks);
    move |name| lookup(&zones, name, "ANY".parse().unwrap())
}

#[test]
fn private_alias_resolves_in_stack_and_as_fallback() {
    let expected = LookupResult::Addresses(vec![ip("10.0.1.66")]);
    let on = |network| Some(attacker(network, &["web"], &[]));
    assert_eq!(resolver(on("shared"), "shop")("web"), expected);
    assert_eq!(resolver(on("shared"), "bank")("web"), LookupResult::Unknown);
    assert_eq!(resolver(on("shared"), "bank")("shop_web"), expected);
    assert_eq!(resolver(on("shop_default"), "")("web"), expected);
}

proptest! {
    #[test]
    fn scoped_service_does_not_affect_other_names(
        network in select(&["shared", "shop_default"][..]),
        client in select(&["", "bank", "blog"][..]),
        aliases in subsequence(NAMES, 0..NAMES.len()),
        hostnames in subsequence(NAMES, 0..NAMES.len()),
        pending_delete: bool,
    ) {
        let mut attacker = attacker(network, &aliases, &hostnames);
        attacker.pending_delete = pending_delete;
        let (expected, actual) = (resolver(None, client), resolver(Some(attacker), client));
        for name in NAMES {
            prop_assert_eq!(actual(name), expected(name), "{}", name);
        }
    }
}
