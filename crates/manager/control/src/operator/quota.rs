//! Enforces stack quotas on operator transactions and reports quota usage.
//!
//! The quota is part of a stack's policy. A transaction is rejected only if it increases the usage
//! of an exhausted resource.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::stack::quota::Resource;
use swarm_api::*;
use swarm_raft_store::{Transaction, View};
use swarm_spec::permission;

use super::ownership::{members, stack_name};
use super::usage::{QuotaUsage, Usage, is_lingering, task_usage};
use crate::policy;

/// Maximum address space of the subnets that operators choose within one stack, in blocks of 256
/// addresses. 2048 blocks are as large as a /13 subnet. Automatic allocation avoids these subnets,
/// so they could otherwise use up the address pool of all stacks.
const MAX_SUBNET_BLOCKS: u64 = 2048;
/// Prefix length of a block of 256 addresses.
const BLOCK_PREFIX_LEN: u8 = 24;

/// Usage by stack name.
type Totals<'a> = BTreeMap<&'a str, Usage>;

/// Usage of only the objects that a transaction writes.
#[derive(Default)]
struct WrittenUsage<'a> {
    before: Totals<'a>,
    after: Totals<'a>,
}

/// The quotas of a cluster.
struct Quotas<'a> {
    view: &'a View,
    policies: BTreeMap<&'a str, &'a StackPolicy>,
}

impl<'a> Quotas<'a> {
    fn from_view(view: &'a View) -> Self {
        Self { view, policies: policy::all(view) }
    }

    fn add_usage<'o, T: QuotaUsage>(
        &self,
        totals: &mut Totals<'a>,
        objects: impl Iterator<Item = &'o T>,
    ) {
        for object in objects {
            if let Some(stack) = self.stack_with_quota(stack_name(object)) {
                totals.entry(stack).or_default().add(object.usage(self.view));
            }
        }
    }

    /// Returns `stack` if it has a policy.
    fn stack_with_quota(&self, stack: &str) -> Option<&'a str> {
        self.policies.get_key_value(stack).map(|(stack, _)| *stack)
    }

    /// Returns the usage of the tasks that are slow to stop.
    fn lingering_usage(&self) -> Totals<'a> {
        let mut totals = Totals::new();
        for task in self.view.tasks_desired_to_stop().filter(|task| is_lingering(self.view, task)) {
            let stack = stack::namespace(task.service_annotations.as_ref());
            if let Some(stack) = self.stack_with_quota(stack) {
                totals.entry(stack).or_default().add(task_usage(task.spec.as_deref()));
            }
        }
        totals
    }

    fn totals(&self) -> Totals<'a> {
        let mut totals = self.lingering_usage();
        self.add_usage(&mut totals, self.view.all::<Service>());
        self.add_usage(&mut totals, self.view.all::<Network>());
        self.add_usage(&mut totals, self.view.all::<Secret>());
        self.add_usage(&mut totals, self.view.all::<Config>());
        self.add_usage(&mut totals, self.view.all::<StackManifest>());
        totals
    }

    /// Adds the usage of the written objects before and after the transaction.
    fn add_changes<T: QuotaUsage>(&self, tx: &Transaction, written: &mut WrittenUsage<'a>) {
        self.add_usage(&mut written.before, tx.changes::<T>().filter_map(|(before, _)| before));
        self.add_usage(&mut written.after, tx.changes::<T>().filter_map(|(_, after)| after));
    }
}

