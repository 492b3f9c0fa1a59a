//! Problems of the node's HTTP proxy.

use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};

use super::Doctor;

const PROXY: &str = "HTTP proxy";

const HTTP_PROXY_FAILED: Kind = Kind::new(
    "http-proxy-failed",
    Severity::Error,
    "The HTTP proxy of a node cannot start or listen.",
);
const HTTP_PROXY_CONFIG_INVALID: Kind = Kind::new(
    "http-proxy-config-invalid",
    Severity::Error,
    "The HTTP proxy of a node cannot apply a route.",
);

pub(super) struct ProxyErrors;

impl Check<Doctor> for ProxyErrors {
    fn kinds(&self) -> &'static [Kind] {
        &[HTTP_PROXY_FAILED, HTTP_PROXY_CONFIG_INVALID]
    }

    fn check(&self, node: &Doctor, _now: UnixTime, report: &mut Report) {
        if node.current_assignments().http.settings.is_none() {
            return;
        }
        report.count(PROXY);

        let state = node.http_proxy.state().borrow().report.clone();
        for error in &state.errors {
            let remedy = "if another program uses a port, stop it or change the HTTP ports or \
                          nodes with 'swarmctl cluster update'; otherwise, \
                          check the log of swarmd on \
                          that node";
            report.add(&HTTP_PROXY_FAILED, Object::only(PROXY), error, remedy);
        }
        for error in &state.config_errors {
            let remedy = "correct the route, or the secret that it refers to";
            report.add(&HTTP_PROXY_CONFIG_INVALID, Object::only(PROXY), error, remedy);
        }
    }
}
