//! Service requests: validation, storage, rollback and removal.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;

use super::*;

#[tokio::test]
async fn retried_create_produces_one_service() {
    let context = test_context().await;
    let request =
        CreateServiceRequest { spec: Some(spec("web")), registry_auth: None, ..Default::default() };
    let call = with_request_id(&context, "create_service", "r1");
    let first = service::create(&call, request.clone()).await.unwrap();
    let second = service::create(&call, request).await.unwrap();
    assert_eq!(first, second);
    let error = create_service(&context, spec("web")).await.unwrap_err();
    assert_eq!(error.to_string(), "service web already exists");
}

#[tokio::test]
async fn rejects_ports_reserved_by_nodes() {
    let context = test_context().await;
    let node = Node {
        id: "n1".into(),
        role: NodeRole::Manager.into(),
        description: Some(NodeDescription {
            listen_addr: "192.0.2.1:2377".into(),
            client_ports: vec![2376],
            ..NodeDescription::default()
        }),
        ..Node::default()
    };
    context
        .write(|tx| {
            let mut cluster = tx.view().cluster().cloned().unwrap();
            cluster.data_path_port = 4789;
            tx.update(cluster)?;
            Ok(tx.create(node.clone())?)
        })
        .await
        .unwrap();
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let error = create_service(&context, spec_with_port("web", 2377, mode)).await.unwrap_err();
        let expected = "port 2377/tcp cannot be published: node n1 uses it for cluster traffic";
        assert_eq!(error.to_string(), expected);
        let error = create_service(&context, spec_with_port("web", 2376, mode)).await.unwrap_err();
        let expected = "port 2376/tcp cannot be published: node n1 uses it for client connections";
        assert_eq!(error.to_string(), expected);
    }
    for (port, is_free) in [(4789, false), (4790, false), (4791, true), (2377, true)] {
        let mut spec = spec_with_port(&format!("web{port}"), port, PublishMode::Ingress);
        spec.endpoint.as_mut().unwrap().ports[0].set_protocol(Protocol::Udp);
        assert_eq!(create_service(&context, spec).await.is_ok(), is_free, "{port}/udp");
    }
}

#[tokio::test]
async fn resolves_spec_names_to_ids() {
    let context = test_context().await;
    let network = create_network(&context, "front", "").await.unwrap();
    let secret = create_secret(&context, "password").await;
    let mut desired = spec("web");
    let task = desired.task.as_mut().unwrap();
    let attach =
        |target: &str| NetworkAttachmentConfig { target: target.into(), ..Default::default() };
    task.networks = vec![attach("front"), attach("bridge")];
    let reference = SecretReference { secret_name: "password".into(), ..Default::default() };
    task.container.as_mut().unwrap().secrets.push(reference);
    let stored = create_service(&context, desired.clone()).await.unwrap();
    let task = stored.spec.unwrap().task.unwrap();
    assert_eq!(task.networks[0].target, network.id);
    assert_eq!(task.networks[1].target, "bridge");
    let reference = &task.container.unwrap().secrets[0];
    assert_eq!(reference.secret_id, secret.id);
    assert_eq!(reference.file.as_ref().unwrap().mode, 0o444);

    let request = RemoveSecretRequest { secret: "password".into(), may_remove_stack: false };
    let error = secret::remove(&context, request).await.unwrap_err();
    assert_eq!(error.to_string(), "secret 'password' is in use by the following service: web");
    let request = RemoveNetworkRequest { network: "front".into() };
    let error = network::remove(&context, request).await.unwrap_err();
    assert!(error.to_string().contains("in use by service web"), "{error}");

    desired.task.as_mut().unwrap().networks = vec![attach("nowhere")];
    let error = create_service(&context, desired).await.unwrap_err();
    assert_eq!(error.to_string(), "network nowhere not found");
}

#[tokio::test]
async fn port_conflict_names_both_services() {
    let context = test_context().await;
    create_service(&context, spec_with_port("web", 8080, PublishMode::Ingress)).await.unwrap();
    let id = context.store.view().resolve::<Service>("web").unwrap().id.clone();
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let error = create_service(&context, spec_with_port("api", 8080, mode)).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "port '8080' is already in use by service 'web' ({id}) as an ingress port, so \
                 service 'api' cannot publish it"
            )
        );
    }
    // The scheduler places conflicting host-mode ports on different nodes.
    create_service(&context, spec_with_port("a", 9000, PublishMode::Host)).await.unwrap();
    create_service(&context, spec_with_port("b", 9000, PublishMode::Host)).await.unwrap();
}