/// Rejects a transaction that raises a stack's usage above its quota.
pub fn check(tx: &Transaction) -> Result<(), ApiError> {
    let quotas = Quotas::from_view(tx.view());
    check_subnets(tx)?;

    let mut written = WrittenUsage::default();
    quotas.add_changes::<Service>(tx, &mut written);
    quotas.add_changes::<Network>(tx, &mut written);
    quotas.add_changes::<Secret>(tx, &mut written);
    quotas.add_changes::<Config>(tx, &mut written);
    quotas.add_changes::<StackManifest>(tx, &mut written);

    // An update can raise the usage even if the new spec needs no more than the old one: its new
    // tasks start while the old ones linger in a long stop grace period.
    let replaces_tasks = tx.changes::<Service>().any(|change| match change {
        (Some(before), Some(after)) => before.spec_version != after.spec_version,
        _ => false,
    });
    let lingering = if replaces_tasks { quotas.lingering_usage() } else { Totals::new() };

    // Computing the totals scans the cluster, so it is deferred until some usage grows.
    let mut totals = None;
    for (stack, after) in written.after {
        let Some(policy) = quotas.policies.get(stack) else { continue };
        let before = written.before.get(stack).copied().unwrap_or_default();

        for resource in Resource::ALL {
            // A task without a CPU or memory limit could use any amount, so it is rejected once an
            // admin has configured a quota for that resource. The built-in default quota accepts
            // such tasks, so that ordinary stacks can be deployed.
            let adds_unlimited_tasks = after.unlimited(resource) > before.unlimited(resource);
            if policy.has_configured_limit(resource) && adds_unlimited_tasks {
                return Err(missing_limit_error(stack, resource));
            }

            let may_grow = after.amount(resource) > before.amount(resource)
                || lingering.get(stack).is_some_and(|usage| usage.amount(resource) > 0);
            if !may_grow {
                continue;
            }

            let totals = totals.get_or_insert_with(|| quotas.totals());
            let total = totals.get(stack).map_or(0, |usage| usage.amount(resource));
            let limit = policy.limit(resource);
            if total > limit {
                return Err(exceeded_error(stack, resource, total, limit));
            }
        }
    }
    Ok(())
}

/// Rejects a network if its subnets raise the stack's address space above [`MAX_SUBNET_BLOCKS`].
fn check_subnets(tx: &Transaction) -> Result<(), ApiError> {
    for (before, after) in tx.changes::<Network>() {
        let Some(after) = after else { continue };
        let stack = stack_name(after);
        let blocks_before = before.filter(|old| stack_name(*old) == stack).map_or(0, subnet_blocks);
        if subnet_blocks(after) <= blocks_before {
            continue;
        }

        let total: u64 = members::<Network>(tx.view(), stack).map(subnet_blocks).sum();
        if total > MAX_SUBNET_BLOCKS {
            return Err(ApiError::Denied(format!(
                "the quota of stack {stack} would be exceeded: subnets of {total} /24 blocks, limit \
                 {MAX_SUBNET_BLOCKS}; use smaller subnets, or have an admin create the network"
            )));
        }
    }
    Ok(())
}

/// Returns the number of /24 blocks that a network's explicit subnets occupy, or 0 for an
/// admin-only network.
fn subnet_blocks(network: &Network) -> u64 {
    if network.spec.as_ref().and_then(permission::restricted_network_setting).is_some() {
        return 0;
    }

    // A subnet that is smaller than a block counts as one.
    let subnets = network.configured_subnets();
    subnets.iter().map(|subnet| 1_u64 << BLOCK_PREFIX_LEN.saturating_sub(subnet.prefix_len())).sum()
}

fn exceeded_error(stack: &str, resource: Resource, total: u64, limit: u64) -> ApiError {
    let name = resource.name();
    let total = resource.format(total);
    let limit = resource.format(limit);
    ApiError::Denied(format!(
        "the quota of stack {stack} would be exceeded: {name} {total}, limit {limit}; an admin can \
         raise it with 'swarmctl stack policy set --{name} LIMIT {stack}'"
    ))
}

fn missing_limit_error(stack: &str, resource: Resource) -> ApiError {
    let name = resource.name();
    let volumes = match resource {
        Resource::Memory => "give each tmpfs volume the options size and nr_inodes, and ",
        _ => "",
    };
    ApiError::Denied(format!(
        "the quota of stack {stack} limits {name}: {volumes}set a limit for {name} on each service"
    ))
}

/// Returns the limits and usage of every stack that has a policy, sorted by name.
pub fn statuses(view: &View) -> Vec<StackQuotaStatus> {
    let quotas = Quotas::from_view(view);
    let totals = quotas.totals();

    let mut statuses = Vec::new();
    for (&stack, policy) in &quotas.policies {
        statuses.push(StackQuotaStatus {
            stack: stack.to_owned(),
            limits: Some(StackQuota::from_fn(|resource| Some(policy.limit(resource)))),
            used: Some(totals.get(stack).copied().unwrap_or_default().amounts),
        });
    }
    statuses
}
