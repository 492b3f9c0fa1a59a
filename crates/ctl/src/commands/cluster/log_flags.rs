//! The log options of `swarmctl init` and `swarmctl cluster update`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{ClusterSpec, LogDriver, LogExport};
use swarm_spec::log_driver;

use crate::input;

/// Value of `--log-export` that disables the export.
const OFF: &str = "off";

// Cluster-wide log settings.
#[derive(Args, Debug, Default)]
pub struct LogFlags {
    /// Send the logs of all containers to an OTLP/HTTP collector, such as http://collector:4318
    /// ("off" to disable)
    #[arg(long, value_name = "URL")]
    log_export: Option<String>,
    /// Add a header to the requests of --log-export (repeatable)
    #[arg(long, value_name = "NAME=VALUE", requires = "log_export", value_parser = parse_pair)]
    log_export_header: Vec<(String, String)>,
    /// Trust the CA certificate in this file for --log-export
    #[arg(long, value_name = "FILE", requires = "log_export", value_parser = read_certificate)]
    log_export_ca: Option<String>,
    /// Log driver for new tasks of services without one ("" for the default of each node)
    #[arg(long, value_name = "DRIVER")]
    default_log_driver: Option<String>,
    /// Set an option of --default-log-driver (repeatable)
    #[arg(long, value_name = "KEY=VALUE", requires = "default_log_driver")]
    #[arg(value_parser = parse_pair)]
    default_log_opt: Vec<(String, String)>,
}

fn parse_pair(text: &str) -> Result<(String, String)> {
    let Some((key, value)) = text.split_once('=') else { bail!("expected KEY=VALUE") };
    Ok((key.to_owned(), value.to_owned()))
}

fn read_certificate(path: &str) -> Result<String> {
    input::read_text_file(path).with_context(|| format!("failed to read {path}"))
}

impl LogFlags {
    /// Returns whether any option is set.
    pub fn has_changes(&self) -> bool {
        self.log_export.is_some() || self.default_log_driver.is_some()
    }

    /// Rejects invalid settings, so that `init` fails before it creates the cluster.
    pub fn validate(&self) -> Result<()> {
        let mut spec = ClusterSpec::default();
        self.apply(&mut spec);
        if let Some(export) = &spec.log_export {
            export.validate()?;
        }

        let Some(driver) = &spec.default_log_driver else { return Ok(()) };
        log_driver::check(driver)?;
        // `check` allows missing options, but without them every new task in the cluster would
        // fail.
        if !driver.name.is_empty() {
            log_driver::Config::parse(log_driver::Driver::parse(&driver.name)?, &driver.options)?;
        }
        Ok(())
    }

    /// Replaces the settings that the options specify.
    pub fn apply(&self, spec: &mut ClusterSpec) {
        if let Some(endpoint) = &self.log_export {
            spec.log_export = (endpoint != OFF).then(|| LogExport {
                endpoint: endpoint.clone(),
                headers: BTreeMap::from_iter(self.log_export_header.clone()),
                ca_pem: self.log_export_ca.clone().unwrap_or_default(),
            });
        }

        if let Some(name) = &self.default_log_driver {
            let options = BTreeMap::from_iter(self.default_log_opt.clone());
            let driver = LogDriver { name: name.clone(), options };
            spec.default_log_driver = Some(driver).filter(|driver| *driver != LogDriver::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_driver_requires_its_address() {
        let mut flags = LogFlags { default_log_driver: Some("gelf".into()), ..LogFlags::default() };
        assert!(flags.validate().unwrap_err().to_string().contains("gelf-address"));
        flags.default_log_opt.push(("gelf-address".into(), "udp://127.0.0.1:12201".into()));
        flags.validate().unwrap();
    }
}
