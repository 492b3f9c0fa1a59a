//! Stack deployment: planning, atomicity, networks, adoption and removal.

mod authorization;
mod clones;
mod data_updates;
mod edits;
mod generated;
mod inputs;
mod outcomes;
mod removal;
mod rename;
mod revisions;
mod snapshots;
mod sops_files;
mod uploads;
mod variables;

use super::*;
use crate::stack as handlers;
use crate::testing::stacks::*;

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
    let listed = handlers::list(&context, ListStacksRequest::default()).await.unwrap().stacks;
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
    secret::remove(
        &context,
        RemoveSecretRequest { secret: "shop_key".into(), may_remove_stack: false },
    )
    .await
    .unwrap();
    config::remove(
        &context,
        RemoveConfigRequest { config: "shop_conf".into(), may_remove_stack: false },
    )
    .await
    .unwrap();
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
    assert_eq!(errors, ["network shop_net is in use by service other"]);
    let view = context.store.view();
    let counts = [view.count::<Secret>(), view.count::<Config>(), view.count::<StackManifest>()];
    assert_eq!((counts, names::<Service>(&context)), ([0; 3], vec!["other".to_owned()]));
    service::remove(&context, RemoveServiceRequest { service: "other".into() }).await.unwrap();
    assert_eq!(summary(&remove(&context).await.unwrap().changes), ["Removed shop_net"]);
    assert_eq!(remove(&context).await.unwrap_err(), "stack shop not found");
}
