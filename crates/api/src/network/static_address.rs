//! Static addresses of services that run one task at a time.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::generated::service_spec::Mode;
use crate::generated::{
    Concurrency, NetworkAttachmentConfig, ServiceSpec, TaskSpec, UpdateConfig, UpdateOrder,
};
use crate::name;

/// Error returned for a static address that is invalid regardless of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StaticAddressError {
    /// The value is not an address of the expected family.
    #[error("invalid static address {0:?}: expected an {1} address without a prefix length")]
    Malformed(String, &'static str),
    /// The cluster does not manage the addresses of the network.
    #[error("static address {0} requires a user-defined network instead of network {1}")]
    PredefinedNetwork(IpAddr, String),
    /// A setting lets the service run several tasks at once.
    #[error("static address {0} can belong to only one task, so it cannot be combined with {1}")]
    SeveralTasks(IpAddr, &'static str),
}

impl NetworkAttachmentConfig {
    /// Returns the static IPv4 address, if any.
    pub fn static_ipv4(&self) -> Option<Ipv4Addr> {
        self.ipv4_address.parse().ok()
    }

    /// Returns the static IPv6 address, if any.
    pub fn static_ipv6(&self) -> Option<Ipv6Addr> {
        self.ipv6_address.parse().ok()
    }

    /// Returns the static addresses of both families.
    pub fn static_addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let ipv4 = self.static_ipv4().map(IpAddr::V4);
        ipv4.into_iter().chain(self.static_ipv6().map(IpAddr::V6))
    }

    /// Returns whether a static address of either family is requested.
    pub fn has_static_address(&self) -> bool {
        !self.ipv4_address.is_empty() || !self.ipv6_address.is_empty()
    }

    /// Checks the syntax of the static addresses, and that the network can have them.
    pub fn validate_static_addresses(&self) -> Result<(), StaticAddressError> {
        if !self.ipv4_address.is_empty() && self.static_ipv4().is_none() {
            return Err(StaticAddressError::Malformed(self.ipv4_address.clone(), "IPv4"));
        }
        if !self.ipv6_address.is_empty() && self.static_ipv6().is_none() {
            return Err(StaticAddressError::Malformed(self.ipv6_address.clone(), "IPv6"));
        }
        match self.static_addresses().next() {
            Some(address) if name::is_predefined_network(&self.target) => {
                Err(StaticAddressError::PredefinedNetwork(address, self.target.clone()))
            }
            _ => Ok(()),
        }
    }
}

impl TaskSpec {
    /// Returns whether the task has a static address on any network.
    pub fn has_static_address(&self) -> bool {
        self.networks.iter().any(NetworkAttachmentConfig::has_static_address)
    }

    /// Returns the attachment to `network` if it has a static address.
    pub fn static_attachment(&self, network: &str) -> Option<&NetworkAttachmentConfig> {
        self.networks.iter().find(|config| config.target == network && config.has_static_address())
    }
}

/// Checks the static addresses of a service, and that it never runs two tasks at once if it has
/// any.
pub fn validate(spec: &ServiceSpec) -> Result<(), StaticAddressError> {
    let networks = spec.networks();
    networks.iter().try_for_each(NetworkAttachmentConfig::validate_static_addresses)?;
    let address = networks.iter().flat_map(NetworkAttachmentConfig::static_addresses).next();
    match address.zip(overlapping_setting(spec)) {
        Some((address, setting)) => Err(StaticAddressError::SeveralTasks(address, setting)),
        None => Ok(()),
    }
}

/// Returns the setting that lets the service run several tasks at once, if any.
fn overlapping_setting(spec: &ServiceSpec) -> Option<&'static str> {
    let starts_first = |config: &UpdateConfig| config.order() == UpdateOrder::StartFirst;
    let allows_overlap =
        spec.schedule.iter().any(|schedule| schedule.concurrency() == Concurrency::Allow);

    match spec.mode() {
        Mode::Global(_) | Mode::GlobalJob(_) => Some("global mode"),
        _ if spec.autoscale.is_some() => Some("autoscaling"),
        Mode::Replicated(mode) if mode.replicas > 1 => Some("more than one replica"),
        Mode::ReplicatedJob(job) if job.max_concurrent.min(job.total_completions) > 1 => {
            Some("more than one concurrent task")
        }
        _ if allows_overlap => Some("concurrent runs"),
        _ if spec.update.iter().any(starts_first) => Some("the update order start-first"),
        _ if spec.rollback.iter().any(starts_first) => Some("the rollback order start-first"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::{Autoscale, GlobalMode, ReplicatedMode};

    fn error(ipv4: &str, edit: fn(&mut ServiceSpec)) -> String {
        let attachment = NetworkAttachmentConfig {
            target: "net".into(),
            ipv4_address: ipv4.into(),
            ..Default::default()
        };
        let task = Some(TaskSpec { networks: vec![attachment], ..TaskSpec::default() });
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas: 1 }));
        let mut spec = ServiceSpec { task, mode, ..ServiceSpec::default() };
        edit(&mut spec);
        validate(&spec).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn requires_one_task_at_a_time() {
        let global: fn(&mut ServiceSpec) = |spec| spec.mode = Some(Mode::Global(GlobalMode {}));
        assert_eq!(error("10.0.0.5", |_| {}), "");
        assert_eq!(error("", global), "");
        assert!(error("10.0.0.5", global).ends_with("global mode"));
        assert!(error("10.0.0.5", |s| assert!(s.set_replicas(2))).ends_with("one replica"));
        let autoscaled = error("10.0.0.5", |s| s.autoscale = Some(Autoscale::default()));
        assert!(autoscaled.ends_with("autoscaling"));
        let overlapping = error("10.0.0.5", |spec| {
            spec.update.get_or_insert_default().set_order(UpdateOrder::StartFirst);
        });
        assert!(overlapping.ends_with("start-first"));
    }

    #[test]
    fn rejects_malformed_addresses() {
        for text in ["10.0.0.5/24", "fd00::5", "db"] {
            assert!(error(text, |_| {}).contains("expected an IPv4 address"), "{text}");
        }
    }
}
