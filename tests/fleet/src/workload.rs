//! The simulated applications: stacks of three services, each stack with its own network. The
//! first service of every stack is also on one shared network, as if a reverse proxy used it.

use std::time::Duration;

use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::time::to_proto;
use swarm_api::{
    Annotations, ContainerSpec, NetworkAttachmentConfig, NetworkSpec, ReplicatedMode,
    RestartPolicy, ServiceSpec, TaskSpec, service_spec,
};
use swarm_client::{Client, call};
use swarm_rpc::{CreateNetworkRequest, CreateServiceRequest};

/// Number of tasks per service.
pub const REPLICAS: usize = 100;
/// Name of the first service, whose tasks are replaced and stopped.
pub const PROBED_SERVICE: &str = "stack0_web";

const SERVICES_OF_STACK: [&str; 3] = ["web", "worker", "cache"];
const SHARED_NETWORK: &str = "shared";

/// Parameters of a run.
#[derive(Clone, Copy)]
pub struct Workload {
    pub agents: usize,
    pub tasks: usize,
    pub has_clients: bool,
}

impl Workload {
    /// Returns the number of services.
    pub fn services(self) -> usize {
        self.tasks / REPLICAS
    }

    pub fn print_metric(self, name: &str, unit: &str, value: f64) {
        let Self { agents, tasks, .. } = self;
        println!("simulated: {name}, {agents} agents, {tasks} tasks\t{unit}\t{value}");
    }

    pub fn print_latencies(self, name: &str, mut latencies: Vec<Duration>) {
        latencies.sort_unstable();
        let millis = |index: usize| latencies[index].as_secs_f64() * 1000.0;
        if let [_] = latencies[..] {
            return self.print_metric(name, "ms", millis(0));
        }
        self.print_metric(&format!("{name}, median"), "ms", millis(latencies.len() / 2));
        self.print_metric(&format!("{name}, maximum"), "ms", millis(latencies.len() - 1));
    }
}

/// Creates the service with this number, and the networks that no earlier service has needed.
pub async fn create_service(client: &Client, number: usize) {
    let stack = format!("stack{}", number / SERVICES_OF_STACK.len());
    let position = number % SERVICES_OF_STACK.len();

    let own_network = format!("{stack}_default");
    let mut networks = vec![own_network.as_str()];
    if number == 0 {
        create_network(client, SHARED_NETWORK).await;
    }
    if position == 0 {
        create_network(client, &own_network).await;
        networks.push(SHARED_NETWORK);
    }

    let spec = Some(service_spec(&stack, SERVICES_OF_STACK[position], &networks));
    call!(client, create_service, CreateServiceRequest { spec, ..Default::default() }).unwrap();
}

async fn create_network(client: &Client, name: &str) {
    let annotations = Some(Annotations { name: name.to_owned(), ..Annotations::default() });
    let spec = Some(NetworkSpec { annotations, ..NetworkSpec::default() });
    call!(client, create_network, CreateNetworkRequest { spec }).unwrap();
}

fn service_spec(stack: &str, name: &str, networks: &[&str]) -> ServiceSpec {
    let mut attachments = Vec::new();
    for &network in networks {
        let (target, aliases) = (network.to_owned(), vec![name.to_owned()]);
        attachments.push(NetworkAttachmentConfig { target, aliases, ..Default::default() });
    }

    // The default delay of a restart would dominate the time of a replacement.
    let delay = Some(to_proto(Duration::ZERO));
    let task = TaskSpec {
        container: Some(ContainerSpec { image: "app:1".into(), ..ContainerSpec::default() }),
        restart: Some(RestartPolicy { delay, ..RestartPolicy::default() }),
        networks: attachments,
        ..TaskSpec::default()
    };

    let labels = [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
    ServiceSpec {
        annotations: Some(Annotations { name: format!("{stack}_{name}"), labels }),
        task: Some(task),
        mode: Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: REPLICAS as u64 })),
        ..ServiceSpec::default()
    }
}
