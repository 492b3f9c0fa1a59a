//! Network requests: subnet validation, expansion and removal.

use swarm_api::id::Id;

use super::*;

fn service_request(name: &str, networks: &[&str]) -> CreateServiceRequest {
    let attach = |n: &&str| NetworkAttachmentConfig { target: (*n).into(), ..Default::default() };
    let task = TaskSpec {
        container: Some(ContainerSpec { image: "web:1".into(), ..ContainerSpec::default() }),
        networks: networks.iter().map(attach).collect(),
        ..TaskSpec::default()
    };
    let spec =
        ServiceSpec { annotations: annotations(name), task: Some(task), ..ServiceSpec::default() };
    CreateServiceRequest { spec: Some(spec), ..CreateServiceRequest::default() }
}

async fn create_error(context: &ControlContext, change: impl FnOnce(&mut NetworkSpec)) -> String {
    let mut spec = NetworkSpec { annotations: annotations("net"), ..NetworkSpec::default() };
    change(&mut spec);
    let request = CreateNetworkRequest { spec: Some(spec) };
    network::create(context, request).await.unwrap_err().to_string()
}

fn subnet(cidr: &str) -> IpamConfig {
    IpamConfig { subnet: cidr.into(), ..IpamConfig::default() }
}

#[tokio::test]
async fn allows_overlap_unless_service_uses_both() {
    let context = test_context().await;
    create_network(&context, "front", "10.9.0.0/16").await.unwrap();
    let spec = NetworkSpec {
        annotations: annotations("back"),
        ipam: vec![subnet("10.9.1.0/24")],
        ..NetworkSpec::default()
    };
    let request = CreateNetworkRequest { spec: Some(spec) };
    let warnings = network::create(&context, request).await.unwrap().warnings;
    let expected = "subnet 10.9.1.0/24 overlaps with subnet 10.9.0.0/16 of network front: a \
                    service cannot attach to both";
    assert_eq!(warnings, [expected]);
    let both = service_request("both", &["front", "back"]);
    let error = service::create(&context, both).await.unwrap_err().to_string();
    assert!(error.contains("front") && error.contains("back") && error.contains("10.9.1.0/24"));
    service::create(&context, service_request("one", &["back"])).await.unwrap();
    context
        .write(|tx| {
            let mut ingress = tx.view().get::<Network>(Id::new("in")).cloned().unwrap();
            ingress.subnet = "10.0.0.0/20".into();
            Ok(tx.update(ingress)?)
        })
        .await
        .unwrap();
    let error = create_network(&context, "low", "10.0.1.0/24").await.unwrap_err().to_string();
    assert_eq!(
        error,
        "subnet 10.0.1.0/24 of network low overlaps with subnet 10.0.0.0/20 of network ingress"
    );
}

#[tokio::test]
async fn warns_about_subnet_overlapping_host_route() {
    let context = test_context().await;
    let node = |id: &str| Node {
        id: id.into(),
        description: Some(NodeDescription {
            hostname: id.into(),
            host_routes: vec!["10.0.32.0/24".into()],
            ..NodeDescription::default()
        }),
        ..Node::default()
    };
    context
        .write(|tx| Ok(["w1", "w2"].iter().try_for_each(|id| tx.create(node(id)))?))
        .await
        .unwrap();
    let create = async |name: &str, cidr: &str| {
        let ipam = vec![subnet(cidr)];
        let spec = NetworkSpec { annotations: annotations(name), ipam, ..NetworkSpec::default() };
        let request = CreateNetworkRequest { spec: Some(spec) };
        network::create(&context, request).await.unwrap().warnings
    };
    let expected = "subnet 10.0.32.0/20 overlaps with host route 10.0.32.0/24 on node w1 (and 1 \
                    more): containers in network db cannot reach hosts on that route";
    assert_eq!(create("db", "10.0.32.0/20").await, [expected]);
    assert!(create("app", "10.0.64.0/20").await.is_empty());
}

