//! Exports the leadership lifecycle for `tests/sim` and `tests/fleet`, which run it on any replica without listeners or
//! certificates.

use tonic::service::Routes;

use crate::feature::{Features, Services};

pub use crate::leader::state::{LeaderServices, LeaderState};
pub use crate::leader::term::{LeadershipError, TermError, TermRunner};
pub use crate::leader::usage::UsageService;

/// Returns the services of `features` without authorization or forwarding, for in-process calls.
pub fn feature_routes(features: &Features) -> Routes {
    let mut services = Services::new(None);
    features.add_services(&mut services);
    services.into_routes()
}
