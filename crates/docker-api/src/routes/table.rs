//! The route table. A handler is reachable only through a row, and a row must declare every policy.

use axum::handler::Handler;
use axum::http::Method;

use super::containers::{archive, attach, create, lifecycle, port_forward, stats, wait};
use super::{
    auth, build, buildkit, commit, configs, containers, distribution, events, exec, images,
    networks, nodes, plugins, secrets, services, swarm, system, tasks, volumes,
};
use crate::route::Effect::{Audited, Delegated, ReadOnly, TerminalResize};
use crate::route::Forwarding::{ContainerNode, ExecNode, Local, NewExecNode};
use crate::route::ObjectSource::{Container, Exec, NewImage, Path, Query};
use crate::route::Role::{Admin, Operator, Viewer};
use crate::route::Route;
use crate::route::Scope::{Contents, ExecInstance, Images, Lifecycle, Managers};

/// Builds a slice of [`Route`]s from rows of the form
/// `METHOD "pattern" => handler, role, effect, forwarding;`.
macro_rules! routes {
    ($($method:ident $pattern:literal => $handler:path, $role:expr, $effect:expr, $to:expr;)*) => {
        &[$(Route {
            method: Method::$method,
            pattern: $pattern,
            handler: |request, api| Box::pin(Handler::call($handler, request, api)),
            role: $role,
            effect: $effect,
            forwarding: $to,
        }),*]
    };
}

