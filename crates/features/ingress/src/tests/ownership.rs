//! Property test: after any sequence of operator calls, syncs, deployments by an admin and automatic
//! rollbacks, every port and host reaches its previous owner.
//!
//! The operator's policy allows everything that the other stacks use. The model knows nothing about
//! admission: it reads what a node is assigned after the orchestrator has converged.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select;
use swarm_api::assignment::Item;
use swarm_api::id::Id;
use swarm_api::ingress::route::effective_routes;
use swarm_control::policy;
use swarm_control::stack::revision::new_stack;
use swarm_dispatcher::node_assignments;
use swarm_orchestrator::testing::World;
use swarm_raft_store::View;

use super::*;

const PORTS: [u32; 2] = [8081, 8082];
const HOSTS: [&str; 2] = ["a.apps.test", "b.apps.test"];
const WILDCARD: &str = "*.apps.test";

/// The port or route of a service.
#[derive(Debug, Clone, Copy)]
enum Claim {
    Nothing,
    Port(u32, PublishMode),
    Route(&'static str),
}

const CLAIMS: &[Claim] = &[
    Claim::Nothing,
    Claim::Nothing,
    Claim::Port(PORTS[0], PublishMode::Ingress),
    Claim::Port(PORTS[0], PublishMode::Host),
    Claim::Port(PORTS[1], PublishMode::Ingress),
    Claim::Route(HOSTS[0]),
    Claim::Route("a.apps.test/login"),
    Claim::Route(HOSTS[1]),
    Claim::Route(WILDCARD),
];

#[derive(Debug, Clone, Copy)]
enum Action {
    // Calls by the operator of `shop`.
    Deploy,
    /// Deploys an image that starts, but that makes the update roll back if it fails within a day.
    DeployOnProbation,
    FailTasks,
    RollBack,
    RollBackStack,
    Remove,
    // The admin deploys `bank`, and the repository deploys `sso`.
    AdminDeploys,
    Sync,
}

const ACTIONS: &[Action] = {
    use Action::*;
    &[Deploy, DeployOnProbation, FailTasks, RollBack, RollBackStack, Remove, AdminDeploys, Sync]
};

fn stack_with(stack: &str, claim: Claim) -> StackSpec {
    let name = format!("{stack}_web");
    let mut web = ServiceSpec { annotations: labeled(&name, stack), ..spec(&name) };
    match claim {
        Claim::Nothing => {}
        Claim::Port(port, mode) => web.endpoint = spec_with_port("", port, mode).endpoint,
        Claim::Route(route) => web.routes = vec![swarm_spec::route::parse(route).unwrap()],
    }
    StackSpec { name: stack.into(), services: vec![declare(web)], ..Default::default() }
}

/// Creates the stack `sso`, which follows a repository that an admin has selected.
async fn follow_sso(root: &ControlContext) {
    let spec = Some(FollowSpec::default());
    let follow = Some(StackFollow { spec, sign_builds: true, ..Default::default() });
    let followed = Stack { follow, ..new_stack("s-sso".into(), "sso") };
    root.write(|tx| Ok(tx.create(followed.clone())?)).await.unwrap();
}

fn sso_controller(root: &ControlContext) -> ControlContext {
    let view = root.store.view();
    let mut controller = root.clone();
    controller.client = policy::controller(&view, view.by_name("sso").unwrap());
    controller
}

struct Fixture {
    root: ControlContext,
    world: World,
    /// The stack that has received the traffic of each port and host.
    owners: BTreeMap<String, String>,
}

impl Fixture {
    async fn new() -> Self {
        let (root, _) = root_and_operator(&["shop"]).await;
        allow(&root, "shop", "port=8081-8082").await;
        allow(&root, "sso", "port=8081-8082 domain=*.test").await;
        follow_sso(&root).await;

        let mut world = World::new(&[]);
        world.store = root.store.clone();
        world.now = root.clock.now();
        world.add_node("n1");
        Self { root, world, owners: BTreeMap::new() }
    }

    /// Sends the requests of a step and ignores the results; only their effect matters.
    async fn apply(&mut self, action: Action, claim: Claim) {
        let view = self.root.store.view();
        let ci = &current_operator(&self.root);
        match action {
            Action::Deploy => drop(deploy(ci, stack_with("shop", claim)).await),
            Action::DeployOnProbation => {
                let mut stack = stack_with("shop", claim);
                container(web(&mut stack)).image = format!("nginx:{}", view.version());
                let update = web(&mut stack).update.get_or_insert_default();
                update.set_failure_action(FailureAction::FailureRollback);
                update.monitor = Some(prost_types::Duration { seconds: 86_400, nanos: 0 });
                drop(deploy(ci, stack).await);
            }
            Action::FailTasks => {
                for task in view.all::<Task>().filter(|task| task.service_name() == "shop_web") {
                    if task.state() == TaskState::Running {
                        self.world.report_state(&task.id, TaskState::Failed);
                    }
                }
            }
            Action::RollBack => {
                let service_id = "shop_web".to_owned();
                let request =
                    UpdateServiceRequest { service_id, rollback: true, ..Default::default() };
                drop(service::update(ci, request).await);
            }
            Action::RollBackStack => drop(roll_back_to_previous(ci).await),
            Action::Remove => drop(remove(ci).await),
            Action::AdminDeploys => drop(deploy(&self.root, stack_with("bank", claim)).await),
            Action::Sync => {
                drop(deploy(&sso_controller(&self.root), stack_with("sso", claim)).await)
            }
        }
        self.world.converge();
    }

