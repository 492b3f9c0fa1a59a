//! Stack deployment: planning, atomicity, networks, adoption and removal.

mod authorization;
mod auto_update;
mod data_updates;
mod edits;
mod follow;
mod revisions;
mod routes;
mod sops_files;
mod trust;
mod uploads;

use super::services::{create_service, spec, spec_with_port, update_request};
use super::*;
use crate::control::stack as handlers;

/// Returns the stack `shop`, whose service `shop_web` uses a network, a secret and a config.
fn shop(secret: &str, config: &str) -> StackSpec {
    let mut web = spec("shop_web");
    let task = web.task.as_mut().unwrap();
    task.networks.push(NetworkAttachmentConfig { target: "shop_net".into(), ..Default::default() });
    let file = |name: &str| Some(FileTarget { name: name.into(), ..FileTarget::default() });
    let container = task.container.as_mut().unwrap();
    let (secret_name, config_name) = ("shop_key".into(), "shop_conf".into());
    container.secrets.push(SecretReference {
        secret_name,
        file: file("key"),
        ..Default::default()
    });
    container.configs.push(ConfigReference {
        config_name,
        file: file("conf"),
        ..Default::default()
    });
    let network = NetworkSpec { annotations: annotations("shop_net"), ..Default::default() };
    let secret = SecretSpec {
        annotations: annotations("shop_key"),
        data: secret.into(),
        ..Default::default()
    };
    let config = ConfigSpec {
        annotations: annotations("shop_conf"),
        data: config.into(),
        ..Default::default()
    };
    StackSpec {
        name: "shop".into(),
        services: vec![declare(web)],
        networks: vec![NetworkDeclaration { spec: Some(network), ..Default::default() }],
        secrets: vec![SecretDeclaration { spec: Some(secret), ..Default::default() }],
        configs: vec![ConfigDeclaration { spec: Some(config), ..Default::default() }],
        sources: vec![ComposeFile {
            name: "shop.yaml".into(),
            text: "services: ...".into(),
            referenced: false,
        }],
        profiles: vec!["debug".into()],
    }
}

/// Returns [`shop`] after applying `change`.
fn shop_with(change: impl FnOnce(&mut StackSpec)) -> StackSpec {
    let mut stack = shop("secret", "config");
    change(&mut stack);
    stack
}

fn declare(spec: ServiceSpec) -> ServiceDeclaration {
    let location = format!("services.{}", spec.name());
    ServiceDeclaration { spec: Some(spec), registry_auth: None, location }
}

fn web(stack: &mut StackSpec) -> &mut ServiceSpec {
    stack.services[0].spec.as_mut().unwrap()
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.as_mut().unwrap().container.as_mut().unwrap()
}

