//! Tests for subnet, address and port allocation.

use std::collections::BTreeSet;

use swarm_api::id::Id;
use swarm_api::{EndpointMode, IpamConfig};

use super::*;

mod host_routes;

fn get_network(world: &World, id: &str) -> Network {
    world.store.view().get::<Network>(Id::new(id)).cloned().unwrap()
}

fn add_subnet(spec: &mut NetworkSpec, subnet: &str) {
    spec.ipam.push(IpamConfig { subnet: subnet.into(), ..Default::default() });
}

/// Returns the addresses of all services, nodes and non-terminal tasks.
fn addresses(world: &World) -> Vec<(String, String)> {
    let view = world.store.view();
    let vips = view.all::<Service>().flat_map(|s| &s.endpoint).flat_map(|e| &e.virtual_ips);
    let vips = vips.map(|v| (v.network_id.clone(), v.address.clone()));
    let nodes = view.all::<Node>().flat_map(|n| &n.attachments);
    let nodes = nodes.map(|a| (a.network_id.clone(), a.address.clone()));
    let live = view.all::<Task>().filter(|t| !t.is_terminal()).flat_map(|t| &t.networks);
    let tasks = live.map(|a| (a.network_id.clone(), a.address.clone()));
    vips.chain(nodes).chain(tasks).filter(|(_, address)| !address.is_empty()).collect()
}

fn assert_unique_addresses(world: &World) {
    let all = addresses(world);
    let unique: BTreeSet<_> = all.iter().collect();
    assert_eq!(unique.len(), all.len(), "{all:?}");
}

#[test]
fn allocates_vnis_and_subnets_starting_with_ingress() {
    let mut world = World::new(&["a"]);
    world.create_network("app", |_| {});
    world.create_network("own", |s| add_subnet(s, "10.0.1.0/24"));
    world.run_passes();
    let subnet_and_gateway = |id| {
        let n = get_network(&world, id);
        (n.subnet, n.gateway)
    };
    assert_eq!(subnet_and_gateway("ingress"), ("10.0.0.0/24".into(), "10.0.0.1".into()));
    assert_eq!(subnet_and_gateway("own"), ("10.0.1.0/24".into(), "10.0.1.1".into()));
    assert_eq!(subnet_and_gateway("app"), ("10.0.2.0/24".into(), "10.0.2.1".into()));
    let vnis = ["ingress", "own", "app"].map(|id| get_network(&world, id).vni);
    assert_eq!(BTreeSet::from(vnis).len(), 3);
    assert!(vnis.iter().all(|vni| (1 << 20..1 << 24).contains(vni)), "{vnis:?}");
}

#[test]
fn vni_of_removed_network_is_not_reused() {
    let mut world = World::new(&["a"]);
    let mut vnis = BTreeSet::new();
    for n in 0..100 {
        let id = format!("net{n}");
        world.create_network(&id, |_| {});
        world.run_passes();
        assert!(vnis.insert(get_network(&world, &id).vni), "{id}: {vnis:?}");
        world.remove::<Network>(&id);
    }
}

#[test]
fn subnets_exclude_node_addresses() {
    let mut world = World::new(&["a"]);
    world.edit::<Node>("a", |n| {
        n.description.as_mut().unwrap().data_path_addr = "10.0.0.7".into();
    });
    world.run_passes();
    assert_eq!(get_network(&world, "ingress").subnet, "10.0.1.0/24");
}

#[test]
fn services_tasks_and_nodes_get_unique_addresses() {
    let mut world = World::new(&["a", "b"]);
    world.create_network("app", |_| {});
    world.create_service("web", 3, |s| {
        on_network(s, "app");
        publish_port(s, 80, 8080);
    });
    world.run_pass();
    let service = world.get_service("web");
    let vips = service.endpoint.unwrap().virtual_ips;
    let actual: Vec<_> = vips.iter().map(|v| (v.network_id.as_str(), v.address.as_str())).collect();
    assert_eq!(actual, [("app", "10.0.1.254"), ("ingress", "10.0.0.254")]);
    for task in world.tasks("web") {
        let networks: Vec<_> = task.networks.iter().map(|n| n.network_id.as_str()).collect();
        assert_eq!(networks, ["app", "ingress"]);
        assert!(task.networks.iter().all(|n| !n.address.is_empty()));
    }
    assert_eq!(world.get_node("a").attachments.len(), 2);
    assert_unique_addresses(&world);
}

#[test]
fn node_local_networks_need_no_addresses() {
    for name in ["host", "bridge", "none"] {
        let mut world = World::new(&["a"]);
        world.create_service("web", 1, |s| on_network(s, name));
        world.converge();
        assert_eq!(world.running_count("web"), 1, "{name}");
        assert!(world.tasks("web")[0].networks.is_empty());
    }
}

