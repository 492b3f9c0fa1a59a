//! Validation of settings that the flag parser accepts as plain text, or that depend on each other.
//! Pure.

use swarm_api::name;
use swarm_engine::cgroup::driver::Layout;
use swarm_log_forwarder::DefaultDriver;
use swarm_spec::resource;

use super::error::ConfigError;
use super::load::Config;
use crate::address::{self, AddressError};
use crate::{logging, server};

/// Maximum total size of the engine labels, in bytes. Managers reject a node whose description
/// exceeds 64 KiB.
const MAX_LABEL_BYTES: usize = 32 << 10;
/// Upper bound for the bytes that the encoding adds to each label.
const LABEL_OVERHEAD: usize = 12;

#[derive(Debug, thiserror::Error)]
#[error("the labels take {size} bytes, the limit is {MAX_LABEL_BYTES}")]
struct LabelsTooLarge {
    size: usize,
}

/// Returns an error for the first invalid setting.
pub fn check(config: &Config) -> Result<(), ConfigError> {
    let args = &config.args;
    config.check("host", server::socket_path(&args.host))?;

    let log_options = args.log_opt.iter().cloned().collect();
    config.check("log-level", logging::parse_filter(&args.log_level, args.debug))?;
    config.check("log-driver", swarm_spec::log_driver::Driver::parse(&args.log_driver))?;
    config.check("log-opt", DefaultDriver::new(&args.log_driver, log_options))?;

    config
        .check("node-generic-resource", resource::parse_advertised(&args.node_generic_resource))?;
    config.check("label", check_label_size(&args.labels))?;

    let runtime = args.runtime.to_config();
    config.check("cgroup-parent", Layout::validate(runtime.cgroup_driver, &args.cgroup_parent))?;
    config.check("default-runtime", runtime.find_runtime(&runtime.default_runtime))?;

    if let Some(hostname) = &args.hostname {
        config.check("hostname", name::validate_node_hostname(hostname))?;
    }

    // Interface names are resolved when they are used, because an interface can appear later.
    for (key, text) in args.addresses() {
        let parsed = address::parse(text, &[]);
        if matches!(parsed, Err(AddressError::InvalidPort(_))) {
            return config.check(key, parsed);
        }
    }
    Ok(())
}

fn check_label_size(labels: &[(String, String)]) -> Result<(), LabelsTooLarge> {
    let size: usize =
        labels.iter().map(|(key, value)| key.len() + value.len() + LABEL_OVERHEAD).sum();
    if size > MAX_LABEL_BYTES {
        return Err(LabelsTooLarge { size });
    }
    Ok(())
}
