//! Visibility and verification of flows, and explanations of connections.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_raft_store::StoreError;

use super::*;

/// Returns a store in which `shop_web` runs on node `n1`, and only `blog_web` may connect to
/// `shop_db`.
async fn store() -> Store {
    let rules = |rule: &str| Some(NetworkRules { rules: vec![rule.to_owned()] });
    let closed = NetworkPolicy { ingress: rules("service=blog_web"), egress: None };
    let limited = NetworkPolicy { ingress: None, egress: rules("stack=shop,port=6379") };
    let services = [
        service("shop_web", "10.0.1.2", Some(limited)),
        service("shop_db", "10.0.1.3", Some(closed)),
        service("blog_web", "10.0.1.4", None),
    ];
    let network = Network { id: "net".into(), subnet: "10.0.1.0/24".into(), ..Network::default() };

    let store = Store::standalone();
    let created = store.transact(UnixTime::EPOCH, |tx| {
        tx.create(network.clone())?;
        for service in &services {
            tx.create(service.clone())?;
        }
        tx.create(web_task())?;
        Ok::<_, StoreError>(())
    });
    created.await.unwrap();
    store
}

fn service(name: &str, vip: &str, network_policy: Option<NetworkPolicy>) -> Service {
    let mut spec = crate::testing::spec_with_port(name, 8080, PublishMode::Ingress);
    spec.annotations = crate::testing::stacks::labeled(name, &name[..4]);
    spec.network_policy = network_policy;
    spec.endpoint.as_mut().unwrap().ports[0].allow = vec!["192.0.2.0/24".into()];
    let attachment = NetworkAttachmentConfig { target: "net".into(), ..Default::default() };
    spec.task.as_mut().unwrap().networks = vec![attachment];

    let virtual_ips = vec![VirtualIp { network_id: "net".into(), address: vip.into() }];
    let endpoint = Some(Endpoint { virtual_ips, ..Endpoint::default() });
    Service { id: format!("id{name}"), spec: Some(spec), endpoint, ..Service::default() }
}

fn web_task() -> Task {
    Task {
        id: "t1".into(),
        service_id: "idshop_web".into(),
        node_id: "n1".into(),
        ..Task::default()
    }
}

fn client(role: ClientRole, stack: &str) -> Option<ApiClient> {
    Some(ApiClient { role: role.into(), stacks: vec![stack.into()], ..ApiClient::default() })
}

/// Returns the response if node `n1` reports accepted flows between `pairs`.
fn collect(view: &View, client: Option<ApiClient>, pairs: &[(&str, &str)]) -> ListFlowsResponse {
    finish(Collector::new(Scope::new(view, client, &[]).unwrap(), view), view, pairs)
}

/// Like [`collect`], for a recording that has started earlier.
fn finish(mut collector: Collector, view: &View, pairs: &[(&str, &str)]) -> ListFlowsResponse {
    let flows = pairs.iter().map(|(client, server)| NetworkFlow {
        client: (*client).into(),
        server: (*server).into(),
        port: "80/tcp".into(),
        count: 1,
        ..NetworkFlow::default()
    });
    let response = ListNodeFlowsResponse { flows: flows.collect(), ..Default::default() };

    collector.add(view, &Node { id: "n1".into(), ..Node::default() }, Ok(response));
    collector.finish(view)
}

#[tokio::test]
async fn each_role_sees_only_its_flows() {
    let view = store().await.view();
    let pairs =
        [("shop_web", "shop_db"), ("shop_web", "blog_web"), ("container:10.0.1.9", "192.0.2.1")];

    for (client, flows, policies) in [
        (None, 3, 3),
        (client(ClientRole::Viewer, ""), 2, 3),
        (client(ClientRole::Operator, "blog"), 1, 1),
        (client(ClientRole::Operator, "wiki"), 0, 0),
    ] {
        let response = collect(&view, client, &pairs);
        assert_eq!((response.flows.len(), response.policies.len()), (flows, policies));
        assert!(response.gaps.is_empty(), "{response:?}");
    }

    for reference in ["shop", "shop_db"] {
        let scope = Scope::new(&view, client(ClientRole::Operator, "blog"), &[reference.into()]);
        assert!(matches!(scope, Err(ApiError::Denied(_))), "{reference}");
    }
}

#[tokio::test]
async fn lists_the_flows_of_a_service_that_is_removed_during_the_recording() {
    let store = store().await;
    let start = store.view();
    let collector = Collector::new(Scope::new(&start, None, &["shop".into()]).unwrap(), &start);

    let removed = store.transact(UnixTime::EPOCH, |tx| {
        tx.remove::<Task>(Id::new("t1"))?;
        tx.remove::<Service>(Id::new("idshop_web"))?;
        Ok::<_, StoreError>(())
    });
    removed.await.unwrap();

    let response = finish(collector, &store.view(), &[("shop_web", "shop_db")]);
    assert!(response.gaps.is_empty(), "{response:?}");
    assert_eq!(response.flows[0].client, "shop_web");
    let services: Vec<&str> = response.policies.iter().map(|p| p.service.as_str()).collect();
    assert_eq!(services, ["shop_db"]);
}

#[tokio::test]
async fn node_cannot_suggest_rules_for_the_tasks_of_others() {
    let view = store().await.view();
    let forged = [
        ("blog_web", "shop_db"),
        ("container:10.0.1.9", "shop_db"),
        ("192.0.2.1", "shop_db"),
        ("shop_web", "x\nany"),
    ];

    let response = collect(&view, None, &forged);
    assert_eq!((response.flows.len(), response.policies.len()), (0, 0));
    assert!(response.gaps[0].starts_with("4 flows of node"), "{response:?}");
}

#[tokio::test]
async fn explanation_names_every_setting_that_blocks() {
    let view = store().await.view();
    let remedies = |client: &str, server: &str, port: &str| {
        let request = ExplainConnectionRequest {
            client: client.into(),
            server: server.into(),
            port: port.into(),
        };
        let rules = connection::explain(&view, &request).unwrap().blocking_rules;
        rules.into_iter().map(|rule| rule.remedy).collect::<Vec<_>>()
    };

    assert!(remedies("blog_web", "shop_db", "5432").is_empty());
    assert_eq!(
        remedies("shop_web", "10.0.1.3", "5432"),
        [
            "add \"service=shop_db,port=5432\" to x-allow.egress of shop_web",
            "add \"service=shop_web,port=5432\" to x-allow.ingress of shop_db"
        ]
    );
    assert_eq!(
        remedies("198.51.100.1", "shop_db", "8080"),
        [
            "add 198.51.100.1 to the port's x-allow or allow=",
            "add \"cidr=198.51.100.1/32,port=80\" to x-allow.ingress of shop_db"
        ]
    );
}