#[test]
fn releases_unused_addresses() {
    let mut world = World::new(&["a", "b"]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |s| on_network(s, "app"));
    world.converge();
    assert_eq!(addresses(&world).len(), 2 + 1 + 1 + 1);
    world.remove::<Service>("web");
    world.converge();
    assert_eq!(addresses(&world).len(), 2, "only the nodes' ingress addresses should remain");
}

#[test]
fn removed_objects_keep_addresses_until_tasks_stop() {
    let mut world = World::new(&["a"]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |s| on_network(s, "app"));
    world.converge();
    let old_endpoint =
        world.store.view().get::<Service>(Id::new("web")).unwrap().endpoint.clone().unwrap();
    world.remove::<Service>("web");
    world.create_service("next", 1, |s| on_network(s, "app"));
    world.run_passes();
    let new_endpoint =
        world.store.view().get::<Service>(Id::new("next")).unwrap().endpoint.clone().unwrap();
    assert_ne!(old_endpoint.virtual_ips, new_endpoint.virtual_ips);
    let old = get_network(&world, "app");
    world.remove::<Service>("next");
    world.edit::<Network>("app", |network| network.pending_delete = true);
    // The name can be reused immediately.
    let spec = NetworkSpec { annotations: annotations("app"), ..Default::default() };
    world.create(Network { id: "new".into(), spec: Some(spec), ..Default::default() });
    world.run_passes();
    let view = world.store.view();
    let new = get_network(&world, "new");
    assert!(new.subnet != old.subnet && new.vni != old.vni);
    assert!(
        view.get::<Network>(Id::new("app")).is_none()
            && view.get_including_deleted::<Network>(Id::new("app")).is_some()
    );
    let node = view.get::<Node>(Id::new("a")).unwrap();
    assert!(
        node.attachments.iter().any(|a| a.network_id == "app"),
        "node should still be attached"
    );
    world.converge();
    assert!(world.store.view().get_including_deleted::<Network>(Id::new("app")).is_none());
}

#[test]
fn exhausted_network_is_reported_on_pending_tasks() {
    let mut world = World::new(&["a"]);
    world.create_network("tiny", |s| add_subnet(s, "192.168.9.0/29"));
    world.create_service("web", 5, |s| on_network(s, "tiny"));
    world.run_passes();
    let waiting: Vec<Task> =
        world.tasks("web").into_iter().filter(|t| t.state() == TaskState::Pending).collect();
    assert_eq!(waiting.len(), 2, "6 addresses: gateway, service, node, and three tasks");
    let message = waiting[0].status.clone().unwrap().message;
    assert_eq!(
        message,
        "no free address in network tiny (192.168.9.0/29, 6 of 6 in use): expand it with \
         'swarmctl network update --add-subnet CIDR tiny', or remove services or tasks from it"
    );
    assert!(waiting.iter().all(|t| t.node_id.is_empty()));
    assert_unique_addresses(&world);
    world.converge();
    let freed = world.tasks("web").into_iter().find(|t| t.state() == TaskState::Running).unwrap();
    world.report_state(&freed.id, TaskState::Complete);
    world.converge();
    assert_eq!(
        world.active_tasks("web").iter().filter(|t| t.state() == TaskState::Pending).count(),
        2
    );
    assert_unique_addresses(&world);
}

#[test]
fn exhausted_pool_is_reported_on_pending_tasks() {
    let mut world = World::new(&["a"]);
    world.edit::<Cluster>("cluster", |c| c.default_addr_pool = vec!["10.9.0.0/24".into()]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |s| on_network(s, "app"));
    world.run_passes();
    let message = world.tasks("web")[0].status.clone().unwrap().message;
    assert_eq!(
        message,
        "no free subnet for network app (pool 10.9.0.0/24, /24 each): remove unused networks or \
         create it with --subnet"
    );
}

#[test]
fn released_addresses_are_reused_last() {
    let mut world = World::new(&["a"]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |s| on_network(s, "app"));
    world.converge();
    let first = world.active_tasks("web").remove(0);
    world.report_state(&first.id, TaskState::Failed);
    world.converge();
    let second = world.active_tasks("web").remove(0);
    assert_ne!(first.networks[0].address, second.networks[0].address);
}