    /// Checks that an owner keeps all traffic for as long as it claims the port or the host.
    fn check_owners(&mut self) {
        let view = self.root.store.view();
        let current = receivers(&view);

        for (target, owner) in &self.owners {
            if is_claimed_by(&view, target, owner) {
                // The operator can make its own tasks fail, and then receives nothing.
                let stacks: Vec<&String> = current.get(target).into_iter().flatten().collect();
                let has_failed = owner == "shop" && stacks.is_empty();
                assert!(has_failed || stacks == [owner], "{target} of {owner}: {current:?}");
            }
        }

        self.owners.retain(|target, owner| is_claimed_by(&view, target, owner));
        for (target, stacks) in current {
            let claimants: Vec<String> =
                stacks.into_iter().filter(|stack| is_claimed_by(&view, &target, stack)).collect();
            assert!(claimants.len() <= 1, "{target} reaches {claimants:?}");
            self.owners.extend(claimants.into_iter().map(|stack| (target.clone(), stack)));
        }
    }
}

fn is_claimed_by(view: &View, target: &str, stack: &str) -> bool {
    let Some(service) = view.by_name::<Service>(&format!("{stack}_web")) else { return false };
    let mut ports = service.spec.iter().flat_map(ServiceSpec::ports);
    let is_host = HOSTS.contains(&target);
    let mut hosts = effective_routes(service).iter().map(|route| route.host.as_str());

    ports.any(|port| port.published.to_string() == target)
        || hosts.any(|host| host == target || (is_host && host == WILDCARD))
}

/// Returns the stacks to which the node sends the traffic of each port and host.
fn receivers(view: &View) -> BTreeMap<String, BTreeSet<String>> {
    let mut found: Vec<(String, String)> = Vec::new();
    for assignment in node_assignments(view, Id::new("n1")).into_values() {
        match assignment.item {
            Some(Item::Endpoint(endpoint)) => {
                let ports = endpoint.ports.iter().map(|port| port.published.to_string());
                found.extend(ports.map(|port| (port, endpoint.service_name.clone())));
            }
            Some(Item::Task(task)) if task.state() == TaskState::Running => {
                let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
                for port in ports.filter(|port| !port.is_ingress()) {
                    found.push((port.published.to_string(), task.service_name().to_owned()));
                }
            }
            Some(Item::HttpService(service)) => {
                for route in &service.routes {
                    let hosts =
                        HOSTS.iter().filter(|&&host| route.host == host || route.host == WILDCARD);
                    found
                        .extend(hosts.map(|&host| (host.to_owned(), service.service_name.clone())));
                }
            }
            _ => {}
        }
    }

    let mut by_target: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (target, service) in found {
        by_target.entry(target).or_default().insert(service.trim_end_matches("_web").to_owned());
    }
    by_target
}

async fn run_steps(steps: Vec<(Action, Claim)>) -> Fixture {
    let mut fixture = Fixture::new().await;
    for (action, claim) in steps {
        fixture.apply(action, claim).await;
        fixture.check_owners();
    }
    fixture
}

#[tokio::test]
async fn automatic_rollback_takes_no_port_or_host() {
    for &claim in &CLAIMS[2..] {
        let steps = vec![
            (Action::Deploy, claim),
            (Action::DeployOnProbation, Claim::Nothing),
            (Action::AdminDeploys, claim),
            (Action::FailTasks, claim),
        ];
        assert!(!run_steps(steps).await.owners.is_empty(), "{claim:?} reaches nobody");
    }
}

#[tokio::test]
async fn host_port_is_not_shared_with_a_restricted_stack() {
    let claim = Claim::Port(PORTS[0], PublishMode::Host);
    let deployers =
        [(Action::Deploy, "shop"), (Action::Sync, "sso"), (Action::AdminDeploys, "bank")];

    for (first, owner) in deployers {
        let mut steps = vec![(first, claim)];
        steps.extend(deployers.map(|(action, _)| (action, claim)));
        let view = run_steps(steps).await.root.store.view();

        for (_, stack) in deployers {
            assert_eq!(is_claimed_by(&view, "8081", stack), stack == owner, "{stack}, {owner}");
        }
    }
}

#[tokio::test]
async fn automatic_rollback_pauses_if_another_stack_has_the_port() {
    let claims = [PublishMode::Host, PublishMode::Ingress].map(|mode| Claim::Port(PORTS[0], mode));

    for dropped in claims {
        for taken in claims {
            let steps = vec![
                (Action::Deploy, dropped),
                (Action::DeployOnProbation, Claim::Nothing),
                (Action::AdminDeploys, taken),
                (Action::FailTasks, Claim::Nothing),
            ];
            assert_rollback_paused(&run_steps(steps).await, "service bank_web");
        }
    }
}

#[tokio::test]
async fn automatic_rollback_pauses_if_a_host_process_has_the_port() {
    let claim = Claim::Port(PORTS[0], PublishMode::Ingress);
    let steps = vec![(Action::Deploy, claim), (Action::DeployOnProbation, Claim::Nothing)];
    let mut fixture = run_steps(steps).await;

    let owner = PortOwner { port: PORTS[0], name: "nginx".into(), ..Default::default() };
    fixture.world.edit::<Node>("n1", |node| {
        node.description.get_or_insert_default().port_owners = vec![owner.clone()];
    });
    fixture.apply(Action::FailTasks, Claim::Nothing).await;
    assert_rollback_paused(&fixture, "nginx");
}

fn assert_rollback_paused(fixture: &Fixture, owner: &str) {
    let view = fixture.root.store.view();
    assert!(!is_claimed_by(&view, "8081", "shop"));

    let service = view.by_name::<Service>("shop_web").unwrap();
    let message = &service.update_status.as_ref().unwrap().message;
    assert!(message.contains(&format!("roll back: port 8081 is used by {owner}")), "{message}");
}

#[tokio::test]
async fn port_that_the_kernel_selects_needs_a_permission() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    deploy(&ci, stack_with("shop", Claim::Port(0, PublishMode::Ingress))).await.unwrap();

