use std::collections::BTreeMap;

use swarm_api::{
    Annotations, Service, ServiceSpec, ServiceStatus, Task, TaskError, TaskState, TaskStatus,
    Volume, VolumeOperation, VolumeProgress,
};
use swarm_client::cache::Cache;
use swarm_rpc::VolumeSummary;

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
    let errors = vec![TaskError { message: XSS_PAYLOAD.into(), ..TaskError::default() }];
    let status = ServiceStatus { degraded: true, errors, ..ServiceStatus::default() };
    let objects = Cache {
        statuses: BTreeMap::from([("s".into(), status)]),
        services: BTreeMap::from([("s".into(), service)]),
        tasks: BTreeMap::from([("t".into(), task)]),
        ..Cache::default()
    };
    ClusterState { objects, volume_summaries: vec![volume_summary()], ..ClusterState::default() }
}

fn volume_summary() -> VolumeSummary {
    let error = XSS_PAYLOAD.to_owned();
    let progress = VolumeProgress { done_bytes: 1, total_bytes: 4, error, ..Default::default() };
    let operation = Some(VolumeOperation { progress: Some(progress), ..Default::default() });
    let standby = Some(Box::new(swarm_api::Standby {
        hostname: "w2".into(),
        captured_at: Some(swarm_api::time::from_nanos(1_000_000_000)),
        ..Default::default()
    }));
    VolumeSummary {
        standby_problem: "the last refresh failed".into(),
        name: XSS_PAYLOAD.into(),
        hostname: XSS_PAYLOAD.into(),
        services: vec![XSS_PAYLOAD.into()],
        volume: Some(Volume { operation, standby, ..Volume::default() }),
        unavailable_reason: "node w1 is down".into(),
        backup_problems: vec!["backup is overdue".into()],
        ..VolumeSummary::default()
    }
}

#[test]
fn shows_volume_status_in_list_and_on_service_page() {
    for view in [View::Volumes, View::Service(XSS_PAYLOAD.into())] {
        let content = view.render(&cluster(), &Permissions::admin());
        let html = &content.fragments.iter().find(|f| f.id == "volumes").unwrap().html;
        let status = ["node w1 is down", "moving (25%)", "backup is overdue"];
        for expected in status.into_iter().chain(["standby on w2 from", "the last refresh failed"])
        {
            assert!(html.contains(expected), "{view:?}: {html}");
        }
    }
}

fn all_views() -> [View; 7] {
    let service = View::Service(XSS_PAYLOAD.into());
    let (node, task) = (View::Node("n".into()), View::Task("t".into()));
    [View::Map, View::Services, View::Volumes, View::Events, service, node, task]
}

#[test]
fn escapes_names_and_messages() {
    let cluster = cluster();
    for view in all_views() {
        let content = view.render(&cluster, &Permissions::admin());
        let html: String =
            content.fragments.iter().map(|fragment| fragment.html.as_str()).collect();
        assert!(!html.contains("<script") && !html.contains("\" onload"), "{view:?}: {html}");
        let is_escaped = html.contains("&lt;script&gt;alert(1)");
        assert!(is_escaped || matches!(view, View::Node(_)), "{view:?}: {html}");
    }
}

#[test]
fn start_page_escapes_names() {
    let stack = swarm_rpc::StackSummary { name: XSS_PAYLOAD.into(), ..Default::default() };
    let html = crate::stack::list::cards(&cluster(), &[stack]).into_string();
    assert!(!html.contains("<script") && !html.contains("\" onload"), "{html}");
    assert!(html.contains("&lt;script&gt;alert(1)"), "{html}");
}

#[test]
fn tab_rejects_name_that_would_alter_its_requests() {
    use crate::page::service::parse_tab;

    assert_eq!(parse_tab("/service/shop_web/logs"), Some(("shop_web", "/logs")));
    for path in ["/service/../logs", "/service/a&stack=b/logs", "/service/web/remove"] {
        assert_eq!(parse_tab(path), None, "{path}");
    }
}