#[tokio::test]
async fn rejects_invalid_macvlan_settings() {
    let context = test_context().await;
    let lan = |s: &mut NetworkSpec| {
        s.driver = "macvlan".into();
        s.driver_opts.insert("parent".into(), "eth0".into());
        s.ipam = vec![subnet("192.0.2.0/24")];
    };
    type Change = fn(&mut NetworkSpec);
    let cases: [(&str, Change); 7] = [
        ("expected bridge, private", |s| {
            drop(s.driver_opts.insert("macvlan_mode".into(), "x".into()))
        }),
        ("requires --subnet", |s| s.ipam.clear()),
        ("parent \"a/b\"", |s| drop(s.driver_opts.insert("parent".into(), "a/b".into()))),
        ("exactly one IPv4 --subnet", |s| s.ipam.push(subnet("198.51.100.0/24"))),
        ("option mtu=1400 is not supported by driver macvlan", |s| {
            s.driver_opts.insert("mtu".into(), "1400".into());
        }),
        ("the ingress network must be overlay", |s| s.ingress = true),
        ("supported drivers: overlay, bridge, macvlan, ipvlan", |s| s.driver = "weave".into()),
    ];
    for (expected, change) in cases {
        let error = create_error(&context, |s| {
            lan(s);
            change(s);
        });
        let error = error.await;
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let mut spec = NetworkSpec { annotations: annotations("lan"), ..NetworkSpec::default() };
    lan(&mut spec);
    let request = CreateNetworkRequest { spec: Some(spec) };
    network::create(&context, request).await.unwrap();
    let mut publishing = service_request("web", &["lan"]);
    let port = PortConfig { target: 80, published: 80, ..PortConfig::default() };
    let port = PortConfig { mode: PublishMode::Host.into(), ..port };
    publishing.spec.as_mut().unwrap().endpoint =
        Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    let error = service::create(&context, publishing).await.unwrap_err().to_string();
    assert!(error.contains("host mode from network lan"), "{error}");
}

#[tokio::test]
async fn rejects_duplicate_and_predefined_network_names() {
    let context = test_context().await;
    create_network(&context, "front", "").await.unwrap();
    let error = create_network(&context, "front", "").await.unwrap_err().to_string();
    assert_eq!(error, "network with name front already exists");
    let error = create_network(&context, "host", "").await.unwrap_err().to_string();
    assert_eq!(error, "operation is not permitted on predefined host network");
}

#[tokio::test]
async fn rejects_invalid_subnets() {
    let context = test_context().await;
    let cases: [(&str, &[&str], bool); 7] = [
        ("nonsense", &["subnet nonsense is not valid"], false),
        ("10.1.0.0/30", &["10.1.0.0/30 is too small", "/29"], false),
        ("10.1.0.1/24", &["did you mean 10.1.0.0/24"], false),
        ("fd00::/64", &["fd00::/64 requires IPv6", "--ipv6"], false),
        ("fd00::/112", &["fd00::/112 is too small", "/96"], true),
        ("fd00::1/64", &["did you mean fd00::/64"], true),
        ("", &["every ip-range or gateway must have a corresponding subnet"], false),
    ];
    for (cidr, fragments, ipv6) in cases {
        let error = create_error(&context, |spec| {
            spec.ipv6 = ipv6;
            spec.ipam = vec![subnet(cidr)];
        });
        let error = error.await;
        assert!(fragments.iter().all(|fragment| error.contains(fragment)), "{cidr}: {error}");
    }
    let error =
        create_error(&context, |s| s.ipam = vec![subnet("10.1.0.0/16"), subnet("10.1.1.0/24")]);
    assert!(error.await.contains("multiple overlapping subnet configuration is not supported"));
    let outside = IpamConfig {
        reserved: [("a".to_owned(), "10.2.0.1".to_owned())].into(),
        ..subnet("10.1.0.0/16")
    };
    let error = create_error(&context, |s| s.ipam = vec![outside]).await;
    assert!(error.contains("aux-address 10.2.0.1 is not valid or not in 10.1.0.0/16"), "{error}");
}

#[tokio::test]
async fn rejects_mtu_out_of_range() {
    let context = test_context().await;
    for (key, value) in [("mtu", "100"), ("com.docker.network.driver.mtu", "70000"), ("mtu", "x")] {
        let error = create_error(&context, |s| {
            s.driver_opts.insert(key.into(), value.into());
        });
        let error = error.await;
        assert!(
            error.contains(&format!("mtu {value} is out of range, expected 576 to 65425")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn rejects_a_requested_vxlan_id() {
    let context = test_context().await;
    let key = "com.docker.network.driver.overlay.vxlanid_list";
    let error = create_error(&context, |spec| {
        spec.driver_opts.insert(key.into(), "257".into());
    });
    let error = error.await;
    assert!(error.contains(&format!("remove the option {key}")), "{error}");
}

async fn update_network(
    context: &ControlContext,
    name: &str,
    edit: impl FnOnce(&mut NetworkSpec),
) -> Result<Network, ApiError> {
    let request = GetNetworkRequest { network: name.into() };
    let network = network::get(context, request).await.unwrap().network.unwrap();
    let mut spec = network.spec.clone().unwrap();
    edit(&mut spec);
    let request = UpdateNetworkRequest {
        network_id: network.id,
        version: network.meta.unwrap().version,
        spec: Some(spec),
    };
    Ok(network::update(context, request).await?.network.unwrap())
}

#[tokio::test]
async fn subnets_can_expand_but_not_shrink() {
    let context = test_context().await;
    let created = create_network(&context, "front", "10.9.0.0/24").await.unwrap();
    context
        .write(|tx| {
            let mut network = tx.view().get::<Network>(created.id()).cloned().unwrap();
            (network.subnet, network.gateway) = ("10.9.0.0/24".into(), "10.9.0.1".into());
            Ok(tx.update(network)?)
        })
        .await
        .unwrap();
    let grown =
        update_network(&context, "front", |s| s.ipam.push(subnet("10.77.0.0/24"))).await.unwrap();
    assert_eq!(grown.configured_subnets().len(), 2);
    update_network(&context, "front", |s| s.ipam[0] = subnet("10.9.0.0/16")).await.unwrap();
    for shrunk in ["10.9.0.0/25", "10.10.0.0/16"] {
        let error =
            update_network(&context, "front", |s| s.ipam[0] = subnet(shrunk)).await.unwrap_err();
        assert!(error.to_string().contains("10.9.0.0/24 can only be expanded"), "{error}");
    }
    let error =
        update_network(&context, "front", |s| s.internal = true).await.unwrap_err().to_string();
    let expected = "only label updates and subnet expansion are allowed; cannot change internal";
    assert_eq!(error, format!("network front: {expected}"));
    let labeled = update_network(&context, "front", |s| {
        s.annotations.as_mut().unwrap().labels.insert("a".into(), "b".into());
    });
    assert_eq!(labeled.await.unwrap().labels().unwrap()["a"], "b");
}

#[tokio::test]
async fn rejects_expansion_overlapping_service_network() {
    let context = test_context().await;
    create_network(&context, "front", "10.9.0.0/24").await.unwrap();
    create_network(&context, "back", "10.9.1.0/24").await.unwrap();
    service::create(&context, service_request("both", &["front", "back"])).await.unwrap();
    let error =
        update_network(&context, "front", |s| s.ipam[0] = subnet("10.9.0.0/16")).await.unwrap_err();
    let error = error.to_string();
    assert!(
        error.contains("back") && error.contains("service both is attached to both"),
        "{error}"
    );
}

#[tokio::test]
async fn removed_network_name_is_reusable_immediately() {
    let context = test_context().await;
    let old = create_network(&context, "net", "").await.unwrap();
    let request = || RemoveNetworkRequest { network: "net".into() };
    network::remove(&context, request()).await.unwrap();
    let missing = network::remove(&context, request()).await.unwrap_err().to_string();
    assert!(missing.contains("net"), "{missing}");
    let by_id = GetNetworkRequest { network: old.id.clone() };
    assert!(network::get(&context, by_id).await.is_err());
    let listed = network::list(&context, ListNetworksRequest::default()).await.unwrap().networks;
    assert_eq!(listed.len(), 1, "only the ingress network should remain");
    let new = create_network(&context, "net", "").await.unwrap();
    assert_ne!(new.id, old.id);
    service::create(&context, service_request("web", &["net"])).await.unwrap();
    assert!(context.store.view().services_using_network(old.id()).next().is_none());
}
