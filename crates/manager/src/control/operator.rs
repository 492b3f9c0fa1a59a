//! What an operator may change: what belongs to the stacks that it was given, or to any if it was given none. Its containers get
//! nothing of their nodes and no secrets of other stacks: by either, it could do more than it may.
//!
//! This looks at what a transaction has written, so it holds for every call.

use std::collections::BTreeSet;

use swarm_api::mount::Type;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::{Transaction, View};

use crate::error::ApiError;

mod volume;
mod wish;

/// Ports below this one stand for the node itself: who has that of ssh is taken for it.
const PORTS_OF_NODES: u32 = 1024;
/// Those among them that are for everybody.
const PORTS_OF_PAGES: [u32; 2] = [80, 443];

/// Refuses a transaction that changes more than `client` may. None is somebody who may do everything.
pub fn check(client: Option<&ApiClient>, tx: &Transaction) -> Result<(), ApiError> {
    let Some(operator) = Operator::of(client, tx.view()) else { return Ok(()) };
    for (before, after) in tx.written::<Service>() {
        operator.check_own(before, after)?;
        operator.check_ports(before, after)?;
        operator.check_priority(before, after)?;
        // Who scales a service is not asked for what an admin has given it.
        let is_same = before.and_then(Service::task_spec) == after.and_then(Service::task_spec);
        if let Some(after) = after.filter(|_| !is_same) {
            operator.check_service(after)?;
        }
    }
    for (before, after) in tx.written::<Network>() {
        operator.check_network(before, after)?;
    }
    tx.written::<Secret>().try_for_each(|(before, after)| operator.check_own(before, after))?;
    tx.written::<Config>().try_for_each(|(before, after)| operator.check_own(before, after))?;
    tx.written::<Task>().filter_map(|(_, after)| after).try_for_each(|t| operator.check_task(t))
}

/// Refuses a client an object that he may not change, for answers that would tell him something of it.
pub fn check_known<T: Stored>(
    client: Option<&ApiClient>,
    view: &View,
    object: &T,
) -> Result<(), ApiError> {
    Operator::of(client, view).map_or(Ok(()), |operator| operator.check_stack(object))
}

struct Operator<'a> {
    client: &'a ApiClient,
    view: &'a View,
}

/// The stack that an object belongs to; empty if it belongs to none.
fn stack_of<T: Stored>(object: &T) -> &str {
    let stack = object.labels().and_then(|labels| labels.get(stack::NAMESPACE_LABEL));
    stack.map_or("", String::as_str)
}

impl<'a> Operator<'a> {
    /// `None` for somebody who may do everything.
    fn of(client: Option<&'a ApiClient>, view: &'a View) -> Option<Self> {
        let client = client.filter(|client| client.role() != ClientRole::Admin)?;
        Some(Self { client, view })
    }

    fn refusal(&self, what: &str) -> ApiError {
        let (name, reach) = (&self.client.name, self.client.reach());
        ApiError::Denied(format!("{what}: client {name} may {reach}"))
    }

    /// Refuses a change to what is, or would be, of another stack.
    fn check_own<T: Stored>(&self, before: Option<&T>, after: Option<&T>) -> Result<(), ApiError> {
        before.into_iter().chain(after).try_for_each(|object| self.check_stack(object))
    }

    fn check_stack<T: Stored>(&self, object: &T) -> Result<(), ApiError> {
        let stack = stack_of(object);
        if self.client.may_change(stack) {
            return Ok(());
        }
        let place = if stack.is_empty() { "no stack".into() } else { format!("stack {stack}") };
        Err(self.refusal(&format!("{} {} belongs to {place}", T::NOUN, object.name())))
    }

    fn check_service(&self, service: &Service) -> Result<(), ApiError> {
        let Some(task) = service.task_spec() else { return Ok(()) };
        let cluster = self.view.cluster().and_then(|cluster| cluster.spec.as_ref());
        let users = cluster.map_or(Userns::Default, ClusterSpec::default_userns);
        if let Some(wish) = wish::of(task, users) {
            let (service, client) = (service.name(), &self.client.name);
            return Err(ApiError::Denied(format!(
                "service {service} asks for {wish}: only an admin may give it that, and client \
                 {client} is an operator"
            )));
        }
        for joined in &task.networks {
            if let Some(network) = self.view.get::<Network>(&joined.target) {
                self.check_joined(network, &joined.aliases)?;
            }
        }
        let Some(container) = &task.container else { return Ok(()) };
        let secrets = container.secrets.iter();
        let mut secrets = secrets.filter_map(|s| self.view.get::<Secret>(&s.secret_id));
        secrets.try_for_each(|secret| self.check_stack(secret))?;
        let configs = container.configs.iter();
        let mut configs = configs.filter_map(|c| self.view.get::<Config>(&c.config_id));
        configs.try_for_each(|config| self.check_stack(config))?;
        container.mounts.iter().try_for_each(|mount| self.check_volume(stack_of(service), mount))
    }