#[tokio::test]
async fn rollback_swaps_current_and_previous_spec() {
    let context = test_context().await;
    let first = create_service(&context, spec("web")).await.unwrap();
    let mut desired = first.spec.clone().unwrap();
    desired.task.as_mut().unwrap().container.as_mut().unwrap().image = "nginx:2".into();
    let response =
        service::update(&context, update_request(&first, desired.clone())).await.unwrap();
    let second = response.service.unwrap();
    assert_eq!(second.previous_spec, first.spec);
    assert_eq!(second.spec_version, first.version());
    let mut rollback = update_request(&second, desired.clone());
    rollback.rollback = true;
    let third = service::update(&context, rollback).await.unwrap().service.unwrap();
    assert_eq!(
        (third.spec.clone(), third.previous_spec.clone()),
        (first.spec.clone(), Some(desired))
    );
    assert_eq!(third.update_status.as_ref().unwrap().state(), UpdateState::RollbackStarted);
    let error = service::update(&context, update_request(&first, spec("web"))).await.unwrap_err();
    assert_eq!(Status::from(error).code(), tonic::Code::Aborted);
}

#[tokio::test]
async fn rollback_reports_removed_secret() {
    let context = test_context().await;
    let secret = create_secret(&context, "password").await;
    let mut with_secret = spec("web");
    let container = with_secret.task.as_mut().unwrap().container.as_mut().unwrap();
    container.secrets =
        vec![SecretReference { secret_name: "password".into(), ..SecretReference::default() }];
    let first = create_service(&context, with_secret).await.unwrap();
    let response = service::update(&context, update_request(&first, spec("web"))).await.unwrap();
    let removal = RemoveSecretRequest { secret: "password".into(), may_remove_stack: false };
    secret::remove(&context, removal).await.unwrap();
    let mut rollback = update_request(&response.service.unwrap(), spec("web"));
    rollback.rollback = true;
    let error = service::update(&context, rollback).await.unwrap_err().to_string();
    let expected = format!("secret not found: password ({}) was removed", secret.id);
    assert!(error.starts_with(&expected), "{error}");
}

#[tokio::test]
async fn scaling_preserves_spec_version() {
    let context = test_context().await;
    let first = create_service(&context, spec("web")).await.unwrap();
    let mut desired = first.spec.clone().unwrap();
    desired.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 5 }));
    let second =
        service::update(&context, update_request(&first, desired)).await.unwrap().service.unwrap();
    assert_eq!(second.spec_version, first.spec_version);
}

#[tokio::test]
async fn service_name_and_mode_are_immutable() {
    let context = test_context().await;
    let first = create_service(&context, spec("web")).await.unwrap();
    let error = service::update(&context, update_request(&first, spec("api"))).await.unwrap_err();
    assert!(error.to_string().contains("renaming services is not supported"), "{error}");
    let mut global = spec("web");
    global.mode = Some(service_spec::Mode::Global(GlobalMode {}));
    let error = service::update(&context, update_request(&first, global)).await.unwrap_err();
    assert!(error.to_string().contains("service mode change is not allowed"), "{error}");
}

#[tokio::test]
async fn orchestrator_removes_tasks_of_removed_service() {
    let context = test_context().await;
    let web = create_service(&context, spec("web")).await.unwrap();
    let task = Task {
        id: "t1".into(),
        service_id: web.id.clone(),
        desired_state: TaskState::Running.into(),
        status: Some(TaskStatus { state: TaskState::Running.into(), ..TaskStatus::default() }),
        ..Task::default()
    };
    context.write(|tx| Ok(tx.create(task.clone())?)).await.unwrap();
    let list = service::list(&context, ListServicesRequest::default()).await.unwrap();
    let counts = list.counts[&web.id];
    assert_eq!((counts.running, counts.desired), (1, 1));
    let request = RemoveServiceRequest { service: "web".into() };
    service::remove(&context, request).await.unwrap();
    let view = context.view().await.unwrap();
    assert!(view.get::<Service>(web.id()).is_none());
    let plan = swarm_orchestrator::compute_plan(&view, UnixTime::EPOCH, &mut id::random_id);
    assert_eq!(plan.updated_tasks[0].desired_state(), TaskState::Remove);
}

