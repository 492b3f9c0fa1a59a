//! `swarmctl stack logs`: prints the merged logs of all services in a stack.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{Service, stack};
use swarm_client::Connection;
use swarm_client::cache::{Cache, Selection, Subscription};
use swarm_rpc::LogSelector;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{list_stack_services, validate_name};
use crate::client::Client;
use crate::commands::service::logs::{LogSource, ReadFlags, has_tty, print_logs};
use crate::output;

/// Capacity of the channel for newly created services, which are consumed promptly.
const CHANNEL_CAPACITY: usize = 16;

#[derive(Args, Debug)]
pub struct LogsFlags {
    #[command(flatten)]
    read: ReadFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl LogsFlags {
    /// Prints the logs. In follow mode, services added to the stack are included.
    pub async fn run(self, client: &Client) -> Result<()> {
        let options = self.read.to_log_options()?;
        validate_name(&self.stack)?;
        let mut services = list_stack_services(client, &self.stack).await?;
        if services.is_empty() {
            bail!("nothing found in stack: {}", self.stack);
        }

        // Sort so that each service is assigned a stable color.
        services.sort_by(|a, b| a.spec_name().cmp(b.spec_name()));
        let seen_ids: BTreeSet<String> =
            services.iter().map(|service| service.id.clone()).collect();
        services.retain(|service| should_read_logs(service, self.read.raw));
        if services.is_empty() {
            bail!("all services in stack {} have a TTY: use --raw to read their logs", self.stack);
        }

        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        let watcher = ServiceWatcher { stack: self.stack, seen_ids, include_tty: self.read.raw };
        let connection = Connection::from(swarm_client::Client::clone(client));
        let watch_task = self.read.follow.then(|| tokio::spawn(watcher.run(connection, sender)));
        let _watch_guard = watch_task.map(AbortOnDropHandle::new);

        let service_ids = services.into_iter().map(|service| service.id).collect();
        let selector = LogSelector { service_ids, ..LogSelector::default() };
        let source = LogSource { selector, new_services: Some(receiver), colorize: true };
        print_logs(client, &self.read, options, source).await
    }
}

/// Returns whether to include the logs of `service`. TTY output is not line oriented, so such
/// services are skipped with a warning unless `include_tty` is set.
fn should_read_logs(service: &Service, include_tty: bool) -> bool {
    let skip = has_tty(service) && !include_tty;
    if skip {
        let name = service.spec_name();
        output::warning(format_args!("skipping {name}: logs of a TTY service require --raw"));
    }
    !skip
}

/// Watches for services that are added to a stack.
struct ServiceWatcher {
    stack: String,
    seen_ids: BTreeSet<String>,
    include_tty: bool,
}

impl ServiceWatcher {
    /// Sends the ID of each new service until the receiver is dropped.
    async fn run(mut self, connection: Connection, sender: mpsc::Sender<String>) {
        let mut updates = Subscription::start(connection, Selection::Services);
        let mut cache = Cache::default();
        loop {
            if !cache.apply(updates.next().await, Instant::now()) {
                continue;
            }

            for service in cache.services.values() {
                let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
                if stack::namespace(annotations) != self.stack {
                    continue;
                }

                let is_new = self.seen_ids.insert(service.id.clone());
                if !is_new || !should_read_logs(service, self.include_tty) {
                    continue;
                }

                if sender.send(service.id.clone()).await.is_err() {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, ServiceSpec, TaskSpec};

    use super::*;

    #[test]
    fn tty_service_requires_raw() {
        let container = Some(ContainerSpec { tty: true, ..ContainerSpec::default() });
        let task = Some(TaskSpec { container, ..TaskSpec::default() });
        let spec = Some(ServiceSpec { task, ..ServiceSpec::default() });
        let service = Service { spec, ..Service::default() };
        assert!(should_read_logs(&service, true) && !should_read_logs(&service, false));
        assert!(should_read_logs(&Service::default(), false));
    }
}