fn labeled(name: &str, stack: &str) -> Option<Annotations> {
    let labels = [(stack::NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
    Some(Annotations { name: name.into(), labels })
}

async fn deploy(context: &ControlContext, spec: StackSpec) -> Result<StackResult, String> {
    let response = handlers::apply(
        context,
        ApplyStackRequest { spec: Some(spec), prune: true, ..Default::default() },
    );
    response.await.map(|response| response.result.unwrap()).map_err(|error| error.to_string())
}

async fn roll_back(context: &ControlContext, revision: u64) -> Result<StackResult, String> {
    let request = RollbackStackRequest { stack: "shop".into(), revision, ..Default::default() };
    let response = handlers::roll_back(context, request).await;
    response.map(|response| response.result.unwrap()).map_err(|error| error.to_string())
}

async fn get(context: &ControlContext) -> GetStackResponse {
    handlers::get(context, GetStackRequest { stack: "shop".into(), revision: 0 }).await.unwrap()
}

async fn remove(context: &ControlContext) -> Result<RemoveStackResponse, String> {
    let response = handlers::remove(context, RemoveStackRequest { stack: "shop".into() }).await;
    response.map_err(|error| error.to_string())
}

/// Applies `change` to the stored spec of `shop_web`, as `service update` does.
async fn edit_web(context: &ControlContext, change: impl FnOnce(&mut ServiceSpec)) {
    let stored = stored::<Service>(context, "shop_web");
    let mut spec = stored.spec.clone().unwrap();
    change(&mut spec);
    service::update(context, update_request(&stored, spec)).await.unwrap();
}

fn stored<T: Stored>(context: &ControlContext, name: &str) -> T {
    context.store.view().by_name::<T>(name).unwrap().clone()
}

fn names<T: Stored>(context: &ControlContext) -> Vec<String> {
    let mut names: Vec<String> = context.store.view().all::<T>().map(|o| o.name().into()).collect();
    names.sort();
    names
}

/// Returns the data of the secret and the config that `shop_web` references.
fn web_files(context: &ControlContext) -> [String; 2] {
    let (view, service) = (context.store.view(), stored::<Service>(context, "shop_web"));
    let container = service.spec.as_ref().unwrap().container().unwrap();
    let secret = view.get::<Secret>(&container.secrets[0].secret_id).unwrap().spec.clone();
    let config = view.get::<Config>(&container.configs[0].config_id).unwrap().spec.clone();
    [secret.unwrap().data, config.unwrap().data].map(|data| String::from_utf8(data).unwrap())
}

fn summary(changes: &[ObjectChange]) -> Vec<String> {
    changes.iter().map(|change| format!("{:?} {}", change.action(), change.name)).collect()
}

#[tokio::test]
async fn deploy_is_one_commit_and_unchanged_deploy_is_none() {
    let context = test_context().await;
    let version = context.store.view().version();
    let result = deploy(&context, shop("a", "b")).await.unwrap();
    let created = ["shop_net", "shop_key", "shop_conf", "shop_web"].map(|n| format!("Created {n}"));
    assert_eq!(summary(&result.changes), created);
    assert_eq!((result.revision, context.store.view().version()), (1, version + 1));
    let again = deploy(&context, shop("a", "b")).await.unwrap();
    assert!(again.changes.is_empty() && again.services[0].action.is_none(), "{again:?}");
    assert_eq!((again.revision, context.store.view().version()), (1, version + 1));
}

#[tokio::test]
async fn rejected_deploy_writes_nothing_and_names_location() {
    let context = test_context().await;
    create_service(&context, spec_with_port("other", 80, PublishMode::Ingress)).await.unwrap();
    let version = context.store.view().version();
    let api = declare(spec_with_port("shop_api", 80, PublishMode::Ingress));
    let error = deploy(&context, shop_with(|stack| stack.services.push(api))).await.unwrap_err();
    assert!(error.starts_with("services.shop_api: port '80'"), "{error}");
    let twice = shop_with(|stack| stack.services.push(stack.services[0].clone()));
    assert!(deploy(&context, twice).await.unwrap_err().ends_with("is declared twice"));
    let large = shop_with(|stack| stack.sources[0].text = "#".repeat(limits::MAX_STACK_BYTES));
    assert!(deploy(&context, large).await.unwrap_err().contains("exceeds the limit of 3145728"));
    assert_eq!(context.store.view().version(), version);
}

#[tokio::test]
async fn reports_all_name_conflicts_together() {
    let context = test_context().await;
    create_service(&context, spec("shop_web")).await.unwrap();
    let spec = Some(NetworkSpec { annotations: labeled("shop_net", "blog"), ..Default::default() });
    network::create(&context, CreateNetworkRequest { spec }).await.unwrap();
    let stack = shop_with(|stack| stack.secrets[0].external = true);
    let error = deploy(&context, stack).await.unwrap_err();
    let expected = [
        "network shop_net exists and belongs to stack blog",
        "secret \"shop_key\" is declared as external, but could not be found",
        "services.shop_web: service shop_web already exists and does not belong to stack shop",
    ];
    assert_eq!(error.lines().count(), expected.len(), "{error}");
    assert!(error.lines().zip(expected).all(|(line, start)| line.starts_with(start)), "{error}");
}

#[tokio::test]
async fn network_changes_are_applied_or_rejected() {
    let context = test_context().await;
    let with_network = |subnet: &str, change: &dyn Fn(&mut NetworkSpec)| {
        shop_with(|stack| {
            let network = stack.networks[0].spec.as_mut().unwrap();
            network.ipam = vec![IpamConfig { subnet: subnet.into(), ..IpamConfig::default() }];
            change(network);
        })
    };
    let with_option = |key: &str, value: &str| {
        with_network("10.9.0.0/24", &|n| n.driver_opts = [(key.into(), value.into())].into())
    };
    deploy(&context, with_network("10.9.0.0/24", &|_| {})).await.unwrap();
    placement::converge(&context).await;
    for (stack, reason) in [
        (with_network("10.9.0.0/24", &|n| n.internal = true), "cannot change internal"),
        (with_network("10.9.0.0/24", &|n| n.ipv6 = true), "cannot change ipv6"),
        (with_network("10.9.0.0/24", &|n| n.attachable = true), "cannot change attachable"),
        (with_option("encrypted", "false"), "cannot change driver_opts.encrypted"),
        (with_option("mtu", "1300"), "cannot change driver_opts.mtu"),
        (with_network("10.8.0.0/24", &|_| {}), "10.9.0.0/24 can only be expanded"),
    ] {
        let error = deploy(&context, stack).await.unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    assert!(deploy(&context, with_option("encrypted", "true")).await.unwrap().changes.is_empty());
    let expanded = deploy(&context, with_network("10.9.0.0/16", &|_| {})).await.unwrap();
    assert_eq!(summary(&expanded.changes), ["Updated shop_net"]);
    let restored = roll_back(&context, 1).await.unwrap();
    assert!(restored.warnings[0].contains("keeps its current subnets"), "{restored:?}");
}

#[tokio::test]
async fn redeploy_keeps_restart_counter_and_autoscaled_replicas() {
    let context = test_context().await;
    let autoscaled = |max| {
        let rule = Autoscale { min: 2, max, cpu_percent: 70, ..Autoscale::default() };
        shop_with(|stack| web(stack).autoscale = Some(rule))
    };
    deploy(&context, autoscaled(10)).await.unwrap();
    edit_web(&context, |spec| {
        spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 7 }));
        spec.task.as_mut().unwrap().force_update = 3;
    })
    .await;
    assert!(!get(&context).await.modified);
    for (max, replicas, revision) in [(10, 7, 1), (5, 5, 2)] {
        assert_eq!(deploy(&context, autoscaled(max)).await.unwrap().revision, revision);
        let web = stored::<Service>(&context, "shop_web");
        assert_eq!((web.replicas(), web.task_spec().unwrap().force_update), (Some(replicas), 3));
    }
}