#[tokio::test]
async fn removes_large_service_across_multiple_commits() {
    let context = test_context().await;
    let web = create_service(&context, spec("web")).await.unwrap();
    let node = Node { id: "w1".into(), ..Node::default() };
    context.write(|tx| Ok(tx.create(node.clone())?)).await.unwrap();
    let message = "x".repeat(1 << 20);
    for n in 0..6 {
        let state = TaskState::Running.into();
        let status = TaskStatus { state, message: message.clone(), ..TaskStatus::default() };
        let task = Task {
            id: format!("t{n}"),
            service_id: web.id.clone(),
            node_id: "w1".into(),
            status: Some(status),
            ..Task::default()
        };
        context.write(|tx| Ok(tx.create(task.clone())?)).await.unwrap();
    }
    service::remove(&context, RemoveServiceRequest { service: "web".into() }).await.unwrap();
    let mut passes = 0;
    let is_remaining = |t: &&Task| t.desired_state() < TaskState::Remove;
    let remaining = || context.store.view().tasks_by_service(web.id()).filter(is_remaining).count();
    while remaining() > 0 {
        let write = |tx: &mut Transaction| {
            let mut plan =
                swarm_orchestrator::compute_plan(tx.view(), UnixTime::EPOCH, &mut id::random_id);
            Ok(plan.apply(tx)?)
        };
        context.write(write).await.unwrap();
        passes += 1;
        assert!(passes < 20, "{} tasks remain", remaining());
    }
    assert!(passes > 1, "removal should need more than one commit");
}

#[tokio::test]
async fn rollback_target_keeps_objects_in_use() {
    let context = test_context().await;
    let network = create_network(&context, "front", "").await.unwrap();
    create_secret(&context, "password").await;
    let mut desired = spec("web");
    let task = desired.task.as_mut().unwrap();
    let target = network.id.clone();
    task.networks.push(NetworkAttachmentConfig { target, ..Default::default() });
    let reference = SecretReference { secret_name: "password".into(), ..Default::default() };
    task.container.as_mut().unwrap().secrets.push(reference);
    let first = create_service(&context, desired).await.unwrap();
    service::update(&context, update_request(&first, spec("web"))).await.unwrap();
    let set_update_state = async |state: UpdateState| {
        context
            .write(|tx| {
                let mut service = tx.view().get::<Service>(first.id()).cloned().unwrap();
                service.update_status =
                    Some(UpdateStatus { state: state.into(), ..Default::default() });
                Ok(tx.update(service)?)
            })
            .await
            .unwrap();
    };
    let secret = || RemoveSecretRequest { secret: "password".into(), may_remove_stack: false };
    let network = || RemoveNetworkRequest { network: "front".into() };
    for state in [UpdateState::Updating, UpdateState::UpdatePaused] {
        set_update_state(state).await;
        let error = secret::remove(&context, secret()).await.unwrap_err();
        assert!(error.to_string().contains("following service: web"), "{error}");
        let error = network::remove(&context, network()).await.unwrap_err();
        assert!(error.to_string().contains("in use by service web"), "{error}");
    }
    set_update_state(UpdateState::UpdateCompleted).await;
    secret::remove(&context, secret()).await.unwrap();
    network::remove(&context, network()).await.unwrap();
}

#[tokio::test]
async fn swapping_ports_requires_batch_update() {
    let context = test_context().await;
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let [blue, green] = [("blue", 8311), ("green", 8312)];
        let blue = create_service(&context, spec_with_port(blue.0, blue.1, mode)).await.unwrap();
        let green = create_service(&context, spec_with_port(green.0, green.1, mode)).await.unwrap();
        super::placement::converge(&context).await;
        let updated =
            [(&blue, "blue", 8312), (&green, "green", 8311)].map(|(service, name, port)| {
                UpdateServiceRequest {
                    version: None,
                    ..update_request(service, spec_with_port(name, port, mode))
                }
            });
        if mode == PublishMode::Ingress {
            let error = service::update(&context, updated[0].clone()).await.unwrap_err();
            assert!(error.to_string().contains("is already in use by service 'green'"));
        }
        let request =
            BatchUpdateServicesRequest { updates: updated.to_vec(), ..Default::default() };
        service::batch_update(&context, request).await.unwrap();
        super::placement::converge(&context).await;
        let ports = |id: &str| {
            let service = context.store.view().get::<Service>(Id::new(id)).cloned().unwrap();
            service.endpoint.unwrap().ports.iter().map(|p| p.published).collect::<Vec<_>>()
        };
        assert_eq!((ports(&blue.id), ports(&green.id)), (vec![8312], vec![8311]), "{mode:?}");
        let removed = [&blue, &green].map(|s| RemoveServiceRequest { service: s.id.clone() });
        let created = CreateServiceRequest {
            spec: Some(spec_with_port("next", 8311, PublishMode::Ingress)),
            ..CreateServiceRequest::default()
        };
        let request = BatchUpdateServicesRequest {
            removals: removed.to_vec(),
            creations: vec![created],
            ..BatchUpdateServicesRequest::default()
        };
        let next = service::batch_update(&context, request).await.unwrap().services.remove(0);
        service::remove(&context, RemoveServiceRequest { service: next.id }).await.unwrap();
    }
}

