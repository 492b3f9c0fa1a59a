//! GPU requests, and their resolution to the Container Device Interface (CDI) devices of a node.

use std::fmt;

use crate::container::host_access;
use crate::{GpuRequest, HostAccess};

/// The supported drivers, each with the CDI kind of its devices.
pub const DRIVERS: [(&str, &str); 2] = [("nvidia", "nvidia.com/gpu"), ("amd", "amd.com/gpu")];
/// Name of NVIDIA's container runtime, which is accepted in place of a request.
pub const NVIDIA_RUNTIME: &str = "nvidia";
/// Accepted capabilities. They are not configured individually, because the vendor's CDI
/// specification provides all of them.
pub const CAPABILITIES: [&str; 9] =
    ["gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display"];
/// Maximum number of GPUs in a request. Bounds the number of generated names and exceeds any real
/// machine.
pub const MAX_COUNT: u32 = 1024;
/// Maximum number of CDI devices in a node description.
pub const MAX_NODE_DEVICES: usize = 512;

/// Error returned for an invalid GPU request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GpuError {
    /// The driver is not in [`DRIVERS`].
    #[error("unknown GPU driver {0:?}: expected nvidia or amd; request other devices by CDI name")]
    Driver(String),
    /// The capability is not in [`CAPABILITIES`].
    #[error("unknown GPU capability {0:?}: expected one of {all}", all = CAPABILITIES.join(", "))]
    Capability(String),
    /// The count is not a number within the limit.
    #[error("invalid GPU count {0:?}: expected all or a number from 1 to {MAX_COUNT}")]
    Count(String),
    /// The ID cannot be part of a CDI name.
    #[error("invalid GPU ID {0:?}: expected an index or a UUID")]
    DeviceId(String),
    /// The request has both a count and device IDs.
    #[error("a GPU request cannot have both a count and device IDs")]
    CountAndIds,
}

/// Parses a GPU count. Returns 0 for `all`, which Docker also writes as -1.
pub fn parse_count(text: &str) -> Result<u32, GpuError> {
    if text.eq_ignore_ascii_case("all") || text == "-1" {
        return Ok(0);
    }
    let count = text.parse().ok().filter(|count| (1..=MAX_COUNT).contains(count));
    count.ok_or_else(|| GpuError::Count(text.to_owned()))
}

/// Validates the name of a capability.
pub fn check_capability(name: &str) -> Result<(), GpuError> {
    if CAPABILITIES.contains(&name) { Ok(()) } else { Err(GpuError::Capability(name.to_owned())) }
}

impl GpuRequest {
    /// Returns the request that has the effect of [`NVIDIA_RUNTIME`] on a container with the
    /// `NAME=VALUE` entries `env`, or `None` if they select no GPU.
    pub fn for_nvidia_runtime(env: &[String]) -> Option<Self> {
        // Without the variable, assume `all`, which is what GPU images set.
        let visible = env.iter().find_map(|entry| entry.strip_prefix("NVIDIA_VISIBLE_DEVICES="));
        let visible = visible.unwrap_or("all");
        if matches!(visible, "" | "none" | "void") {
            return None;
        }

        let ids = visible.split(',').map(str::trim).filter(|id| *id != "all").map(str::to_owned);
        Some(Self { driver: "nvidia".to_owned(), count: 0, device_ids: ids.collect() })
    }

    /// Validates the request.
    pub fn check(&self) -> Result<(), GpuError> {
        if self.kinds().next().is_none() {
            return Err(GpuError::Driver(self.driver.clone()));
        }
        if self.count > 0 && !self.device_ids.is_empty() {
            return Err(GpuError::CountAndIds);
        }

        let count = self.device_ids.len().max(self.count as usize);
        if count > MAX_COUNT as usize {
            return Err(GpuError::Count(count.to_string()));
        }
        match self.device_ids.iter().find(|id| !host_access::is_cdi_name_part(id)) {
            Some(id) => Err(GpuError::DeviceId(id.clone())),
            None => Ok(()),
        }
    }

    /// Returns the unqualified CDI names of the requested GPUs. As in Docker, a count selects the
    /// first GPUs.
    pub fn device_names(&self) -> Vec<String> {
        match self.count.min(MAX_COUNT) {
            0 if self.device_ids.is_empty() => vec!["all".to_owned()],
            0 => self.device_ids.clone(),
            count => (0..count).map(|index| index.to_string()).collect(),
        }
    }

    /// Returns the CDI kinds that can satisfy the request.
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> {
        DRIVERS
            .into_iter()
            .filter(|(driver, _)| self.driver.is_empty() || self.driver == *driver)
            .map(|(_, kind)| kind)
    }