#[test]
fn renders_deterministic_fragments_with_ids() {
    let cluster = cluster();
    for view in all_views() {
        let content = view.render(&cluster, &Permissions::admin());
        assert_eq!(content, view.render(&cluster, &Permissions::admin()));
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

#[test]
fn service_page_hides_log_credentials() {
    let mut cluster = cluster();
    let options = BTreeMap::from([("loki-url".to_owned(), "http://u:hunter2@loki".to_owned())]);
    let log_driver = Some(swarm_api::LogDriver { name: "loki".into(), options });
    let spec = cluster.objects.services.get_mut("s").unwrap().spec.as_mut().unwrap();
    spec.task = Some(swarm_api::TaskSpec { log_driver, ..Default::default() });

    let content = View::Service("s".into()).render(&cluster, &Permissions::admin());
    assert!(content.fragments.iter().any(|fragment| fragment.html.contains("loki-url=")));
    assert!(content.fragments.iter().all(|fragment| !fragment.html.contains("hunter2")));
}

#[test]
fn shows_log_driver_and_log_export() {
    let mut cluster = cluster();
    let options = BTreeMap::from([("tag".to_owned(), "web".to_owned())]);
    let log_driver = Some(swarm_api::LogDriver { name: "syslog".into(), options });
    let spec = cluster.objects.services.get_mut("s").unwrap().spec.as_mut().unwrap();
    spec.task = Some(swarm_api::TaskSpec { log_driver, ..Default::default() });
    cluster.objects.nodes.insert("n".into(), swarm_api::Node::default());
    let endpoint = "http://collector".to_owned();
    cluster.log_export = Some(swarm_api::LogExport { endpoint, ..Default::default() });
    for (view, expected) in
        [(View::Service("s".into()), "syslog tag=web"), (View::Node("n".into()), "//collector")]
    {
        let content = view.render(&cluster, &Permissions::admin());
        assert!(content.fragments.iter().any(|f| f.html.contains(expected)), "{view:?}");
    }
}

/// Returns a cluster whose node `n` still runs a task, for which no other node is suitable.
fn cluster_with_node(edit: impl FnOnce(&mut swarm_api::Node)) -> ClusterState {
    let mut node = swarm_api::Node { id: "n".into(), ..Default::default() };
    edit(&mut node);

    let mut cluster = ClusterState::default();
    cluster.objects.nodes.insert("n".into(), node);
    for (id, node_id, state) in [("old", "n", TaskState::Running), ("new", "", TaskState::Pending)]
    {
        let message = "no suitable node".into();
        let task = Task {
            id: id.into(),
            slot: 1,
            node_id: node_id.into(),
            status: Some(TaskStatus { state: state.into(), message, ..TaskStatus::default() }),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        };
        cluster.objects.tasks.insert(id.into(), task);
    }
    cluster
}

fn rendered(view: &View, cluster: &ClusterState) -> String {
    let content = view.render(cluster, &Permissions::viewer());
    content.fragments.iter().map(|fragment| fragment.html.as_str()).collect()
}

#[test]
fn node_is_draining_until_it_is_empty() {
    let mut cluster = cluster_with_node(|node| {
        node.spec.get_or_insert_default().set_availability(swarm_api::NodeAvailability::Drain);
    });
    let views = [View::Map, View::Nodes, View::Node("n".into())];
    for view in &views {
        let html = rendered(view, &cluster);
        assert!(html.contains(">draining<") && !html.contains("drained"), "{html}");
    }
    assert!(rendered(&views[2], &cluster).contains("cannot move"));

    cluster.objects.tasks.remove("old");
    assert!(views.iter().all(|view| rendered(view, &cluster).contains(">drained<")));
}

#[test]
fn dead_node_has_no_count_of_running_tasks() {
    let cluster = cluster_with_node(|node| {
        node.status.get_or_insert_default().set_state(swarm_api::NodeState::NodeDown);
    });
    assert!(rendered(&View::Nodes, &cluster).contains(">unknown<"));
}