#[tokio::test]
async fn batch_update_is_atomic() {
    let context = test_context().await;
    let create_request = |name: &str, port| CreateServiceRequest {
        spec: Some(spec_with_port(name, port, PublishMode::Ingress)),
        ..CreateServiceRequest::default()
    };
    let request = BatchUpdateServicesRequest {
        creations: vec![create_request("a", 80), create_request("b", 81), create_request("c", 80)],
        ..BatchUpdateServicesRequest::default()
    };
    let error = service::batch_update(&context, request).await.unwrap_err().to_string();
    assert!(error.contains("port '80'") && error.contains("as an ingress port"), "{error}");
    assert_eq!(context.store.view().count::<Service>(), 0);
}

#[tokio::test]
async fn omit_history_preserves_other_fields() {
    let context = test_context().await;
    let created = create_service(&context, spec("web")).await.unwrap();
    let mut changed = spec("web");
    changed.endpoint = spec_with_port("web", 80, PublishMode::Ingress).endpoint;
    service::update(&context, update_request(&created, changed)).await.unwrap();
    let list_services = async |omit_history| {
        let request = ListServicesRequest { omit_history, ..ListServicesRequest::default() };
        service::list(&context, request).await.unwrap()
    };
    let (mut full, brief) = (list_services(false).await, list_services(true).await);
    assert_eq!(full.services[0].history.len(), 1);
    full.services[0].history.clear();
    assert_eq!(full, brief);
}

#[tokio::test]
async fn dry_run_succeeds_after_status_update() {
    let context = test_context().await;
    let web = create_service(&context, spec("web")).await.unwrap();
    let updating = Service { update_status: Some(UpdateStatus::default()), ..web.clone() };
    context.store.transact(UnixTime::EPOCH, |tx| tx.update(updating.clone())).await.unwrap();
    let update = update_request(&web, ServiceSpec { priority: 1, ..spec("web") });
    let change = Some(simulate_change_request::Change::UpdateService(update));
    let request = SimulateChangeRequest { change, validate_only: false };
    dry_run::simulate(&context, request).await.unwrap();
}

fn routed_spec(replicas: u64) -> ServiceSpec {
    ServiceSpec {
        mode: Some(service_spec::Mode::Replicated(ReplicatedMode { replicas })),
        routes: vec![swarm_spec::route::parse("a.test").unwrap()],
        ..spec("web")
    }
}

#[tokio::test]
async fn starts_a_sleeping_service_that_can_no_longer_be_woken() {
    let rule = |min| Some(Autoscale { min, max: 3, requests_per_second: 5, ..Default::default() });
    for (autoscale, explicit_replicas, expected) in
        [(None, false, 1), (None, true, 0), (rule(2), false, 2), (rule(0), false, 0)]
    {
        let context = test_context().await;
        let sleeping = ServiceSpec { autoscale: rule(0), ..routed_spec(0) };
        let created = create_service(&context, sleeping).await.unwrap();
        assert!(created.is_sleeping());

        let mut request = update_request(&created, ServiceSpec { autoscale, ..routed_spec(0) });
        request.explicit_replicas = explicit_replicas;
        let updated = service::update(&context, request).await.unwrap().service.unwrap();
        assert_eq!(updated.replicas(), Some(expected), "{autoscale:?}");
    }
}

#[tokio::test]
async fn warns_once_about_a_route_to_a_single_stop_first_replica() {
    for (order, replicas, expected) in [
        (UpdateOrder::StopFirst, 1, true),
        (UpdateOrder::StopFirst, 2, false),
        (UpdateOrder::StartFirst, 1, false),
    ] {
        let context = test_context().await;
        let update = Some(UpdateConfig { order: order.into(), ..UpdateConfig::default() });
        let routed = ServiceSpec { update, ..routed_spec(replicas) };
        let unrouted = ServiceSpec { routes: Vec::new(), ..routed.clone() };
        let mut current = create_service(&context, unrouted).await.unwrap();

        for expected in [expected, false] {
            let request = update_request(&current, routed.clone());
            let response = service::update(&context, request).await.unwrap();
            assert_eq!(response.warnings.concat().contains("its only task"), expected);
            current = response.service.unwrap();
        }
    }
}
