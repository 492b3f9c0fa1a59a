//! Property test: no sequence of operator requests changes how another stack's names resolve,
//! whether these names are created before or after the requests.

use proptest::prelude::*;
use proptest::sample::select;
use swarm_raft_store::View;

use super::*;

const OPERATOR_STACK: &str = "shop";
const STACKS: &[&str] = &[
    OPERATOR_STACK,
    OPERATOR_STACK,
    OPERATOR_STACK,
    OPERATOR_STACK,
    "bank",
    "shop_db",
    "Shop",
    "",
];
const NAMES: &[&str] = &[
    "shop_web",
    "shop_web",
    "shop_api",
    "shop_db",
    "shop_db_pg",
    "shop_DB_pg",
    "shop_Cache",
    "Shop_web",
    "bank_db",
    "BANK_db",
    "db",
    "cache",
    "pg",
];
/// The stack, name and alias of each service that an admin may create.
const VICTIMS: &[(&str, &str, &str)] =
    &[("bank", "bank_db", "db"), ("shop_db", "shop_db_pg", "pg"), ("", "cache", "shop_cache")];

#[derive(Debug, Clone, Copy)]
enum Operation {
    CreateService,
    CreateSecret,
    CreateConfig,
    CreateNetwork,
    AddAlias,
    SetHostname,
    SetStack,
    RollBack,
    RemoveService,
    RemoveSecret,
    RemoveNetwork,
    /// An admin creates a victim service and secret.
    CreateVictim(usize),
}

/// An operation with its stack, object name, and alias or hostname.
type Step = (Operation, &'static str, &'static str, &'static str);

fn step() -> impl Strategy<Value = Step> {
    use Operation::*;
    let other_calls = vec![CreateSecret, CreateConfig, CreateNetwork, RemoveSecret, RemoveNetwork];
    let call = prop_oneof![
        3 => Just(CreateService),
        3 => select(vec![AddAlias, SetHostname, SetStack, RollBack, RemoveService]),
        2 => select(other_calls),
        1 => (0..VICTIMS.len()).prop_map(CreateVictim),
    ];
    (call, select(STACKS), select(NAMES), select(NAMES))
}

/// Sends a request and ignores the result; only its effect matters.
async fn apply_step(root: &ControlContext, ci: &ControlContext, (call, stack, name, other): Step) {
    let service = |name, stack, alias| {
        let mut spec = stack_service(name, stack);
        attach_network(&mut spec, "shared", &[alias]);
        spec
    };
    let (annotations, reference) = (stack_annotations(name, stack), name.to_owned());
    match call {
        Operation::CreateService => drop(create_service(ci, service(name, stack, other)).await),
        Operation::CreateSecret => drop(create_stack_secret(ci, name, stack).await),
        Operation::CreateConfig => {
            let spec = Some(ConfigSpec { annotations, data: vec![1], ..Default::default() });
            drop(config::create(ci, CreateConfigRequest { spec }).await);
        }
        Operation::CreateNetwork => {
            let spec = Some(NetworkSpec { annotations, ..Default::default() });
            drop(network::create(ci, CreateNetworkRequest { spec }).await);
        }
        Operation::AddAlias => {
            let add = |s: &mut ServiceSpec| {
                s.task.as_mut().unwrap().networks[0].aliases.push(other.into())
            };
            drop(edit_service(ci, name, add).await);
        }
        Operation::SetHostname => {
            drop(edit_service(ci, name, |s| container_mut(s).hostname = other.into()).await)
        }
        Operation::SetStack => drop(edit_service(ci, name, |s| s.annotations = annotations).await),
        Operation::RollBack => drop(roll_back(ci, name).await),
        Operation::RemoveService => {
            drop(service::remove(ci, RemoveServiceRequest { service: reference }).await)
        }
        Operation::RemoveSecret => drop(
            secret::remove(ci, RemoveSecretRequest { secret: reference, may_remove_stack: false })
                .await,
        ),
        Operation::RemoveNetwork => {
            drop(network::remove(ci, RemoveNetworkRequest { network: reference }).await)
        }
        Operation::CreateVictim(index) => {
            let (stack, name, alias) = VICTIMS[index];
            drop(create_service(root, service(name, stack, alias)).await);
            drop(create_stack_secret(root, name, stack).await);
        }
    }
}

/// Returns the stack, name, ID and version of each object of one kind.
fn objects<T: Stored>(view: &View) -> impl Iterator<Item = (String, String, String, u64)> {
    view.all::<T>().map(|object| {
        let stack = object.labels().and_then(|labels| labels.get(stack::NAMESPACE_LABEL));
        let (name, id) = (object.name().to_lowercase(), object.id().to_string());
        (stack.cloned().unwrap_or_default(), name, id, object.version())
    })
}

fn all_objects(view: &View) -> Vec<(String, String, String, u64)> {
    let files = objects::<Secret>(view).chain(objects::<Config>(view));
    objects::<Service>(view).chain(objects::<Network>(view)).chain(files).collect()
}

async fn run_steps(steps: Vec<Step>) {
    let (root, ci) = root_and_operator(&[OPERATOR_STACK]).await;
    create_shared_network(&root).await;
    allow(&root, OPERATOR_STACK, "network=shared").await;
    for step in steps {
        let before = all_objects(&root.store.view());
        apply_step(&root, &ci, step).await;
        let view = root.store.view();
        let (owned, foreign): (Vec<_>, Vec<_>) =
            all_objects(&view).into_iter().partition(|o| o.0 == OPERATOR_STACK);
        if !matches!(step.0, Operation::CreateVictim(_)) {
            let before: Vec<_> =
                before.into_iter().filter(|object| object.0 != OPERATOR_STACK).collect();
            assert_eq!(before, foreign, "{step:?} changed another stack");
        }
        let has_nested = foreign.iter().any(|object| object.0 == "shop_db");
        let is_owned =
            |name: &str| name.starts_with("shop_") && !(has_nested && name.starts_with("shop_db_"));
        assert!(owned.iter().all(|object| is_owned(&object.1)), "{step:?}: {owned:?}");

        let is_attacker = |s: &&Service| owned.iter().any(|object| object.2 == s.id);
        let (attackers, victims): (Vec<_>, Vec<_>) = view.all::<Service>().partition(is_attacker);
        let victim_names: Vec<String> =
            victims.into_iter().flat_map(|s| exported_names(&view, s)).collect();
        for name in attackers.into_iter().flat_map(|service| exported_names(&view, service)) {
            assert!(is_owned(&name) && !victim_names.contains(&name), "{step:?} exports {name}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn operator_cannot_affect_other_stack_names(
        steps in proptest::collection::vec(step(), 1..30),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(run_steps(steps));
    }
}
