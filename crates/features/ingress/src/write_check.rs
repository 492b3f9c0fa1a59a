//! Applies the rules for routes, certificates and canary releases to every write.

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_api::text::warning::Warning;
use swarm_control::ControlContext;
use swarm_control::write::{Locate, WriteCheck};
use swarm_raft_store::{Transaction, View};

use crate::{canary, certificate, route_admission, route_status};

pub(crate) struct IngressRules;

impl WriteCheck for IngressRules {
    fn complete(
        &self,
        context: &ControlContext,
        tx: &mut Transaction,
        locate: Locate<'_>,
    ) -> Result<(), ApiError> {
        route_admission::admit(context.client.as_ref(), tx, locate)
    }

    fn validate(&self, context: &ControlContext, tx: &Transaction) -> Result<(), ApiError> {
        canary::admission::check(tx)?;
        route_admission::check_ui_host(tx)?;
        certificate::check_writes(tx, context.clock.now())
    }

    fn service_warnings(&self, view: &View, service: &Service) -> Vec<Warning> {
        route_status::warnings(view, service)
    }

    fn cluster_warnings(&self, before: &View, after: &View) -> Vec<String> {
        let mut warnings = route_status::settings_warnings(before, after);
        warnings.extend(certificate::exposure::warnings(before, after));
        warnings
    }
}
