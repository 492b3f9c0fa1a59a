//! The relation of a one-off job to the service that it was derived from.

use swarm_api::object::Stored;
use swarm_api::service::one_off;
use swarm_api::{Service, stack};
use swarm_raft_store::View;

/// Returns the name of the service that the one-off `job` was derived from, by which network
/// policies select its task. A migration that runs as `web` thus connects to the database that
/// allows `web`.
///
/// The name comes from a label, which the author of any job can set. It therefore counts only
/// within one stack, where that author could also change the named service.
pub fn source_service<'a>(view: &'a View, job: &Service) -> Option<&'a str> {
    let source = view.by_name::<Service>(job.labels()?.get(one_off::LABEL)?)?;
    (job.is_one_off() && stack::stack_of(source) == stack::stack_of(job))
        .then(|| source.spec_name())
}
