//! Tests for waking services that are scaled to zero.

use swarm_api::{Autoscale, HttpRoute, ServiceSpec};
use swarm_rpc::WakeServiceRequest;

use super::*;

fn sleeping(spec: &mut ServiceSpec) {
    spec.autoscale = Some(Autoscale { max: 1, ..Autoscale::default() });
    spec.routes = vec![HttpRoute::default()];
}

impl TestDispatcher {
    async fn wake(&self, agent: &Agent, service: &str) -> Result<(), Code> {
        let (session_id, service_id) = (agent.session_id.clone(), service.to_owned());
        let request = request_from(&agent.node_id, WakeServiceRequest { session_id, service_id });
        self.dispatcher.wake_service(request).await.map(drop).map_err(|status| status.code())
    }
}

#[tokio::test(start_paused = true)]
async fn only_proxy_nodes_wake_and_only_sleeping_services() {
    let world = World::unversioned(&["proxy", "other"]);
    let cluster_id = world.store.view().cluster().unwrap().id.clone();
    world.edit::<swarm_api::Cluster>(&cluster_id, |cluster| {
        let settings = cluster.spec.get_or_insert_default().http.get_or_insert_default();
        settings.constraints = vec!["node.id==proxy".into()];
    });
    world.create_service("web", 0, sleeping);
    world.create_service("stopped", 0, |spec| spec.routes = vec![HttpRoute::default()]);
    let leader = start_dispatcher(&world.store);
    let (proxy, other) = (leader.open_session("proxy").await, leader.open_session("other").await);
    assert_eq!(leader.wake(&other, "web").await, Err(Code::PermissionDenied));
    assert_eq!(leader.wake(&proxy, "stopped").await, Err(Code::NotFound));
    for _ in 0..1000 {
        leader.wake(&proxy, "web").await.unwrap();
    }
    let service = world.get_service("web");
    assert_eq!((service.replicas(), service.scale_events.len()), (Some(1), 1));
}

#[tokio::test(start_paused = true)]
async fn limits_the_rate_of_writes() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let mut result = Ok(());
    for name in (0..300).map(|number| format!("web{number}")) {
        world.create_service(&name, 0, sleeping);
        result = leader.wake(&agent, &name).await;
    }
    assert_eq!(result, Err(Code::ResourceExhausted));
}
