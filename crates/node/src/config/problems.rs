//! Problems of the configuration file. Other nodes can read them, so they contain no values, which
//! can be credentials.

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_problem::{Kind, Object, Probe, Report, Severity};

use super::error::ConfigError;
use super::running::RunningConfig;
use crate::host::Host;

const CONFIG_FILE_INVALID: Kind = Kind::new(
    "config-file-invalid",
    Severity::Error,
    "The daemon cannot restart with its configuration file.",
);
const CONFIG_FILE_NOT_APPLIED: Kind = Kind::new(
    "config-file-not-applied",
    Severity::Warning,
    "The configuration file differs from the running configuration.",
);

/// Probe that compares the configuration file with the running configuration.
pub struct ConfigFile;

impl Probe<Arc<Host>> for ConfigFile {
    fn kinds(&self) -> &'static [Kind] {
        &[CONFIG_FILE_INVALID, CONFIG_FILE_NOT_APPLIED]
    }

    fn probe<'a>(&'a self, host: &'a Arc<Host>) -> BoxFuture<'a, Report> {
        Box::pin(check(&host.config))
    }
}

async fn check(config: &RunningConfig) -> Report {
    let changes = config.pending_changes().await;
    let path = config.path().display();
    let object = Object::named("configuration file", path.to_string());

    let mut report = Report::default();
    match changes {
        Ok(changes) => {
            let pending = [("reload", changes.reloadable), ("restart", changes.require_restart)];
            for (action, keys) in pending.iter().filter(|(_, keys)| !keys.is_empty()) {
                let cause = format!("differs from the running configuration: {}", keys.join(", "));
                let remedy = format!("run 'systemctl {action} swarmd' on that node");
                report.add(&CONFIG_FILE_NOT_APPLIED, object.clone(), cause, remedy);
            }
        }
        Err(error) => {
            let state = match error.downcast_ref::<ConfigError>().and_then(ConfigError::location) {
                Some(location) => format!("line {} is invalid", location.line),
                None => "the file is invalid or unreadable".to_owned(),
            };
            let cause = format!("{state}, so swarmd cannot restart");
            let remedy = format!("run 'swarmd --validate --config {path}' on that node");
            report.add(&CONFIG_FILE_INVALID, object, cause, remedy);
        }
    }
    report
}
