use std::collections::BTreeMap;

use swarm_api::{
    Annotations, Service, ServiceSpec, ServiceStatus, Task, TaskError, TaskState, TaskStatus,
};
use swarm_client::cache::Cache;

use super::*;

const XSS_PAYLOAD: &str = "<script>alert(1)</script>\" onload=\"x";

/// Returns a cluster in which every user-controlled string is an XSS payload.
fn cluster() -> ClusterState {
    let annotations = Some(Annotations { name: XSS_PAYLOAD.into(), ..Annotations::default() });
    let spec = ServiceSpec { annotations: annotations.clone(), ..ServiceSpec::default() };
    let service = Service { id: "s".into(), spec: Some(spec), ..Service::default() };
    let status = TaskStatus {
        state: TaskState::Failed.into(),
        err: XSS_PAYLOAD.into(),
        timestamp: Some(Default::default()),
        ..TaskStatus::default()
    };
    let task = Task {
        id: "t".into(),
        slot: 1,
        service_id: "s".into(),
        service_annotations: annotations,
        status: Some(status),
        desired_state: TaskState::Running.into(),
        ..Task::default()
    };
    let errors = vec![TaskError { message: XSS_PAYLOAD.into(), retry_at: None }];
    let status = ServiceStatus { degraded: true, errors, ..ServiceStatus::default() };
    let objects = Cache {
        statuses: BTreeMap::from([("s".into(), status)]),
        services: BTreeMap::from([("s".into(), service)]),
        tasks: BTreeMap::from([("t".into(), task)]),
        ..Cache::default()
    };
    ClusterState { objects, ..ClusterState::default() }
}

fn all_views() -> [View; 6] {
    let service = View::Service(XSS_PAYLOAD.into());
    let (node, task) = (View::Node("n".into()), View::Task("t".into()));
    [View::Map, View::Services, View::Events, service, node, task]
}

#[test]
fn escapes_names_and_messages() {
    let cluster = cluster();
    for view in all_views() {
        let content = view.render(&cluster);
        let html: String =
            content.fragments.iter().map(|fragment| fragment.html.as_str()).collect();
        assert!(!html.contains("<script") && !html.contains("\" onload"), "{view:?}: {html}");
        let is_escaped = html.contains("&lt;script&gt;alert(1)");
        assert!(is_escaped || matches!(view, View::Node(_)), "{view:?}: {html}");
    }
}

#[test]
fn renders_deterministic_fragments_with_ids() {
    let cluster = cluster();
    for view in all_views() {
        let content = view.render(&cluster);
        assert_eq!(content, view.render(&cluster));
        for fragment in content.fragments {
            let head = fragment.html.split('>').next().unwrap();
            assert!(
                head.contains(&format!("id=\"{}\"", fragment.id)),
                "{head} should have ID {}",
                fragment.id
            );
        }
    }
}

#[test]
fn parses_view_from_path() {
    for view in all_views().into_iter().filter(|view| !matches!(view, View::Service(_))) {
        assert_eq!(View::from_path(&view.path()), Some(view));
    }
    assert_eq!(View::from_path("/service/shop_web"), Some(View::Service("shop_web".into())));
    for path in ["", "service", "/service", "/usage", "/task/a/b"] {
        assert_eq!(View::from_path(path), None, "{path}");
    }
}
