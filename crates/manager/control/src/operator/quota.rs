//! Enforces stack quotas on operator transactions and reports quota usage.
//!
//! A stack has a dedicated quota once an admin assigns it to an operator or configures a quota for
//! it. All other objects share one quota, so creating more stacks does not raise the limit. A
//! transaction is rejected only if it increases the usage of an exhausted resource.
//!
//! A quota is identified by a *key*: the name of its stack, or `SHARED_KEY`.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::error::ApiError;
use swarm_api::quota::{Resource, UNLIMITED};
use swarm_api::*;
use swarm_raft_store::{Transaction, View};
use swarm_spec::grant;

use super::ownership::{assigned_stacks, stack_name};
use super::usage::{QuotaUsage, Usage, is_lingering, task_usage};

/// Key of the shared quota. Limits configured under this key are also the defaults for all stacks.
const SHARED_KEY: &str = "";

/// Maximum address space of the subnets that operators choose within one quota, in blocks of 256
/// addresses. 2048 blocks are as large as a /13 subnet. Automatic allocation avoids these subnets,
/// so they could otherwise use up the address pool of all stacks.
const MAX_SUBNET_BLOCKS: u64 = 2048;
/// Prefix length of a block of 256 addresses.
const BLOCK_PREFIX_LEN: u8 = 24;

/// Usage by quota key.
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
    /// Stacks with a dedicated quota, plus [`SHARED_KEY`].
    keys: BTreeSet<&'a str>,
}

impl<'a> Quotas<'a> {
    fn from_view(view: &'a View) -> Self {
        let mut keys = assigned_stacks(view.cluster());
        keys.insert(SHARED_KEY);
        if let Some(cluster) = view.cluster() {
            keys.extend(cluster.stack_quotas.keys().map(String::as_str));
        }
        Self { view, keys }
    }

    /// Returns the limits that an admin has configured for this stack or as the default.
    fn configured_limits(&self, key: &str) -> StackQuota {
        let Some(cluster) = self.view.cluster() else { return StackQuota::default() };
        let of_stack = cluster.stack_quotas.get(key).copied().unwrap_or_default();
        let defaults = cluster.stack_quotas.get(SHARED_KEY).copied().unwrap_or_default();
        of_stack.or(&defaults)
    }

    fn limit(&self, key: &str, resource: Resource) -> u64 {
        self.configured_limits(key).get(resource).unwrap_or(resource.default_limit())
    }

    fn add_usage<'o, T: QuotaUsage>(
        &self,
        totals: &mut Totals<'a>,
        objects: impl Iterator<Item = &'o T>,
    ) {
        for object in objects {
            let key = self.quota_key(stack_name(object));
            totals.entry(key).or_default().add(object.usage(self.view));
        }
    }

    /// Returns the key of the quota that applies to `stack`.
    fn quota_key(&self, stack: &str) -> &'a str {
        self.keys.get(stack).copied().unwrap_or(SHARED_KEY)
    }

    /// Returns the usage of the tasks that are slow to stop.
    fn lingering_usage(&self) -> Totals<'a> {
        let mut totals = Totals::new();
        for task in self.view.tasks_desired_to_stop().filter(|task| is_lingering(self.view, task)) {
            let key = self.quota_key(stack::namespace(task.service_annotations.as_ref()));
            totals.entry(key).or_default().add(task_usage(task.spec.as_deref()));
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
    check_subnets(&quotas, tx)?;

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
    for (key, after) in written.after {
        let before = written.before.get(key).copied().unwrap_or_default();

        for resource in Resource::ALL {
            // A task without a CPU or memory limit could use any amount, so it is rejected once an
            // admin has configured a quota for that resource. The built-in default quota accepts
            // such tasks, so that ordinary stacks can be deployed.
            let has_configured_quota =
                quotas.configured_limits(key).get(resource).is_some_and(|limit| limit != UNLIMITED);
            let adds_unlimited_tasks = after.unlimited(resource) > before.unlimited(resource);
            if has_configured_quota && adds_unlimited_tasks {
                return Err(missing_limit_error(key, resource));
            }

            let may_grow = after.amount(resource) > before.amount(resource)
                || lingering.get(key).is_some_and(|usage| usage.amount(resource) > 0);
            if !may_grow {
                continue;
            }

            let totals = totals.get_or_insert_with(|| quotas.totals());
            let total = totals.get(key).map_or(0, |usage| usage.amount(resource));
            let limit = quotas.limit(key, resource);
            if total > limit {
                return Err(exceeded_error(key, resource, total, limit));
            }
        }
    }
    Ok(())
}

