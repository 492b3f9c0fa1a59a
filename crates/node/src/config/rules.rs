//! Validation of settings that the flag parser accepts as plain text, or that depend on each other. Pure.

use swarm_api::name;
use swarm_engine::cgroup::driver::Layout;
use swarm_log_forwarder::DefaultDriver;
use swarm_spec::resource;

use crate::address::{self, AddressError};
use crate::args::Args;
use crate::{logging, server};

/// Maximum total size of the engine labels, in bytes. Managers reject a node whose description exceeds 64 KiB.
const MAX_LABEL_BYTES: usize = 32 << 10;
/// Upper bound for the bytes that the encoding adds to each label.
const LABEL_OVERHEAD: usize = 12;

/// A key and the reason why its value is invalid.
type Violation = (&'static str, String);

/// Returns the first invalid setting.
pub fn check(args: &Args) -> Result<(), Violation> {
    rule("host", server::socket_path(&args.host))?;
    rule("log-level", logging::parse_filter(&args.log_level, args.debug))?;
    rule("log-driver", swarm_spec::log_driver::Driver::parse(&args.log_driver))?;
    rule("log-opt", DefaultDriver::new(&args.log_driver, args.log_opt.iter().cloned().collect()))?;
    rule("node-generic-resource", resource::parse_advertised(&args.node_generic_resource))?;
    rule("label", check_label_size(&args.labels))?;
    let cgroup_driver = args.runtime.to_config().cgroup_driver;
    rule("cgroup-parent", Layout::validate(cgroup_driver, &args.cgroup_parent))?;
    if let Some(hostname) = &args.hostname {
        rule("hostname", name::validate_node_hostname(hostname))?;
    }
    for (key, text) in args.addresses() {
        // Interface names are resolved when they are used, because an interface can appear later.
        if let Err(error @ AddressError::InvalidPort(_)) = address::parse(text, &[]) {
            return Err((key, error.to_string()));
        }
    }
    Ok(())
}

fn rule<T>(key: &'static str, result: Result<T, impl ToString>) -> Result<(), Violation> {
    result.map(drop).map_err(|error| (key, error.to_string()))
}

fn check_label_size(labels: &[(String, String)]) -> Result<(), String> {
    let size: usize =
        labels.iter().map(|(key, value)| key.len() + value.len() + LABEL_OVERHEAD).sum();
    if size > MAX_LABEL_BYTES {
        return Err(format!("the labels take {size} bytes, the limit is {MAX_LABEL_BYTES}"));
    }
    Ok(())
}
