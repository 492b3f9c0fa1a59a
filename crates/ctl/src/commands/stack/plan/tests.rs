//! Deployment planning tests with simulated cluster state.

use std::collections::BTreeMap;

use swarm_api::{
    Annotations, Autoscale, ConfigSpec, NetworkSpec, ReplicatedMode, SecretSpec, TaskSpec,
};
use swarm_compose::{NAMESPACE_LABEL, Position, StackService};

use super::*;

fn annotations(name: &str) -> Option<Annotations> {
    let labels = BTreeMap::from([(NAMESPACE_LABEL.to_owned(), "shop".to_owned())]);
    Some(Annotations { name: name.into(), labels })
}

fn service_spec(name: &str) -> ServiceSpec {
    ServiceSpec {
        annotations: annotations(name),
        task: Some(TaskSpec::default()),
        ..ServiceSpec::default()
    }
}

fn stack() -> Stack {
    Stack {
        name: "shop".into(),
        networks: vec![StackNetwork {
            key: "back".into(),
            name: "shop_back".into(),
            external: false,
            spec: NetworkSpec { annotations: annotations("shop_back"), ..Default::default() },
        }],
        secrets: vec![StackSecret {
            key: "pw".into(),
            name: "shop_pw".into(),
            external: false,
            spec: SecretSpec {
                annotations: annotations("shop_pw"),
                data: b"x".to_vec(),
                ..Default::default()
            },
        }],
        configs: vec![StackConfig {
            key: "conf".into(),
            name: "shop_conf".into(),
            external: false,
            spec: ConfigSpec {
                annotations: annotations("shop_conf"),
                data: b"x".to_vec(),
                ..Default::default()
            },
        }],
        services: vec![StackService {
            key: "web".into(),
            spec: service_spec("shop_web"),
            build: None,
        }],
        positions: Default::default(),
        warnings: Vec::new(),
    }
}

#[test]
fn empty_cluster_creates_all_objects() {
    let (stack, existing) = (stack(), ExistingObjects::default());
    let plan = build(&stack, &existing, true).unwrap();
    assert_eq!(
        (plan.new_networks.len(), plan.new_secrets.len(), plan.new_configs.len()),
        (1, 1, 1)
    );
    let mut spec = service_spec("shop_web");
    assert_eq!(merge_existing(&mut spec, &existing), None);
}

#[test]
fn does_not_recreate_existing_objects() {
    let stack = stack();
    let existing = ExistingObjects {
        networks: vec![Network {
            spec: Some(stack.networks[0].spec.clone()),
            ..Default::default()
        }],
        configs: vec![Config { spec: Some(stack.configs[0].spec.clone()), ..Default::default() }],
        ..ExistingObjects::default()
    };
    let plan = build(&stack, &existing, false).unwrap();
    assert!(
        plan.new_networks.is_empty()
            && plan.new_configs.is_empty()
            && plan.configs_to_update.is_empty()
    );
}

#[test]
fn network_of_other_stack_must_be_external() {
    let mut stack = stack();
    let mut spec = stack.networks[0].spec.clone();
    let labels = &mut spec.annotations.as_mut().unwrap().labels;
    labels.insert(NAMESPACE_LABEL.to_owned(), "blog".to_owned());
    let networks = vec![Network { spec: Some(spec), ..Default::default() }];
    let existing = ExistingObjects { networks, ..ExistingObjects::default() };
    let error = build(&stack, &existing, false).unwrap_err().to_string();
    assert!(error.contains("network shop_back exists and belongs to stack blog"), "{error}");
    stack.networks[0].external = true;
    assert!(build(&stack, &existing, false).is_ok());
}

#[test]
fn reports_all_conflicts_together() {
    let mut stack = stack();
    stack.networks[0].external = true;
    stack.secrets[0].external = true;
    stack.configs[0].external = true;
    stack.positions = ["networks.back", "secrets.pw", "configs.conf", "services.web"]
        .into_iter()
        .zip(1..)
        .map(|(path, line)| (path.into(), Position { file: "c.yaml".into(), line, column: 3 }))
        .collect();
    let mut foreign = service_spec("shop_web");
    foreign.annotations.as_mut().unwrap().labels.clear();
    let existing = ExistingObjects {
        services: vec![Service { spec: Some(foreign), ..Default::default() }],
        ..ExistingObjects::default()
    };
    let errors = build(&stack, &existing, false).unwrap_err().to_string();
    let external = "is declared as external, but could not be found: create it with";
    let end = "before the stack is deployed";
    let expected = [
        format!(
            "c.yaml:1:3: networks.back: network \"shop_back\" {external} 'swarmctl network create \
             shop_back' {end}"
        ),
        format!(
            "c.yaml:2:3: secrets.pw: secret \"shop_pw\" {external} 'swarmctl secret create shop_pw \
             FILE' {end}"
        ),
        format!(
            "c.yaml:3:3: configs.conf: config \"shop_conf\" {external} 'swarmctl config create \
             shop_conf FILE' {end}"
        ),
        "c.yaml:4:3: services.web: service shop_web already exists and does not belong to stack \
         shop: remove it or use a different stack name"
            .to_owned(),
    ];
    assert_eq!(errors.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn prunes_only_unreferenced_stack_services() {
    let stack = stack();
    let service = |name: &str| Service { spec: Some(service_spec(name)), ..Default::default() };
    let mut foreign = service("other");
    foreign.spec.as_mut().unwrap().annotations.as_mut().unwrap().labels.clear();
    let existing = ExistingObjects {
        services: vec![service("shop_web"), service("shop_old"), foreign],
        ..ExistingObjects::default()
    };
    let names = |prune| -> Vec<String> {
        let plan = build(&stack, &existing, prune).unwrap();
        plan.services_to_remove.iter().map(|s| s.spec_name().to_owned()).collect()
    };
    assert_eq!(names(true), ["shop_old"]);
    assert!(names(false).is_empty());
}

#[test]
fn update_preserves_force_update_counter() {
    let mut stored = service_spec("shop_web");
    stored.task.as_mut().unwrap().force_update = 3;
    let existing = ExistingObjects {
        services: vec![Service { spec: Some(stored), ..Service::default() }],
        ..ExistingObjects::default()
    };
    let mut desired = service_spec("shop_web");
    assert!(merge_existing(&mut desired, &existing).is_some());
    assert_eq!(desired.task.unwrap().force_update, 3);
}

#[test]
fn update_preserves_autoscaled_replica_count() {
    let spec = |replicas, max| ServiceSpec {
        mode: Some(Mode::Replicated(ReplicatedMode { replicas })),
        autoscale: Some(Autoscale { min: 2, max, cpu_percent: 70, cooldown: None }),
        ..service_spec("shop_web")
    };
    let existing = ExistingObjects {
        services: vec![Service { spec: Some(spec(7, 10)), ..Service::default() }],
        ..ExistingObjects::default()
    };
    for (max, expected) in [(10, 7), (5, 5)] {
        let mut desired = spec(2, max);
        merge_existing(&mut desired, &existing);
        assert_eq!(desired.mode, Some(Mode::Replicated(ReplicatedMode { replicas: expected })));
    }
}
