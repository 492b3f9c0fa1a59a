//! The parts of an assignment that belong to routes with sign-in.

use swarm_api::{Cluster, HttpMiddleware, Person, SiteAuthority};
use swarm_raft_store::View;
use swarm_site_ticket::Signer;

const OUTDATED_PROXY: &str = "this proxy is too old for sign-in";

/// Returns the data with which the proxies check tickets. It lets nobody sign one.
pub(super) fn authority(view: &View) -> SiteAuthority {
    let signer = view.cluster().and_then(Signer::of);
    let revoked = view.all::<Person>().filter(|person| person.generation > 0);
    SiteAuthority {
        public_key: signer.map(|signer| signer.public_key().to_vec()).unwrap_or_default(),
        ui_url: view.cluster().and_then(|c| c.remote_access().ui_url()).unwrap_or_default(),
        generations: revoked.map(|person| (person.id.clone(), person.generation)).collect(),
    }
}

/// Returns whether [`authority`] may have another result for `view` than for `before`.
pub(super) fn authority_may_differ(view: &View, before: &View) -> bool {
    view.changes_since::<Person>(before).next().is_some()
        || view.changes_since::<Cluster>(before).next().is_some()
}

/// Disables the route for a proxy that would drop `sign_in` as an unknown field. A proxy process
/// outlives the upgrade of its daemon until its successor runs, so the cluster version does not
/// rule one out.
pub(super) fn close_for_older_proxies(middleware: &mut HttpMiddleware) {
    if !middleware.disabled_reason.is_empty() {
        middleware.sign_in = None;
    } else if middleware.sign_in.is_some() {
        OUTDATED_PROXY.clone_into(&mut middleware.disabled_reason);
    }
}
