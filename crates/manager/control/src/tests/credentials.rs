//! Values and volume credentials in specs, and the total size of a task's files.

use swarm_api::container::mount;
use swarm_api::object::Stored;
use swarm_spec::redact::Visibility;

use super::*;
use crate::testing::stacks;
use crate::{log_access, redact};

const CREDENTIALS: &str = "username=u,password=hunter2";

fn container_mut(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.as_mut().unwrap().container.as_mut().unwrap()
}

fn spec_with_cifs_volume(name: &str) -> ServiceSpec {
    let options = [("type", "cifs"), ("device", "//server/share"), ("o", CREDENTIALS)];
    let mut spec = spec(name);
    container_mut(&mut spec).mounts.push(Mount {
        r#type: mount::Type::Volume.into(),
        source: "share".into(),
        target: "/share".into(),
        volume_driver_opts: options.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        ..Mount::default()
    });
    spec
}

fn client(role: ClientRole) -> ApiClient {
    ApiClient { role: role.into(), ..ApiClient::default() }
}

#[tokio::test]
async fn only_admins_can_read_volume_credentials() {
    let context = test_context().await;
    let created = create_service(&context, spec_with_cifs_volume("web")).await.unwrap();
    let mut changed = spec_with_cifs_volume("web");
    container_mut(&mut changed).image = "nginx:2".into();
    let service =
        service::update(&context, update_request(&created, changed)).await.unwrap().service;
    let task = Task { spec: spec_with_cifs_volume("web").task.map(Into::into), ..Task::default() };
    for role in [ClientRole::Viewer, ClientRole::Operator, ClientRole::Admin] {
        let (service, tasks) = (service.clone(), vec![task.clone()]);
        let objects = [service.clone().unwrap().into_object(), task.clone().into_object()];
        let events = objects.map(|object| redact::object(&object, Some(&client(role))));
        let mut response = ExplainPlacementResponse { service, tasks, ..Default::default() };
        redact::response(&mut response, Some(&client(role)));
        for output in [format!("{response:?}"), format!("{events:?}")] {
            assert_eq!(output.contains("hunter2"), role == ClientRole::Admin, "{output}");
        }
    }
}

#[tokio::test]
async fn restores_redacted_credentials_only_for_same_mount() {
    let context = test_context().await;
    let mut service = create_service(&context, spec_with_cifs_volume("web")).await.unwrap();
    swarm_spec::redact::service(&mut service, Visibility::Values);
    let redacted = service.spec.clone().unwrap();

    let mut redirected = redacted.clone();
    let options = &mut container_mut(&mut redirected).mounts[0].volume_driver_opts;
    options.insert("device".into(), "//attacker/share".into());
    let error = service::update(&context, update_request(&service, redirected)).await.unwrap_err();
    assert!(error.to_string().contains("contain <redacted>"), "{error}");
    let copy = ServiceSpec { annotations: annotations("copy"), ..redacted.clone() };
    let error = create_service(&context, copy).await.unwrap_err();
    assert!(error.to_string().contains("contain <redacted>"), "{error}");

    let updated = service::update(&context, update_request(&service, redacted)).await.unwrap();
    let mut stored = updated.service.unwrap().spec.unwrap();
    assert_eq!(container_mut(&mut stored).mounts[0].volume_driver_opts["o"], CREDENTIALS);
}

/// Deploys the stack `shop` with a password in a variable, an argument and a config.
async fn deploy_passwords(root: &ControlContext) {
    let mut stack = stacks::shop("secret", "password=hunter2");
    let container = container_mut(stacks::web(&mut stack));
    container.env = vec!["PASSWORD=hunter2".into()];
    container.args = vec!["-phunter2".into()];
    stacks::deploy(root, stack).await.unwrap();
}

/// Returns `shop_web` as the RPC returns it to the caller.
async fn read_web(context: &ControlContext) -> Service {
    let request = GetServiceRequest { service: "shop_web".into() };
    let response = service::get(context, request).await.unwrap();
    context.respond(response).into_inner().service.unwrap()
}

