//! Calls each volume plugin of the node.

use futures::future::BoxFuture;
use swarm_problem::{Kind, Object, Probe, Report, Severity};

use super::Doctor;

const VOLUME_PLUGIN_FAILED: Kind =
    Kind::new("volume-plugin-failed", Severity::Error, "A volume plugin does not respond.");

pub(super) struct VolumePlugins;

impl Probe<Doctor> for VolumePlugins {
    fn kinds(&self) -> &'static [Kind] {
        &[VOLUME_PLUGIN_FAILED]
    }

    fn probe<'a>(&'a self, node: &'a Doctor) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let mut report = Report::default();
            for error in node.node_info.plugins.check_health().await {
                let object = Object::named("volume plugin", error.plugin());
                let remedy = "restart the plugin on that node, or remove its socket or spec file";
                report.add(&VOLUME_PLUGIN_FAILED, object, error.to_string(), remedy);
            }
            report
        })
    }
}