/// All routes. The first match applies.
pub static ROUTES: &[Route] = routes! {
    GET "/_ping" => system::ping, Viewer, ReadOnly, Local;
    OPTIONS "**" => system::options, Viewer, ReadOnly, Local;
    GET "/version" => system::version, Viewer, ReadOnly, Local;
    GET "/info" => system::info::info, Viewer, ReadOnly, Local;
    GET "/system/df" => system::df::df, Viewer, ReadOnly, Local;
    POST "/support-bundle/node" => system::support::node,
        Admin, Audited("collect_support_bundle", Path("node")), Local;
    POST "/support-bundle/cluster" => system::support::cluster,
        Admin, Audited("collect_support_bundle", Path("cluster")), Local;
    GET "/events" => events::events, Viewer, ReadOnly, Local;
    POST "/auth" => auth::check_credentials, Operator(Managers), ReadOnly, Local;
    GET "/distribution/**/json" => distribution::inspect, Operator(Managers), ReadOnly, Local;

    POST "/build" => build::build,
        Operator(Images), Audited("build_image", Query("image", "t")), Local;
    POST "/build/sync" => build::sync::build,
        Operator(Images), Audited("build_image", Query("image", "t")), Local;
    POST "/build/cancel" => build::cancel,
        Admin, Audited("cancel_build", Query("build", "id")), Local;
    POST "/build/prune" => build::prune,
        Admin, Audited("prune_build_cache", Path("build cache")), Local;
    POST "/grpc" => buildkit::grpc, Admin, Delegated("build_image", Path("builder")), Local;
    POST "/session" => buildkit::session, Admin, Delegated("build_image", Path("builder")), Local;
    POST "/commit" => commit::commit, Admin, Audited("commit", NewImage), Local;

    GET "/containers/json" => containers::list, Viewer, ReadOnly, Local;
    POST "/containers/create" => create::create,
        Admin, Audited("create_container", Query("container", "name")), Local;
    POST "/containers/prune" => lifecycle::prune,
        Admin, Audited("prune_containers", Path("container")), Local;
    DELETE "/containers/*" => lifecycle::remove,
        Admin, Audited("remove_container", Container), ContainerNode;
    DELETE "/containers/**" => lifecycle::remove_link,
        Admin, Audited("remove_link", Path("link")), ContainerNode;
    GET "/containers/**/json" => containers::inspect, Viewer, ReadOnly, ContainerNode;
    GET "/containers/*/changes" => archive::changes, Operator(Contents), ReadOnly, ContainerNode;
    GET "/containers/*/logs" => containers::logs, Viewer, ReadOnly, ContainerNode;
    GET "/containers/*/stats" => stats::stats, Viewer, ReadOnly, ContainerNode;
    GET "/containers/*/top" => stats::top, Operator(Contents), ReadOnly, ContainerNode;
    POST "/containers/*/wait" => wait::wait, Operator(Lifecycle), ReadOnly, ContainerNode;
    POST "/containers/*/kill" => lifecycle::kill,
        Operator(Lifecycle), Audited("kill", Container), ContainerNode;
    POST "/containers/*/restart" => lifecycle::restart_container,
        Operator(Lifecycle), Audited("restart", Container), ContainerNode;
    POST "/containers/*/stop" => lifecycle::stop,
        Operator(Lifecycle), Audited("stop", Container), ContainerNode;
    POST "/containers/*/start" => lifecycle::start,
        Admin, Audited("start", Container), ContainerNode;
    POST "/containers/*/pause" => lifecycle::pause,
        Admin, Audited("pause", Container), ContainerNode;
    POST "/containers/*/unpause" => lifecycle::unpause,
        Admin, Audited("unpause", Container), ContainerNode;
    POST "/containers/*/rename" => lifecycle::rename,
        Admin, Audited("rename", Container), ContainerNode;
    POST "/containers/*/update" => lifecycle::update,
        Admin, Audited("update", Container), ContainerNode;
    HEAD "/containers/*/archive" => archive::head_archive,
        Operator(Contents), ReadOnly, ContainerNode;
    GET "/containers/*/archive" => archive::get_archive,
        Operator(Contents), Audited("read_files", Container), ContainerNode;
    PUT "/containers/*/archive" => archive::put_archive,
        Operator(Contents), Audited("write_files", Container), ContainerNode;
    GET "/containers/*/export" => archive::export,
        Operator(Contents), Audited("read_files", Container), ContainerNode;
    POST "/containers/*/port-forward" => port_forward::connect,
        Operator(Contents), Audited("port_forward", Container), ContainerNode;
    POST "/containers/*/attach" => attach::attach,
        Operator(Contents), Audited("attach", Container), ContainerNode;
    GET "/containers/*/attach/ws" => attach::websocket::attach,
        Operator(Contents), Audited("attach", Container), ContainerNode;
    POST "/containers/*/resize" => lifecycle::resize,
        Operator(Contents), TerminalResize, ContainerNode;

    POST "/containers/*/exec" => exec::create,
        Operator(Contents), Audited("exec", Container), NewExecNode;
    POST "/exec/*/start" => exec::start,
        Operator(ExecInstance), Audited("exec_start", Exec), ExecNode;
    POST "/exec/*/resize" => exec::resize, Operator(ExecInstance), TerminalResize, ExecNode;
    GET "/exec/*/json" => exec::inspect, Operator(ExecInstance), ReadOnly, ExecNode;

    GET "/images/json" => images::list::list, Viewer, ReadOnly, Local;
    GET "/images/**/json" => images::inspect, Viewer, ReadOnly, Local;
    GET "/images/**/history" => images::history, Admin, ReadOnly, Local;
    GET "/images/get" => images::save::save_many,
        Admin, Audited("save_image", Query("image", "names")), Local;
    GET "/images/**/get" => images::save_one, Admin, Audited("save_image", Path("image")), Local;
    POST "/images/create" => images::create, Admin, Audited("create_image", NewImage), Local;
    POST "/images/load" => images::load::load, Admin, Audited("load_image", Path("image")), Local;
    POST "/images/prune" => images::remove::prune,
        Admin, Audited("prune_images", Path("image")), Local;
    POST "/images/**/push" => images::push,
        Operator(Images), Audited("push_image", Path("image")), Local;
    POST "/images/**/tag" => images::tag, Admin, Audited("tag_image", NewImage), Local;
    DELETE "/images/**" => images::remove::remove,
        Admin, Audited("remove_image", Path("image")), Local;

    GET "/networks" => networks::list, Viewer, ReadOnly, Local;
    GET "/networks/" => networks::list, Viewer, ReadOnly, Local;
    GET "/networks/*" => networks::inspect, Viewer, ReadOnly, Local;
    POST "/networks/create" => networks::create,
        Operator(Managers), Audited("create_network", Path("network")), Local;
    DELETE "/networks/*" => networks::remove,
        Operator(Managers), Audited("remove_network", Path("network")), Local;
    POST "/networks/prune" => networks::prune,
        Operator(Managers), Audited("prune_networks", Path("network")), Local;
    POST "/networks/*/connect" => networks::connect,
        Operator(Managers), Audited("connect_container", Path("network")), Local;
    POST "/networks/*/disconnect" => networks::disconnect,
        Operator(Managers), Audited("disconnect_container", Path("network")), Local;

    GET "/volumes" => volumes::list, Viewer, ReadOnly, Local;
    GET "/volumes/*" => volumes::inspect, Viewer, ReadOnly, Local;
    POST "/volumes/create" => volumes::create,
        Admin, Audited("create_volume", Path("volume")), Local;
    POST "/volumes/prune" => volumes::prune,
        Admin, Audited("prune_volumes", Path("volume")), Local;
    DELETE "/volumes/*" => volumes::remove,
        Admin, Audited("remove_volume", Path("volume")), Local;

    GET "/plugins" => plugins::list, Viewer, ReadOnly, Local;
    // `docker inspect NAME` looks up plugins before secrets and configs, and gives up if a lookup
    // is denied.
    GET "/plugins/**/json" => plugins::inspect, Viewer, ReadOnly, Local;
    GET "/plugins/privileges" => plugins::privileges, Admin, ReadOnly, Local;
    POST "/plugins/pull" => plugins::pull,
        Admin, Audited("install_plugin", Query("plugin", "remote")), Local;
    POST "/plugins/create" => plugins::create,
        Admin, Audited("create_plugin", Query("plugin", "name")), Local;
    POST "/plugins/**/upgrade" => plugins::upgrade,
        Admin, Audited("upgrade_plugin", Path("plugin")), Local;
    POST "/plugins/**/enable" => plugins::enable,
        Admin, Audited("enable_plugin", Path("plugin")), Local;
    POST "/plugins/**/disable" => plugins::disable,
        Admin, Audited("disable_plugin", Path("plugin")), Local;
    POST "/plugins/**/set" => plugins::set, Admin, Audited("set_plugin", Path("plugin")), Local;
    DELETE "/plugins/**" => plugins::remove, Admin, Audited("remove_plugin", Path("plugin")), Local;

    // The response contains the join tokens.
    GET "/swarm" => swarm::inspect, Admin, ReadOnly, Local;
    GET "/swarm/unlockkey" => swarm::get_unlock_key,
        Admin, Delegated("get_unlock_key", Path("unlock key")), Local;
    POST "/swarm/update" => swarm::update,
        Admin, Delegated("update_cluster", Path("cluster")), Local;
    POST "/swarm/init" => swarm::init, Admin, Delegated("init", Path("node")), Local;
    POST "/swarm/join" => swarm::join, Admin, Delegated("join", Path("node")), Local;
    POST "/swarm/leave" => swarm::leave, Admin, Delegated("leave", Path("node")), Local;
    POST "/swarm/unlock" => swarm::unlock, Admin, Delegated("unlock", Path("node")), Local;

    GET "/nodes" => nodes::list, Viewer, ReadOnly, Local;
    GET "/nodes/*" => nodes::inspect, Viewer, ReadOnly, Local;
    POST "/nodes/*/update" => nodes::update, Admin, Delegated("update_node", Path("node")), Local;
    DELETE "/nodes/*" => nodes::remove, Admin, Delegated("remove_node", Path("node")), Local;

    GET "/services" => services::list, Viewer, ReadOnly, Local;
    GET "/services/*" => services::inspect, Viewer, ReadOnly, Local;
    GET "/services/*/logs" => services::read_logs, Viewer, ReadOnly, Local;
    POST "/services/create" => services::create,
        Operator(Managers), Delegated("create_service", Path("service")), Local;
    POST "/services/*/update" => services::update,
        Operator(Managers), Delegated("update_service", Path("service")), Local;
    DELETE "/services/*" => services::remove,
        Operator(Managers), Delegated("remove_service", Path("service")), Local;

    GET "/secrets" => secrets::list, Viewer, ReadOnly, Local;
    GET "/secrets/*" => secrets::inspect, Viewer, ReadOnly, Local;
    POST "/secrets/create" => secrets::create,
        Operator(Managers), Delegated("create_secret", Path("secret")), Local;
    POST "/secrets/*/update" => secrets::update,
        Operator(Managers), Delegated("update_secret", Path("secret")), Local;
    DELETE "/secrets/*" => secrets::remove,
        Operator(Managers), Delegated("remove_secret", Path("secret")), Local;

    GET "/configs" => configs::list, Viewer, ReadOnly, Local;
    GET "/configs/*" => configs::inspect, Viewer, ReadOnly, Local;
    POST "/configs/create" => configs::create,
        Operator(Managers), Delegated("create_config", Path("config")), Local;
    POST "/configs/*/update" => configs::update,
        Operator(Managers), Delegated("update_config", Path("config")), Local;
    DELETE "/configs/*" => configs::remove,
        Operator(Managers), Delegated("remove_config", Path("config")), Local;

    GET "/tasks" => tasks::list, Viewer, ReadOnly, Local;
    GET "/tasks/*" => tasks::inspect, Viewer, ReadOnly, Local;
    GET "/tasks/*/logs" => tasks::read_logs, Viewer, ReadOnly, Local;
};

#[cfg(test)]
mod tests;