#[tokio::test]
async fn values_need_the_right_to_change_the_stack() {
    let root = test_context().await;
    deploy_passwords(&root).await;
    let view = root.store.view();
    let service = view.resolve::<Service>("shop_web").unwrap().clone();
    let spec = service.spec.clone().unwrap();
    let task = Task {
        spec: spec.task.map(Into::into),
        service_annotations: spec.annotations,
        ..Task::default()
    };
    let config = view.resolve::<Config>("shop_conf").unwrap().clone();
    let objects = [service.into_object(), task.into_object(), config.into_object()];

    let operator =
        |stack: &str| ApiClient { stacks: vec![stack.into()], ..client(ClientRole::Operator) };
    let with_host_access = ApiClient { host_stacks: vec!["shop".into()], ..operator("shop") };
    for (client, is_visible) in [
        (client(ClientRole::Admin), true),
        (operator("shop"), true),
        (operator("blog"), false),
        (with_host_access, false),
        (client(ClientRole::Viewer), false),
    ] {
        for object in &objects {
            let encoded = prost::Message::encode_to_vec(&redact::object(object, Some(&client)));
            let text = String::from_utf8_lossy(&encoded);
            assert_eq!(text.contains("hunter2"), is_visible, "{client:?}: {text}");
        }
    }
}

#[tokio::test]
async fn scaling_keeps_hidden_values_and_confirms_no_guess() {
    let (root, _) = root_and_operator(&["shop"]).await;
    allow(&root, "shop", "host-access").await;
    deploy_passwords(&root).await;
    let operator = current_operator(&root);
    let original = read_web(&root).await.spec.unwrap();
    let redacted = read_web(&operator).await;
    let mut spec = redacted.spec.clone().unwrap();
    assert_eq!(container_mut(&mut spec).env, ["PASSWORD=<redacted>"]);
    spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 3 }));

    let mut errors = Vec::new();
    for guess in ["PASSWORD=hunter2", "PASSWORD=wrong"] {
        let mut guessed = spec.clone();
        container_mut(&mut guessed).env = vec![guess.into()];
        let result = service::update(&operator, update_request(&redacted, guessed)).await;
        errors.push(result.unwrap_err().to_string());
    }
    assert_eq!(errors[0], errors[1]);

    service::update(&operator, update_request(&redacted, spec)).await.unwrap();
    let scaled = read_web(&root).await;
    assert_eq!(scaled.replicas(), Some(3));
    assert_eq!(scaled.spec.unwrap().task, original.task);
}

#[tokio::test]
async fn operator_reads_only_the_logs_of_its_stacks() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    deploy_passwords(&root).await;
    create_service(&root, spec("other")).await.unwrap();
    let may_read = |client: Option<&ApiClient>, services: &[&str]| {
        let mut selector = LogSelector::default();
        selector.service_ids.extend(services.iter().map(|name| (*name).to_owned()));
        log_access::check(client, &root.store.view(), Some(&selector)).is_ok()
    };

    assert!(may_read(operator.client.as_ref(), &["shop_web"]));
    for services in [&["shop_web", "other"][..], &[]] {
        assert!(!may_read(operator.client.as_ref(), services), "{services:?}");
        assert!(may_read(Some(&client(ClientRole::Viewer)), services), "{services:?}");
    }
}

#[tokio::test]
async fn rejects_excessive_total_config_size() {
    let context = test_context().await;
    let data = vec![b'x'; 1_000_000];
    let large = ConfigSpec { annotations: annotations("large"), data, ..ConfigSpec::default() };
    config::create(&context, CreateConfigRequest { spec: Some(large) }).await.unwrap();
    let with_references = |name: &str, count: usize| {
        let reference = |index| ConfigReference {
            config_name: "large".into(),
            file: Some(FileTarget { name: format!("/c{index}"), ..FileTarget::default() }),
            ..ConfigReference::default()
        };
        let mut spec = spec(name);
        container_mut(&mut spec).configs = (0..count).map(reference).collect();
        spec
    };
    create_service(&context, with_references("few", 16)).await.unwrap();
    let error =
        create_service(&context, with_references("many", 1000)).await.unwrap_err().to_string();
    assert!(error.contains("secrets and configs total 1000000000 bytes"), "{error}");
}