    let stack = stack_with("shop", Claim::Port(0, PublishMode::Host));
    let error = deploy(&ci, stack.clone()).await.unwrap_err();
    assert!(error.to_string().contains("port=32768-60999"), "{error}");

    allow(&root, "shop", "port=32768-60999").await;
    deploy(&ci, stack).await.unwrap();
}

#[tokio::test]
async fn port_of_a_service_is_not_shared_on_another_address() {
    for mode in [PublishMode::Host, PublishMode::Ingress] {
        let claim = Claim::Port(PORTS[0], mode);
        let fixture = run_steps(vec![(Action::AdminDeploys, claim)]).await;

        let mut stack = stack_with("shop", claim);
        web(&mut stack).endpoint.as_mut().unwrap().ports[0].host_ip = "::".into();
        let error = deploy(&current_operator(&fixture.root), stack).await.unwrap_err();
        assert!(error.to_string().contains("is used by service bank_web"), "{error}");
    }
}

#[tokio::test]
async fn port_of_a_process_is_not_shared_on_another_address() {
    let fixture = Fixture::new().await;
    let host_ip = "127.0.0.1".to_owned();
    let owner = PortOwner { port: PORTS[0], host_ip, name: "nginx".into(), ..Default::default() };
    fixture.world.edit::<Node>("n1", |node| {
        node.description.get_or_insert_default().port_owners = vec![owner.clone()];
    });

    for address in ["::1", "::", "192.0.2.1"] {
        let mut stack = stack_with("shop", Claim::Port(PORTS[0], PublishMode::Ingress));
        web(&mut stack).endpoint.as_mut().unwrap().ports[0].host_ip = address.into();
        let error = deploy(&current_operator(&fixture.root), stack).await.unwrap_err();
        assert!(error.to_string().contains("is used by nginx"), "{address}: {error}");
    }
}

#[tokio::test]
async fn stack_gets_no_policy_while_it_shares_a_host_port() {
    let Fixture { root, mut world, .. } = Fixture::new().await;
    for stack in ["mail", "bank"] {
        deploy(&root, stack_with(stack, Claim::Port(PORTS[0], PublishMode::Host))).await.unwrap();
        world.converge();
    }

    let allow = vec!["port=8081-8082".to_owned()];
    let request = UpdateStackPolicyRequest { stack: "mail".into(), allow, ..Default::default() };
    let restrict = async || root.write(|tx| policy::change::update(tx, &request)).await;
    let error = restrict().await.unwrap_err();
    assert!(error.to_string().contains("port 8081 is used by service bank_web"), "{error}");

    // The old task has the port until the update replaces it.
    deploy(&root, stack_with("mail", Claim::Port(PORTS[1], PublishMode::Host))).await.unwrap();
    assert_eq!(restrict().await.unwrap_err().to_string(), error.to_string());
    world.converge();
    restrict().await.unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_port_and_route_reaches_its_previous_owner(
        steps in proptest::collection::vec((select(ACTIONS), select(CLAIMS)), 1..30),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(run_steps(steps));
    }
}
