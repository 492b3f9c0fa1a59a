//! The controller that completes the transitions of policies, and the problem that
//! reports one that has not completed.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, PolicyTransition};
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::{Change, Transaction, View};
use swarm_rpc::RemoveStackPolicyRequest;

use super::{change, trust};
use crate::context::ControlContext;

/// Interval between checks whether the old tasks of a stack have stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Applies each confirmed change of a policy once the old tasks of its stack have stopped.
pub struct PolicyTransitions {
    /// The write path, with the rights of an admin.
    pub context: ControlContext,
}

impl Controller for PolicyTransitions {
    /// The policy's `confirmed_index`, which distinguishes the confirmation from an earlier one.
    type Input = u64;
    const NAME: &'static str = "stack-policies";

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<u64> {
        let policies = view.cluster().into_iter().flat_map(|cluster| &cluster.stack_policies);
        let confirmed = policies.filter(|(_, policy)| policy.is_confirmed());
        confirmed.map(|(stack, policy)| (stack.clone(), policy.confirmed_index)).collect()
    }

    async fn run(&self, stack: &str, _confirmed_index: u64) -> Result<Next, JobError> {
        let view = self.context.store.view();
        let Some(policy) = super::stored(&view, stack) else {
            return Ok(Next::on_change());
        };

        if trust::remaining_tasks(&view, stack, policy).next().is_none() {
            self.context.write(|tx| complete(tx, stack)).await?;
        }
        Ok(Next::after(POLL_INTERVAL))
    }
}

/// Repeats the request that was confirmed, unless an admin has canceled it in the meantime.
fn complete(tx: &mut Transaction, stack: &str) -> Result<(), ApiError> {
    match super::stored(tx.view(), stack).map(|policy| policy.transition()) {
        Some(PolicyTransition::HostAccess) => {
            change::update(tx, &change::allow_request(stack, &[]))
        }
        Some(PolicyTransition::Removal) => {
            change::remove(tx, &RemoveStackPolicyRequest { stack: stack.into(), confirm: false })
        }
        _ => Ok(()),
    }
}

const POLICY_PENDING: Kind = Kind::new(
    "policy-pending",
    Severity::Warning,
    "A change of a stack's policy has not completed, so its operators can only scale and restart.",
);

/// Reports the policies that are in a transition.
pub struct PendingPolicies;

impl Check<View> for PendingPolicies {
    fn kinds(&self) -> &'static [Kind] {
        &[POLICY_PENDING]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for (stack, policy) in view.cluster().into_iter().flat_map(|c| &c.stack_policies) {
            let remaining = trust::describe_remaining(view, stack, policy);
            if remaining.is_empty() {
                continue;
            }

            let cause = format!("its confirmed change waits for {} to stop", remaining.join(", "));
            let remedy = "if a node is down, start it or remove it with 'swarmctl node rm'";
            report.add(&POLICY_PENDING, Object::named("stack", stack), cause, remedy);
        }
    }
}
