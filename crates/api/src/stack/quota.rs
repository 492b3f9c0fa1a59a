//! The resources that a stack quota limits, with their names, units and built-in defaults.

use crate::text::size;
use crate::{StackQuota, StackQuotaStatus};

/// Limit value that means unlimited.
pub const UNLIMITED: u64 = u64::MAX;

const NANO_CPUS_PER_CPU: u64 = 1_000_000_000;

/// A quantity that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// Number of tasks of all services.
    Replicas,
    /// Billionths of a CPU.
    Cpu,
    /// Bytes of memory.
    Memory,
    /// Services, networks, secrets and configs.
    Objects,
    /// Bytes of specs in the store.
    SpecBytes,
}

impl Resource {
    /// All resources, in display order.
    pub const ALL: [Self; 5] =
        [Self::Replicas, Self::Cpu, Self::Memory, Self::Objects, Self::SpecBytes];

    /// Returns the name used in flags, errors and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Replicas => "replicas",
            Self::Cpu => "cpus",
            Self::Memory => "memory",
            Self::Objects => "objects",
            Self::SpecBytes => "size",
        }
    }

    /// Returns the limit that applies unless the stack's policy has one.
    pub fn default_limit(self) -> u64 {
        match self {
            Self::Replicas => 500,
            // Each mounted file of a repository is a config.
            Self::Objects => 2000,
            Self::Cpu => 128 * NANO_CPUS_PER_CPU,
            Self::Memory => 256 << 30,
            Self::SpecBytes => 64 << 20,
        }
    }

    /// Converts an amount to its base unit: CPUs, bytes or a count.
    pub fn in_base_unit(self, amount: u64) -> f64 {
        match self {
            _ if amount == UNLIMITED => f64::INFINITY,
            Self::Cpu => amount as f64 / NANO_CPUS_PER_CPU as f64,
            Self::Replicas | Self::Memory | Self::Objects | Self::SpecBytes => amount as f64,
        }
    }

    /// Formats an amount for users.
    pub fn format(self, amount: u64) -> String {
        match self {
            _ if amount == UNLIMITED => "unlimited".to_owned(),
            Self::Memory | Self::SpecBytes => size::format_binary(amount),
            Self::Replicas | Self::Cpu | Self::Objects => self.in_base_unit(amount).to_string(),
        }
    }
}

impl StackQuota {
    /// Builds a quota by calling `value` for each resource.
    pub fn from_fn(value: impl Fn(Resource) -> Option<u64>) -> Self {
        Self {
            replicas: value(Resource::Replicas),
            nano_cpus: value(Resource::Cpu),
            memory_bytes: value(Resource::Memory),
            objects: value(Resource::Objects),
            size_bytes: value(Resource::SpecBytes),
        }
    }

    /// Returns the value of a resource, if it is set.
    pub fn get(&self, resource: Resource) -> Option<u64> {
        match resource {
            Resource::Replicas => self.replicas,
            Resource::Cpu => self.nano_cpus,
            Resource::Memory => self.memory_bytes,
            Resource::Objects => self.objects,
            Resource::SpecBytes => self.size_bytes,
        }
    }

    /// Returns this quota with its unset values taken from `fallback`.
    pub fn or(&self, fallback: &Self) -> Self {
        Self::from_fn(|resource| self.get(resource).or(fallback.get(resource)))
    }
}

impl StackQuotaStatus {
    /// Returns the amount in use.
    pub fn usage(&self, resource: Resource) -> u64 {
        self.used.and_then(|used| used.get(resource)).unwrap_or(0)
    }

    /// Returns the effective limit.
    pub fn limit(&self, resource: Resource) -> u64 {
        self.limits.and_then(|limits| limits.get(resource)).unwrap_or(UNLIMITED)
    }
}