    /// Returns the qualified names of the requested GPUs, or `None` if some are not among the
    /// `available` CDI devices. A count selects those that occur least often in `in_use`.
    fn resolve(&self, available: &[String], in_use: &[String]) -> Option<Vec<String>> {
        let names = self.device_names();
        for kind in self.kinds() {
            let qualified: Vec<String> =
                names.iter().map(|name| format!("{kind}={name}")).collect();
            if !qualified.iter().all(|name| available.contains(name)) {
                continue;
            }
            if self.count == 0 {
                return Some(qualified);
            }

            let by_index = (0..MAX_COUNT).map(|index| format!("{kind}={index}"));
            let mut gpus: Vec<String> =
                by_index.take_while(|gpu| available.contains(gpu)).collect();
            gpus.sort_by_key(|gpu| in_use.iter().filter(|used| *used == gpu).count());
            gpus.truncate(names.len());
            return Some(gpus);
        }
        None
    }
}

impl fmt::Display for GpuRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let vendor = if self.driver.is_empty() { String::new() } else { self.driver.clone() + " " };
        match self.count {
            0 if self.device_ids.is_empty() => write!(f, "{vendor}GPUs (all)"),
            0 => write!(f, "{vendor}GPU {}", self.device_ids.join(",")),
            1 => write!(f, "1 {vendor}GPU"),
            count => write!(f, "{count} {vendor}GPUs"),
        }
    }
}

/// A requested device that a node does not have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no CDI specification on the node provides {0}")]
pub struct MissingDevice(String);

impl HostAccess {
    /// Returns the qualified names of the requested CDI devices and GPUs on a node with the
    /// `available` CDI devices. `in_use` lists a device once for each container that has it.
    pub fn resolve_cdi_devices(
        &self,
        available: &[String],
        in_use: &[String],
    ) -> Result<Vec<String>, MissingDevice> {
        let mut names = Vec::new();
        for device in self.devices.iter().filter(|device| host_access::is_cdi_device(device)) {
            if !available.contains(&device.source) {
                return Err(MissingDevice(device.source.clone()));
            }
            names.push(device.source.clone());
        }

        for request in &self.gpus {
            let gpus = request.resolve(available, in_use);
            for name in gpus.ok_or_else(|| MissingDevice(request.to_string()))? {
                if !names.contains(&name) {
                    names.push(name);
                }
            }
        }
        Ok(names)
    }

    /// Returns whether any CDI device or GPU is requested.
    pub fn has_cdi_devices(&self) -> bool {
        !self.gpus.is_empty() || self.devices.iter().any(host_access::is_cdi_device)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(driver: &str, count: u32, ids: &[&str]) -> GpuRequest {
        let device_ids = ids.iter().map(|id| (*id).to_owned()).collect();
        GpuRequest { driver: driver.into(), count, device_ids }
    }

    #[test]
    fn resolves_to_the_vendor_that_has_all_devices() {
        let available = ["0", "1", "all"].map(|name| format!("amd.com/gpu={name}"));
        let resolve = |request| {
            let access = HostAccess { gpus: vec![request], ..HostAccess::default() };
            access
                .resolve_cdi_devices(&available, &[])
                .map_or_else(|e| e.0, |names| names.join(" "))
        };
        assert_eq!(resolve(request("", 0, &[])), "amd.com/gpu=all");
        assert_eq!(resolve(request("amd", 2, &[])), "amd.com/gpu=0 amd.com/gpu=1");
        assert_eq!(resolve(request("", 0, &["1"])), "amd.com/gpu=1");
        assert_eq!(resolve(request("", 3, &[])), "3 GPUs");
        assert_eq!(resolve(request("nvidia", 1, &[])), "1 nvidia GPU");
    }

    #[test]
    fn count_selects_the_least_used_gpus() {
        let qualify = |name: &str| format!("amd.com/gpu={name}");
        let available = ["0", "1", "all"].map(qualify);
        let access = HostAccess { gpus: vec![request("", 1, &[])], ..HostAccess::default() };

        let mut in_use = Vec::new();
        for expected in ["0", "1", "0", "1"] {
            let selected = access.resolve_cdi_devices(&available, &in_use).unwrap();
            assert_eq!(selected, [qualify(expected)]);
            in_use.extend(selected);
        }
    }

    #[test]
    fn rejects_invalid_requests() {
        assert_eq!(request("intel", 0, &[]).check(), Err(GpuError::Driver("intel".into())));
        assert_eq!(request("", 1, &["0"]).check(), Err(GpuError::CountAndIds));
        assert_eq!(request("", 0, &["a b"]).check(), Err(GpuError::DeviceId("a b".into())));
        assert!(request("", MAX_COUNT + 1, &[]).check().is_err());
        assert!(parse_count("0").is_err() && parse_count("all") == Ok(0));
    }
}