#[test]
fn dynamic_ports_are_stable_across_updates() {
    let mut world = World::new(&["a"]);
    world.create_service("one", 1, |s| publish_port(s, 80, 0));
    world.create_service("two", 1, |s| publish_port(s, 80, 30000));
    world.run_passes();
    let ports = |w: &World, name| w.get_service(name).endpoint.unwrap().ports[0].published;
    assert_eq!((ports(&world, "one"), ports(&world, "two")), (30001, 30000));
    world.remove::<Service>("two");
    world.update_service("one", |s| publish_port(s, 443, 0));
    world.run_passes();
    let published: Vec<u32> =
        world.get_service("one").endpoint.unwrap().ports.iter().map(|p| p.published).collect();
    assert_eq!(published, [30001, 30000]);
    assert_eq!(world.get_service("one").endpoint.unwrap().virtual_ips.len(), 1);
}

#[test]
fn dynamic_ports_avoid_host_ports() {
    let mut world = World::new(&["a"]);
    world.run_passes();
    world.edit::<Node>("a", |node| {
        let description = node.description.get_or_insert_default();
        for (protocol, port) in
            [(swarm_api::Protocol::Tcp, 30000), (swarm_api::Protocol::Udp, 30001)]
        {
            let owner =
                swarm_api::PortOwner { protocol: protocol.into(), port, ..Default::default() };
            description.port_owners.push(owner);
        }
    });
    world.create_service("web", 1, |s| publish_port(s, 80, 0));
    world.run_passes();
    assert_eq!(world.get_service("web").endpoint.unwrap().ports[0].published, 30001);
}

#[test]
fn dynamic_ports_avoid_ports_in_host_mode() {
    let mut world = World::new(&["a"]);
    world.create_service("db", 1, |spec| {
        publish_port(spec, 5432, 30000);
        spec.endpoint.as_mut().unwrap().ports[0].set_mode(swarm_api::PublishMode::Host);
    });
    world.create_service("web", 1, |spec| publish_port(spec, 80, 0));

    world.run_passes();
    assert_eq!(world.get_service("web").endpoint.unwrap().ports[0].published, 30001);
}

#[test]
fn dynamic_port_stays_if_another_service_requests_its_number() {
    for address in ["", "192.0.2.2"] {
        let mut world = World::new(&["a"]);
        let publish_on = |spec: &mut swarm_api::ServiceSpec, published, address: &str| {
            publish_port(spec, 80, published);
            spec.endpoint.as_mut().unwrap().ports[0].host_ip = address.into();
        };
        world.create_service("web", 1, |spec| publish_on(spec, 0, "192.0.2.1"));
        world.run_passes();

        world.create_service("other", 1, |spec| publish_on(spec, 30000, address));
        world.run_passes();
        world.update_service("web", |spec| publish_port(spec, 443, 0));
        world.run_passes();
        assert_eq!(world.get_service("web").endpoint.unwrap().ports[0].published, 30000);
    }
}

#[test]
fn dnsrr_service_has_no_virtual_ip() {
    let mut world = World::new(&["a"]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |s| {
        on_network(s, "app");
        s.endpoint.get_or_insert_default().mode = EndpointMode::Dnsrr.into();
    });
    world.run_passes();
    assert!(world.get_service("web").endpoint.unwrap().virtual_ips.is_empty());
    assert_eq!(world.tasks("web")[0].networks.len(), 1);
}

#[test]
fn macvlan_skips_host_addresses_and_virtual_ips() {
    let mut world = World::new(&["a"]);
    world.edit::<Node>("a", |n| {
        n.description.get_or_insert_default().data_path_addr = "192.0.2.2".into();
    });
    world.create_network("lan", |s| {
        s.driver = "macvlan".into();
        add_subnet(s, "192.0.2.0/29");
    });
    world.create_service("web", 1, |s| on_network(s, "lan"));
    world.run_passes();
    assert_eq!(world.tasks("web")[0].networks[0].address, "192.0.2.3");
    assert!(world.get_service("web").endpoint.unwrap().virtual_ips.is_empty());
    assert_eq!(get_network(&world, "lan").vni, 0);
    let attachments = world.get_node("a").attachments;
    let lan = attachments.iter().find(|a| a.network_id == "lan").unwrap();
    assert_eq!(lan.address, "", "node should be attached without an address");
}

#[test]
fn conflicting_published_port_is_not_allocated_twice() {
    let mut world = World::new(&["n1"]);
    world.create_service("old", 1, |spec| publish_port(spec, 80, 8080));
    world.converge();
    // The control API would reject this, so write it directly to the store.
    world.create_service("new", 1, |spec| publish_port(spec, 80, 8080));
    world.converge();
    assert_eq!((world.running_count("old"), world.running_count("new")), (1, 0));
    let message = world.tasks("new").remove(0).status.unwrap().message;
    assert!(message.contains("port 8080 is already published by service old"), "{message}");
    world.remove::<Service>("old");
    world.converge();
    assert_eq!(world.running_count("new"), 1);
}

