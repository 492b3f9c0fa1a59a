//! Connecting running tasks to networks and disconnecting them.

use super::placement::{context_with_nodes, converge};
use super::*;

/// Creates two nodes, a one-replica service `web` on network `own`, and three more networks.
async fn setup() -> ControlContext {
    let context = context_with_nodes(&[("n1", 100 << 20), ("n2", 100 << 20)]).await;
    for (name, subnet, attachable) in [
        ("own", "10.9.0.0/24", true),
        ("lab", "10.8.0.0/24", true),
        ("closed", "10.7.0.0/24", false),
        ("over", "10.9.0.0/16", true),
    ] {
        let ipam = vec![IpamConfig { subnet: subnet.into(), ..IpamConfig::default() }];
        let annotations = annotations(name);
        let spec = NetworkSpec { annotations, attachable, ipam, ..NetworkSpec::default() };
        let request = CreateNetworkRequest { spec: Some(spec) };
        network::create(&context, request).await.unwrap();
    }
    let mut web = spec("web");
    let attachment = NetworkAttachmentConfig { target: "own".into(), ..Default::default() };
    web.task.get_or_insert_default().networks.push(attachment);
    create_service(&context, web).await.unwrap();
    converge(&context).await;
    context
}

async fn connect(
    context: &ControlContext,
    network: &str,
    task: &str,
    alias: &str,
) -> Result<Task, String> {
    let aliases = if alias.is_empty() { vec![] } else { vec![alias.to_owned()] };
    let request = ConnectTaskRequest { network: network.into(), task: task.into(), aliases };
    let response = task::connect::connect(context, request).await;
    response.map(|response| response.task.unwrap()).map_err(|error| error.to_string())
}

async fn disconnect(context: &ControlContext, network: &str, task: &str) -> Result<Task, String> {
    let request = DisconnectTaskRequest { network: network.into(), task: task.into() };
    let response = task::connect::disconnect(context, request).await;
    response.map(|response| response.task.unwrap()).map_err(|error| error.to_string())
}

/// Reports the task as running and connected to the network `connected`, or to none if it is empty.
async fn report_running(context: &ControlContext, task: &Task, connected: &str) {
    let connected_networks =
        Some(connected.to_owned()).filter(|id| !id.is_empty()).into_iter().collect();
    let state = TaskState::Running.into();
    let status = Some(TaskStatus { state, connected_networks, ..TaskStatus::default() });
    let update = TaskStatusUpdate { task_id: task.id.clone(), status };
    swarm_orchestrator::task_status::record_task_statuses(
        &context.store,
        &context.clock,
        &[(task.node_id().unwrap(), &update)],
    )
    .await
    .unwrap();
}

#[tokio::test]
async fn task_and_node_hold_addresses_while_connected() {
    let context = setup().await;
    let task = connect(&context, "lab", "web.1", "probe").await.unwrap();
    let lab = context.store.view().resolve::<Network>("lab").unwrap().clone();
    let [primary, attached] = task.networks.as_slice() else { panic!("{:?}", task.networks) };
    assert!(!primary.dynamic && attached.dynamic && attached.network_id == lab.id);
    assert!(lab.subnets()[0].contains(&attached.address.parse::<std::net::Ipv4Addr>().unwrap()));
    let nodes = || {
        let view = context.store.view();
        let on_lab = |n: &&Node| n.attachments.iter().any(|a| a.network_id == lab.id);
        view.all::<Node>().filter(on_lab).map(|n| n.id.clone()).collect::<Vec<_>>()
    };
    assert_eq!(nodes(), [task.node_id.as_str()]);
    converge(&context).await;
    assert_eq!(
        context.read_back::<Task>(task.id()).unwrap().networks,
        task.networks,
        "orchestrator should not modify attachments"
    );
    let request = || RemoveNetworkRequest { network: "lab".into() };
    let error = network::remove(&context, request()).await.unwrap_err().to_string();
    assert!(error.contains("in use by task web.1"), "{error}");
    report_running(&context, &task, &lab.id).await;
    let detaching = disconnect(&context, "lab", &task.full_name()).await.unwrap();
    assert!(detaching.networks[1].detaching);
    report_running(&context, &task, &lab.id).await;
    let error = connect(&context, "lab", "web.1", "").await.unwrap_err();
    assert_eq!(error, "task web.1 is still disconnecting from network lab: try again");
    assert_eq!(nodes().len(), 1, "container should still hold the address");
    report_running(&context, &task, "").await;
    converge(&context).await;
    assert_eq!(context.read_back::<Task>(task.id()).unwrap().networks.len(), 1);
    assert!(nodes().is_empty());
    network::remove(&context, request()).await.unwrap();
}

#[tokio::test]
async fn rejects_expansion_overlapping_connected_task_network() {
    let context = setup().await;
    connect(&context, "lab", "web.1", "").await.unwrap();
    let lab = context.store.view().resolve::<Network>("lab").unwrap().clone();
    let mut spec = lab.spec.clone().unwrap();
    spec.ipam.push(IpamConfig { subnet: "10.9.0.0/23".into(), ..IpamConfig::default() });
    let version = lab.meta.as_ref().unwrap().version;
    let request = UpdateNetworkRequest { network_id: lab.id, version, spec: Some(spec) };
    let error = network::update(&context, request).await.unwrap_err().to_string();
    assert!(error.contains("and task web.1 is connected to both"), "{error}");
}

#[tokio::test]
async fn rejects_invalid_connect_and_disconnect_requests() {
    let context = setup().await;
    for (network, task, alias, expected) in [
        ("lab", "web", "", "web is a service"),
        ("lab", "web.7", "", "no such task or service: web.7"),
        ("none-such", "web.1", "", "none-such"),
        (
            "closed",
            "web.1",
            "",
            "closed not manually attachable: it was created without --attachable",
        ),
        ("own", "web.1", "", "task web.1 is already connected to network own"),
        ("over", "web.1", "", "and network own: subnets 10.9.0.0/16 and"),
        ("ingress", "web.1", "", "only services can attach to network ingress"),
        ("host", "web.1", "", "cannot be connected to the host network"),
        ("lab", "web.1", "a b", "alias a b: "),
    ] {
        let error = connect(&context, network, task, alias).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let error = disconnect(&context, "lab", "web.1").await.unwrap_err();
    assert_eq!(error, "task web.1 is not connected to network lab");
    let error = disconnect(&context, "own", "web.1").await.unwrap_err();
    assert!(error.contains("'swarmctl service update --network-rm own web'"), "{error}");
}
