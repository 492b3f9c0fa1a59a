//! Registers the checks of the components of a node other than the agent.

mod apparmor;
mod lost_writes;
mod memory_controller;
#[cfg(test)]
mod reference;

use std::sync::Arc;
use std::time::SystemTime;

use swarm_agent::doctor::HostChecks;
use swarm_api::time::UnixTime;
use swarm_controller::FailingJobs;
use swarm_engine::cgroup::supports_memory_limit;
use swarm_log_forwarder::problems::LogDelivery;
use swarm_problem::{Check, Checks, Depth, Kind, Report};
use swarm_standalone::problems::FailedStarts;

use self::apparmor::DefaultProfile;
use self::lost_writes::LostWrites;
use self::memory_controller::MemoryController;
use crate::config::problems::ConfigFile;
use crate::host::Host;
use crate::remote_access::RemotePorts;

/// Returns the checks of the host's components.
pub fn host_checks() -> Checks<Arc<Host>> {
    let mut checks = Checks::default();
    checks.add(Component { check: FailedStarts, select: |host| host.containers.get().cloned() });
    checks.add(Component { check: LogDelivery, select: |host| Some(host.logs.clone()) });
    checks.add(Component {
        check: FailingJobs,
        select: |host| Some(host.controllers.borrow().clone()),
    });
    checks.add(Component { check: RemotePorts, select: |host| Some(host.unbound_ports.clone()) });
    checks.add(Component { check: DefaultProfile, select: |host| Some(host.engine.clone()) });
    checks.add(Component { check: LostWrites, select: |host| Some(host.state_dir.raft_dir()) });
    checks.add(Component { check: MemoryController, select: |_| Some(supports_memory_limit()) });
    checks.add_probe(ConfigFile);
    checks
}

/// Returns the kinds that a node reports about itself.
pub fn node_kinds() -> Vec<(Kind, Depth)> {
    [host_checks().kinds(), swarm_agent::doctor::checks().kinds()].concat()
}

/// Runs the checks of the host's components.
pub async fn check_host(host: Arc<Host>, depth: Depth) -> Report {
    host.checks.run(&host, SystemTime::now().into(), depth).await
}

/// Lets the agent report the problems of the host together with its own.
pub fn for_agent(host: Arc<Host>) -> HostChecks {
    Arc::new(move |depth| Box::pin(check_host(host.clone(), depth)))
}

/// Applies a check to one component of the host, once that has started.
struct Component<C, S> {
    check: C,
    select: fn(&Host) -> Option<S>,
}

impl<C: Check<S>, S: 'static> Check<Arc<Host>> for Component<C, S> {
    fn kinds(&self) -> &'static [Kind] {
        self.check.kinds()
    }

    fn check(&self, host: &Arc<Host>, now: UnixTime, report: &mut Report) {
        if let Some(component) = (self.select)(host) {
            self.check.check(&component, now, report);
        }
    }
}
