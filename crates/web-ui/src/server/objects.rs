//! Pages for routes, networks, volumes, secrets, configs, images, containers and clients, and the
//! doctor and search pages.
//!
//! The session cookie alone loads only a page's frame. The content is a panel, which requires the
//! page key and is requested from the managers or nodes as the user.

mod api_client;
mod attention;
mod audit;
mod backup;
mod backup_target;
mod certificate;
mod container;
mod container_stream;
mod context;
mod control;
mod doctor;
mod file;
mod frame;
mod image;
mod network;
mod notification;
mod registry;
mod route;
mod search;
mod service;
mod snapshot;
mod table;
mod trust;
mod user;
mod volume;
mod vulnerability;

use axum::Router;
use axum::routing::{get, post};

use self::file::kind::{Configs, Secrets};
pub use self::frame::is_page;
use super::Server;

/// Returns the routes of the pages, their panels and their actions.
pub fn router() -> Router<Server> {
    let mut router = user::routes();
    for page in &frame::PAGES {
        router = router.route(page.route, get(frame::show));
    }
    router = router.route("/audit", get(audit::show));
    router.route("/search", get(frame::show_search)).merge(panels()).merge(actions())
}

fn panels() -> Router<Server> {
    Router::new()
        .route("/panel/networks", get(network::list))
        .route("/panel/local-networks", get(network::list_local))
        .route("/panel/network/{name}", get(network::details))
        .route("/panel/routes", get(route::list))
        .route("/panel/routes/service/{name}", get(route::of_service))
        .route("/panel/routes/stack/{name}", get(route::of_stack))
        .route("/panel/certificates", get(certificate::list))
        .route("/panel/volume/{name}", get(volume::details))
        .route("/panel/volumes/stack/{name}", get(volume::of_stack))
        .route("/panel/backups", get(backup::overview))
        .route("/panel/backups/volume/{name}", get(backup::list))
        .route("/panel/snapshots/{name}", get(snapshot::list))
        .route("/panel/secrets", get(file::list::<Secrets>))
        .route("/panel/secret/{name}", get(file::details::<Secrets>))
        .route("/panel/configs", get(file::list::<Configs>))
        .route("/panel/config/{name}", get(file::details::<Configs>))
        .route("/panel/images", get(image::list))
        .route("/panel/image/{id}", get(image::details))
        .route("/panel/registry", get(registry::overview))
        .route("/panel/containers", get(container::list))
        .route("/panel/container/{node}/{name}", get(container::details))
        .route("/panel/service/{name}", get(service::summary))
        .route("/panel/clients", get(api_client::list))
        .route("/panel/notifications", get(notification::list))
        .route("/panel/vulnerabilities", get(vulnerability::list))
        .route("/panel/vulnerabilities/{name}", get(vulnerability::of_service))
        .route("/panel/trust", get(trust::policy))
        .route("/panel/trust/violations", get(trust::violations))
        .route("/panel/attention", get(attention::overview))
        .route("/panel/problems/{name}", get(attention::of_object))
        .route("/panel/audit", get(audit::list))
        .route("/panel/problems", get(attention::of_node))
        .route("/panel/doctor", get(doctor::run))
        .route("/panel/search", get(search::cluster_objects))
        .route("/panel/nodes/search", get(search::node_objects))
        .route("/log/container/{node}/{name}", get(container_stream::logs))
        .route("/terminal/container/{node}/{name}", get(container_stream::terminal))
}

/// Objects are identified in the query, because a name that a node reports could alter the path, as
/// `..` does.
fn actions() -> Router<Server> {
    Router::new()
        .route("/networks/create", post(network::create))
        .route("/networks/remove", post(network::remove))
        .route("/certificates/renew", post(certificate::renew))
        .route("/volumes/move", post(volume::move_to))
        .route("/volumes/cancel", post(volume::cancel))
        .route("/volumes/remove", post(volume::remove))
        .route("/backups/create", post(backup::create))
        .route("/backups/restore", post(backup::restore))
        .route("/backups/targets/create", post(backup_target::create))
        .route("/backups/targets/update", post(backup_target::update))
        .route("/backups/targets/remove", post(backup_target::remove))
        .route("/snapshots/create", post(snapshot::create))
        .route("/snapshots/remove", post(snapshot::remove))
        .route("/snapshots/rollback", post(snapshot::roll_back))
        .route("/secrets/create", post(file::action::create::<Secrets>))
        .route("/secrets/update", post(file::action::update::<Secrets>))
        .route("/secrets/remove", post(file::action::remove::<Secrets>))
        .route("/configs/create", post(file::action::create::<Configs>))
        .route("/configs/update", post(file::action::update::<Configs>))
        .route("/configs/remove", post(file::action::remove::<Configs>))
        .route("/images/pull", post(image::action::pull))
        .route("/images/prune", post(image::action::prune))
        .route("/images/remove", post(image::action::remove))
        .route("/registry/remove", post(registry::remove))
        .route("/registry/prune", post(registry::collect_garbage))
        .route("/containers/{action}", post(container::run_action))
        .route("/notifications/create", post(notification::create))
        .route("/notifications/test", post(notification::test))
        .route("/notifications/remove", post(notification::remove))
        .route("/clients/create", post(api_client::create))
        .route("/clients/revoke", post(api_client::revoke))
}