    /// Networks of no stack are there for all. In them, nobody takes the names by which others find their own services, or hosts
    /// elsewhere.
    fn check_joined(&self, network: &Network, aliases: &[String]) -> Result<(), ApiError> {
        if !stack_of(network).is_empty() || self.client.may_change("") {
            return self.check_stack(network);
        }
        let is_there =
            |service: &&Service| service.networks().iter().any(|n| n.target == network.id);
        let there = self.view.all::<Service>().filter(is_there);
        let others = there.filter(|service| !self.client.may_change(stack_of(*service)));
        let others: BTreeSet<String> = others.map(|s| s.name().to_ascii_lowercase()).collect();
        let is_of_others =
            |alias: &&String| alias.contains('.') || others.contains(&alias.to_ascii_lowercase());
        match aliases.iter().find(is_of_others) {
            None => Ok(()),
            Some(alias) => Err(ApiError::Denied(format!(
                "by the name {alias}, others in network {} may look for somebody else: only an \
                 admin may give it, and client {} is an operator",
                network.name(),
                self.client.name
            ))),
        }
    }

    fn check_volume(&self, stack: &str, mount: &Mount) -> Result<(), ApiError> {
        let source = mount.source.as_str();
        if self.client.stacks.is_empty() || mount.r#type() != Type::Volume || source.is_empty() {
            return Ok(());
        }
        let others = |stack: &str| !self.client.may_change(stack);
        if volume::is_of_stack(self.view, source, stack, others) {
            return Ok(());
        }
        Err(self.refusal(&format!("volume {source} does not belong to stack {stack}")))
    }

    /// Whether a program on some node waits for clients there. All of them would be led to the service, also those on the node.
    fn is_taken(&self, port: &PortConfig) -> bool {
        let has = |node: &Node| node.program_ports(port.protocol()).contains(&port.published);
        port.is_ingress() && self.view.all::<Node>().any(has)
    }

    /// Refuses ports by which people know the node, unless an admin has given them to the service.
    fn check_ports(
        &self,
        before: Option<&Service>,
        after: Option<&Service>,
    ) -> Result<(), ApiError> {
        let had = before.map_or(&[][..], Service::ports);
        let is_of_node = |port: &&PortConfig| {
            let number = port.published;
            let is_known =
                (1..PORTS_OF_NODES).contains(&number) && !PORTS_OF_PAGES.contains(&number);
            (is_known || self.is_taken(port)) && !had.contains(port)
        };
        match after.and_then(|service| service.ports().iter().find(is_of_node)) {
            None => Ok(()),
            Some(port) => Err(ApiError::Denied(format!(
                "port {} may stand for the nodes themselves, or for a program on one: only an \
                 admin may publish it, and client {} is an operator",
                port.published, self.client.name
            ))),
        }
    }

    /// Refuses a service that is more important than others, unless an admin has made it so: their tasks would make room for it.
    fn check_priority(
        &self,
        before: Option<&Service>,
        after: Option<&Service>,
    ) -> Result<(), ApiError> {
        let priority = |service: Option<&Service>| service.map_or(0, Service::priority);
        if priority(after) <= priority(before).max(0) {
            return Ok(());
        }
        Err(ApiError::Denied(format!(
            "priority {}: only an admin may put a service before those of others, and client {} is \
             an operator",
            priority(after),
            self.client.name
        )))
    }

    /// Addresses that the cluster hands out in a network are no change to it.
    fn check_network(
        &self,
        before: Option<&Network>,
        after: Option<&Network>,
    ) -> Result<(), ApiError> {
        let wanted =
            |network: Option<&Network>| Some((network?.spec.clone(), network?.pending_delete));
        if wanted(before) == wanted(after) {
            return Ok(());
        }
        self.check_own(before, after)?;
        let is_wider = |n: &&Network| n.is_ingress() || n.driver() != Driver::Overlay;
        match before.into_iter().chain(after).find(is_wider) {
            None => Ok(()),
            Some(network) => Err(ApiError::Denied(format!(
                "network {} reaches beyond containers: only an admin may change it, and client {} \
                 is an operator",
                network.spec_name(),
                self.client.name
            ))),
        }
    }

    /// A task that is connected to a network, or disconnected.
    fn check_task(&self, task: &Task) -> Result<(), ApiError> {
        let stack = stack::of(task.service_annotations.as_ref());
        if !self.client.may_change(stack) {
            return Err(
                self.refusal(&format!("task {} belongs to another stack", task.slot_name()))
            );
        }
        for joined in task.networks.iter().filter(|attachment| attachment.connected) {
            if let Some(network) = self.view.get::<Network>(&joined.network_id) {
                self.check_joined(network, &joined.aliases)?;
            }
        }
        Ok(())
    }
}