#[tokio::test]
async fn retried_deploy_is_applied_once() {
    let context = test_context().await;
    let call = with_request_id(&context, "apply_stack", "r1");
    let first = deploy(&call, shop("a", "b")).await.unwrap();
    deploy(&context, shop("c", "d")).await.unwrap();
    // The state before the first attempt is not retained. Clients use only that of a dry run.
    let expected = StackResult { base_state: String::new(), ..first };
    assert_eq!(deploy(&call, shop("a", "b")).await.unwrap(), expected);
    assert_eq!(web_files(&context), ["c", "d"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_deploys_are_serialized() {
    let context = std::sync::Arc::new(test_context().await);
    let tasks = (0..8).map(|number: u8| {
        let (context, data) = (context.clone(), number.to_string());
        tokio::spawn(async move {
            let mut stack = shop(&data, &data);
            stack.services.push(declare(spec(&format!("shop_{data}"))));
            (deploy(&context, stack).await.unwrap().revision, data)
        })
    });
    let mut results = futures::future::try_join_all(tasks).await.unwrap();
    results.sort();
    assert!(results.iter().map(|(revision, _)| *revision).eq(1..=8), "{results:?}");
    let last = results[7].1.as_str();
    assert_eq!(web_files(&context), [last, last]);
    assert_eq!(names::<Service>(&context), [format!("shop_{last}"), "shop_web".into()]);
}

#[tokio::test]
async fn first_deploy_adopts_labeled_objects() {
    let context = test_context().await;
    let old = ServiceSpec { annotations: labeled("shop_web", "shop"), ..spec("shop_web") };
    let old = create_service(&context, old).await.unwrap();
    let listed = handlers::list(&context, ListStacksRequest {}).await.unwrap().stacks;
    assert_eq!(listed, [StackSummary { name: "shop".into(), services: 1, ..Default::default() }]);
    assert!(roll_back(&context, 0).await.unwrap_err().contains("has no revisions"));
    let result = deploy(&context, shop("a", "b")).await.unwrap();
    assert_eq!((result.revision, &result.services[0].id), (2, &old.id));
    roll_back(&context, 0).await.unwrap();
    assert_eq!(stored::<Service>(&context, "shop_web").spec, old.spec);
}

#[tokio::test]
async fn removing_objects_individually_removes_revisions() {
    let context = test_context().await;
    deploy(&context, shop("a", "b")).await.unwrap();
    service::remove(&context, RemoveServiceRequest { service: "shop_web".into() }).await.unwrap();
    secret::remove(&context, RemoveSecretRequest { secret: "shop_key".into() }).await.unwrap();
    config::remove(&context, RemoveConfigRequest { config: "shop_conf".into() }).await.unwrap();
    assert!(get(&context).await.modified);
    let error = roll_back(&context, 1).await.unwrap_err();
    assert!(error.starts_with("secret shop_key was removed"), "{error}");
    network::remove(&context, RemoveNetworkRequest { network: "shop_net".into() }).await.unwrap();
    let view = context.store.view();
    assert_eq!((view.count::<Stack>(), view.count::<StackManifest>()), (0, 0));
    assert_eq!(deploy(&context, shop("a", "b")).await.unwrap().revision, 1);
}

#[tokio::test]
async fn remove_retains_only_objects_in_use_outside_stack() {
    let context = test_context().await;
    deploy(&context, shop("a", "b")).await.unwrap();
    deploy(&context, shop("c", "d")).await.unwrap();
    let mut other = spec("other");
    let attachment = NetworkAttachmentConfig { target: "shop_net".into(), ..Default::default() };
    other.task.as_mut().unwrap().networks.push(attachment);
    create_service(&context, other).await.unwrap();
    let errors = remove(&context).await.unwrap().errors;
    assert_eq!(errors, ["network shop_net is in use by the following service(s): other"]);
    let view = context.store.view();
    let counts = [view.count::<Secret>(), view.count::<Config>(), view.count::<StackManifest>()];
    assert_eq!((counts, names::<Service>(&context)), ([0; 3], vec!["other".to_owned()]));
    service::remove(&context, RemoveServiceRequest { service: "other".into() }).await.unwrap();
    assert_eq!(summary(&remove(&context).await.unwrap().changes), ["Removed shop_net"]);
    assert_eq!(remove(&context).await.unwrap_err(), "stack shop not found");
}