#[test]
fn manual_expansion_unblocks_tasks_and_keeps_addresses() {
    for expanded in [&["192.168.9.0/29", "10.77.0.0/29"][..], &["192.168.9.0/28"]] {
        let mut world = World::new(&["a"]);
        world.create_network("tiny", |s| add_subnet(s, "192.168.9.0/29"));
        world.create_service("web", 5, |s| on_network(s, "tiny"));
        world.converge();
        assert_eq!(world.running_count("web"), 3);
        let before = addresses(&world);
        world.edit::<Network>("tiny", |n| {
            let spec = n.spec.as_mut().unwrap();
            spec.ipam.clear();
            expanded.iter().for_each(|text| add_subnet(spec, text));
        });
        world.converge();
        assert_eq!(world.running_count("web"), 5, "{expanded:?}");
        let after = addresses(&world);
        assert!(before.iter().all(|a| after.contains(a)), "{before:?} {after:?}");
        assert_unique_addresses(&world);
        let network = get_network(&world, "tiny");
        assert_eq!(network.gateway, "192.168.9.1");
        let subnets: Vec<String> = network.subnets().iter().map(ToString::to_string).collect();
        assert_eq!(subnets, expanded);
    }
}

#[test]
fn automatic_expansion_doubles_size_and_keeps_addresses() {
    let mut world = World::new(&["a"]);
    world.edit::<Cluster>("cluster", |c| c.subnet_size = 29);
    world.create_network("app", |_| {});
    world.create_network("next", |_| {});
    world.create_service("web", 3, |s| on_network(s, "app"));
    world.converge();
    let before = addresses(&world);
    let subnets = |world: &World| {
        let all = get_network(world, "app").subnets();
        all.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(subnets(&world), ["10.0.0.8/29"]);
    for (replicas, expected) in [
        (4, &["10.0.0.8/29", "10.0.0.24/29"][..]),
        (30, &["10.0.0.8/29", "10.0.0.24/29", "10.0.0.32/28", "10.0.0.64/27"][..]),
    ] {
        world.update_service("web", |s| s.mode = Some(self::replicated_mode(replicas)));
        world.converge();
        assert_eq!(world.running_count("web"), replicas as usize);
        assert_eq!(subnets(&world), expected);
    }
    let after = addresses(&world);
    assert!(before.iter().all(|a| after.contains(a)), "{before:?} {after:?}");
    assert_unique_addresses(&world);
    let app = get_network(&world, "app");
    assert_eq!((app.subnet.as_str(), app.gateway.as_str()), ("10.0.0.8/29", "10.0.0.9"));
    let usage = crate::address_usage(&world.store.view(), None);
    let app_usage = usage.networks.iter().find(|n| n.name == "app").unwrap();
    assert_eq!(
        (app_usage.size, app_usage.subnets.len(), app_usage.auto_expand),
        (6 + 6 + 14 + 30, 4, true)
    );
}

#[test]
fn ingress_network_expands_for_hundreds_of_services() {
    let mut world = World::new(&["a", "b"]);
    for n in 0..300 {
        world.create_service(&format!("web{n}"), 1, |s| publish_port(s, 80, 0));
    }
    world.converge();
    assert!((0..300).all(|n| world.running_count(&format!("web{n}")) == 1));
    assert_eq!(get_network(&world, "ingress").subnets().len(), 3);
    assert_unique_addresses(&world);
}

#[test]
fn failed_expansion_is_reported_on_pending_tasks() {
    let mut world = World::new(&["a"]);
    world.edit::<Cluster>("cluster", |c| {
        (c.default_addr_pool, c.subnet_size) = (vec!["10.9.0.0/28".into()], 29);
    });
    world.create_network("app", |_| {});
    world.create_service("web", 4, |s| on_network(s, "app"));
    world.run_passes();
    let waiting = world.tasks("web").into_iter().find(|t| t.state() == TaskState::Pending).unwrap();
    let message = waiting.status.unwrap().message;
    assert!(
        message.contains("6 of 6 in use), and no free subnet is available for expansion: "),
        "{message}"
    );
}

#[test]
fn honors_ip_range_and_reserved_addresses() {
    let mut world = World::new(&["a"]);
    world.create_network("app", |spec| {
        spec.ipam.push(IpamConfig {
            subnet: "10.7.0.0/24".into(),
            ip_range: "10.7.0.8/29".into(),
            reserved: [("router".to_owned(), "10.7.0.9".to_owned())].into(),
            ..Default::default()
        });
    });
    world.create_service("web", 9, |s| on_network(s, "app"));
    world.converge();
    let allocated: BTreeSet<String> =
        addresses(&world).into_iter().filter(|(id, _)| id == "app").map(|(_, a)| a).collect();
    let range = [8, 10, 11, 12, 13, 14, 15].map(|last| format!("10.7.0.{last}"));
    assert_eq!(allocated, BTreeSet::from(range));
    let usage = crate::address_usage(&world.store.view(), None);
    let app = usage.networks.iter().find(|n| n.name == "app").unwrap();
    let counts = (app.size, app.services, app.nodes, app.tasks, app.reserved, app.free);
    assert_eq!(counts, (8, 1, 1, 5, 1, 0));
}

#[test]
fn ipv6_networks_get_subnets_from_cluster_pool() {
    let mut world = World::new(&["a"]);
    world.create_network("one", |s| s.ipv6 = true);
    world.create_network("two", |s| s.ipv6 = true);
    world.create_network("own", |s| {
        s.ipv6 = true;
        add_subnet(s, "fd00:7::/64");
    });
    world.create_network("four", |_| {});
    world.run_passes();
    let ipv6_subnet = |id| get_network(&world, id).ipv6_subnet();
    let (one, two) = (ipv6_subnet("one").unwrap(), ipv6_subnet("two").unwrap());
    assert!(one != two && one.prefix_len() == 64, "{one} {two}");
    assert_eq!(one.network().segments()[..3], two.network().segments()[..3]);
    assert_eq!(one.network().segments()[0] >> 8, 0xfd);
    let explicit = get_network(&world, "own");
    assert_eq!(
        (explicit.subnet6.as_str(), explicit.gateway6.as_str()),
        ("fd00:7::/64", "fd00:7::1")
    );
    assert!(!explicit.subnet.is_empty(), "IPv4 subnet should be allocated from the pool");
    assert_eq!(ipv6_subnet("four"), None);
    world.edit::<Cluster>("cluster", |c| c.default_addr_pool = vec!["2001:db8:7::/56".into()]);
    world.create_network("pooled", |s| s.ipv6 = true);
    world.run_passes();
    let pooled = get_network(&world, "pooled").ipv6_subnet().unwrap();
    assert!(pooled.to_string().starts_with("2001:db8:7:"), "{pooled}");
}

#[test]
fn usage_projection_matches_actual_allocation() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_network("app", |s| add_subnet(s, "10.7.0.0/28"));
    world.create_service("web", 1, |s| on_network(s, "app"));
    world.converge();
    let service = world.get_service("web");
    let usage = crate::address_usage(&world.store.view(), Some((&service, 9)));
    let app = usage.networks.iter().find(|n| n.name == "app").unwrap();
    assert_eq!((app.size, app.free), (14, 10));
    assert_eq!((app.additional_tasks, app.additional_nodes), (8, 2));
    let ingress = usage.networks.iter().find(|n| n.name == "ingress").unwrap();
    assert_eq!(ingress.additional_tasks, 0);
    let pool = usage.pools.iter().find(|p| p.pool == "10.0.0.0/8").unwrap();
    assert_eq!((pool.prefix_length, pool.subnets, pool.free), (24, 65_536, 65_536 - 2));
    world.update_service("web", |s| s.mode = Some(replicated_mode(9)));
    world.converge();
    let usage = crate::address_usage(&world.store.view(), None);
    let app = usage.networks.iter().find(|n| n.name == "app").unwrap();
    assert_eq!(app.free, 0, "usage should match the projection");
}

fn replicated_mode(replicas: u64) -> swarm_api::service_spec::Mode {
    swarm_api::service_spec::Mode::Replicated(swarm_api::ReplicatedMode { replicas })
}

#[test]
fn exhausted_ingress_network_is_named_for_a_first_route() {
    let mut world = World::new(&["a"]);
    world.edit::<Network>("ingress", |network| {
        add_subnet(network.spec.get_or_insert_default(), "192.168.9.0/29");
    });
    world.create_service("web", 6, |_| {});
    world.converge();
    let errors = |world: &World| -> Vec<crate::AllocationError> {
        let view = world.store.view();
        let tasks = world.tasks("web");
        tasks.iter().filter_map(|task| crate::ingress_address_error(&view, task)).collect()
    };
    assert!(errors(&world).is_empty());

    world.update_service("web", |spec| spec.routes = vec![swarm_api::HttpRoute::default()]);
    world.run_passes();
    assert!(errors(&world)[0].to_string().starts_with("no free address in network ingress"));
}