/// Rejects a network if its subnets raise the quota's address space above [`MAX_SUBNET_BLOCKS`].
fn check_subnets(quotas: &Quotas<'_>, tx: &Transaction) -> Result<(), ApiError> {
    for (before, after) in tx.changes::<Network>() {
        let Some(after) = after else { continue };
        let key = quotas.quota_key(stack_name(after));
        let blocks_before = before.map_or(0, |network| charged_blocks(quotas, key, network));
        if subnet_blocks(after) <= blocks_before {
            continue;
        }

        let total: u64 =
            tx.view().all::<Network>().map(|network| charged_blocks(quotas, key, network)).sum();
        if total > MAX_SUBNET_BLOCKS {
            return Err(ApiError::Denied(format!(
                "{} would be exceeded: subnets of {total} /24 blocks, limit \
                 {MAX_SUBNET_BLOCKS}; use smaller subnets, or have an admin create the network",
                describe_quota(key)
            )));
        }
    }
    Ok(())
}

/// Returns the number of /24 blocks that `network` adds to the quota `key`.
fn charged_blocks(quotas: &Quotas<'_>, key: &str, network: &Network) -> u64 {
    if quotas.quota_key(stack_name(network)) == key { subnet_blocks(network) } else { 0 }
}

/// Returns the number of /24 blocks that a network's explicit subnets occupy, or 0 for an
/// admin-only network.
fn subnet_blocks(network: &Network) -> u64 {
    if network.spec.as_ref().and_then(grant::restricted_network_setting).is_some() {
        return 0;
    }

    // A subnet that is smaller than a block counts as one.
    let subnets = network.configured_subnets();
    subnets.iter().map(|subnet| 1_u64 << BLOCK_PREFIX_LEN.saturating_sub(subnet.prefix_len())).sum()
}

fn describe_quota(key: &str) -> String {
    match key {
        SHARED_KEY => "the shared stack quota".to_owned(),
        stack => format!("the quota of stack {stack}"),
    }
}

fn exceeded_error(key: &str, resource: Resource, total: u64, limit: u64) -> ApiError {
    let name = resource.name();
    let total = resource.format(total);
    let limit = resource.format(limit);
    ApiError::Denied(format!(
        "{} would be exceeded: {name} {total}, limit {limit}; an admin can raise it with 'swarmctl \
         stack quota set'",
        describe_quota(key)
    ))
}

fn missing_limit_error(key: &str, resource: Resource) -> ApiError {
    let quota = describe_quota(key);
    let name = resource.name();
    ApiError::Denied(format!("{quota} limits {name}: set a limit for {name} on each service"))
}

/// Returns the limits and usage of every quota, the shared one first.
pub fn statuses(view: &View) -> Vec<StackQuotaStatus> {
    let quotas = Quotas::from_view(view);
    let totals = quotas.totals();

    quotas
        .keys
        .iter()
        .map(|&key| StackQuotaStatus {
            stack: key.to_owned(),
            limits: Some(StackQuota::from_fn(|resource| Some(quotas.limit(key, resource)))),
            used: Some(totals.get(key).copied().unwrap_or_default().amounts),
        })
        .collect()
}
