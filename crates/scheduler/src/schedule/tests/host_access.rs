//! Placement of tasks that need devices or the namespaces of another service.

use swarm_api::{Annotations, ContainerSpec, GpuRequest, HostAccess, TaskSpec, TaskState};

use crate::fixture::{cluster, node, schedule_tasks, task};

fn spec_with(access: HostAccess) -> TaskSpec {
    let container = ContainerSpec { host_access: Some(access), ..ContainerSpec::default() };
    TaskSpec { container: Some(container), ..TaskSpec::default() }
}

#[test]
fn tasks_share_the_gpus_of_the_nodes_that_have_them() {
    let mut with_gpu = node("b");
    with_gpu.description.as_mut().unwrap().cdi_devices = vec!["nvidia.com/gpu=0".into()];
    let mut cluster = cluster([node("a"), with_gpu]);
    let gpus = |count| {
        let gpus = vec![GpuRequest { count, ..GpuRequest::default() }];
        spec_with(HostAccess { gpus, ..HostAccess::default() })
    };
    assert_eq!(schedule_tasks(&mut cluster, &gpus(1), &[], 2), ["b", "b"]);
    let missing = "no suitable node (missing GPU or CDI device on 2 nodes)";
    assert_eq!(schedule_tasks(&mut cluster, &gpus(2), &[], 1), [missing]);
}

#[test]
fn task_runs_only_on_nodes_that_have_its_runtime() {
    let mut with_gvisor = node("b");
    let engine = with_gvisor.description.as_mut().unwrap().engine.get_or_insert_default();
    engine.runtimes = vec!["runsc".into()];
    let mut cluster = cluster([node("a"), with_gvisor]);
    let spec = |runtime: &str| {
        let container = ContainerSpec { runtime: runtime.into(), ..ContainerSpec::default() };
        TaskSpec { container: Some(container), ..TaskSpec::default() }
    };

    assert_eq!(schedule_tasks(&mut cluster, &spec("runsc"), &[], 2), ["b", "b"]);
    let missing = "no suitable node (runtime not registered on 2 nodes)";
    assert_eq!(schedule_tasks(&mut cluster, &spec("kata"), &[], 1), [missing]);
    assert_eq!(schedule_tasks(&mut cluster, &spec("runc"), &[], 1), ["a"]);
}

#[test]
fn task_follows_the_service_that_it_joins() {
    let mut cluster = cluster([node("a"), node("b")]);
    let spec = spec_with(HostAccess { network_service: "vpn".into(), ..HostAccess::default() });
    let missing = "no suitable node (no task to share namespaces with on 2 nodes)";
    assert_eq!(schedule_tasks(&mut cluster, &spec, &[], 1), [missing]);
    let mut vpn = task("t1", "s2", "b", TaskState::Running);
    vpn.service_annotations = Some(Annotations { name: "vpn".into(), ..Annotations::default() });
    cluster.put_task(&vpn);
    assert_eq!(schedule_tasks(&mut cluster, &spec, &[], 2), ["b", "b"]);
}
