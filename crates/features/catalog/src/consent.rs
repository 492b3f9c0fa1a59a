//! Finds the settings of a converted template that need an admin's consent. They are those that
//! `swarm_spec::permission` withholds from a restricted stack, so a new field cannot be overlooked.

use swarm_access::error::ApiError;
use swarm_api::ServiceSpec;
use swarm_api::container::mount::Type;
use swarm_api::stack::policy::PermissionKind;
use swarm_rpc::TemplateNeed;
use swarm_spec::permission::{Need, restricted_network_setting, service_needs};
use swarm_stack_source::ConvertedStack;

/// The permissions to which an admin can consent. The first stands for all that are not listed.
const KINDS: [PermissionKind; 4] = [
    PermissionKind::HostAccess,
    PermissionKind::Builds,
    PermissionKind::Port,
    PermissionKind::Domain,
];

/// Checks that `allow` has only the names of [`KINDS`].
pub fn validate(allow: &[String]) -> Result<(), ApiError> {
    let names = KINDS.map(PermissionKind::as_str);
    match allow.iter().find(|name| !names.contains(&name.as_str())) {
        Some(name) => Err(ApiError::Invalid(format!(
            "invalid permission {name:?}: expected one of {}",
            names.join(", ")
        ))),
        None => Ok(()),
    }
}

/// Returns the needs of `stack` that `allow` does not cover. `hosts` are those that the user has chosen.
pub fn missing(stack: &ConvertedStack, hosts: &[String], allow: &[String]) -> Vec<TemplateNeed> {
    let mut needs = Vec::new();
    for spec in stack.spec.services.iter().filter_map(|service| service.spec.as_ref()) {
        for (kind, setting) in needs_of_service(spec, hosts) {
            needs.push((kind, format!("service {}: {setting}", spec.name())));
        }
    }
    for spec in stack.spec.networks.iter().filter_map(|network| network.spec.as_ref()) {
        let setting = restricted_network_setting(spec);
        needs.extend(
            setting.map(|text| (PermissionKind::HostAccess, format!("a network with {text}"))),
        );
    }
    for build in &stack.builds {
        let source = build.options.context.display();
        needs.push((PermissionKind::Builds, format!("service {}: a build of {source}", build.key)));
    }

    needs.retain(|(kind, _)| allow.iter().all(|name| name != kind.as_str()));
    needs.sort_by_key(|(kind, _)| KINDS.iter().position(|listed| listed == kind));
    needs.dedup();
    let to_need = |(kind, setting): (PermissionKind, String)| TemplateNeed {
        permission: kind.as_str().to_owned(),
        setting,
    };
    needs.into_iter().map(to_need).collect()
}

fn needs_of_service(spec: &ServiceSpec, hosts: &[String]) -> Vec<(PermissionKind, String)> {
    let mut spec = spec.clone();
    let mut needs = take_bind_mounts(&mut spec);

    for Need { permission, setting } in service_needs(&spec) {
        let kind = match permission.kind {
            // Without a policy, there is no quota that these could evade.
            PermissionKind::Limits => continue,
            PermissionKind::Domain if hosts.contains(&permission.value) => continue,
            PermissionKind::Domain | PermissionKind::CatchAllRoutes => PermissionKind::Domain,
            PermissionKind::Port => PermissionKind::Port,
            _ => PermissionKind::HostAccess,
        };
        needs.push((kind, setting));
    }

    // A policy allows these two, or checks them against the state of the cluster.
    if let Some(name) = spec.task.as_ref().and_then(|task| task.external_runtime()) {
        needs.push((PermissionKind::HostAccess, format!("runtime {name}")));
    }
    for port in spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports) {
        if port.published == 0 {
            needs.push((PermissionKind::Port, format!("a public port for port {}", port.target)));
        }
    }
    needs
}

/// Removes the bind mounts, and describes each by its source. A policy names only the target, which
/// the template chooses freely.
fn take_bind_mounts(spec: &mut ServiceSpec) -> Vec<(PermissionKind, String)> {
    let container = spec.task.as_mut().and_then(|task| task.container.as_mut());
    let Some(container) = container else { return Vec::new() };

    let binds = container.mounts.extract_if(.., |mount| mount.r#type() == Type::Bind);
    binds
        .map(|mount| (PermissionKind::HostAccess, format!("the node's {}", mount.source)))
        .collect()
}

#[cfg(test)]
mod tests {
    use swarm_compose::{LoadOptions, PartialFiles, Source};

    use super::*;

    fn permissions(settings: &str, allow: &[&str]) -> Vec<String> {
        let text = format!("services: {{web: {{image: app, {settings}}}}}");
        let options = LoadOptions {
            name: Some("blog".into()),
            files: vec![Source::File("compose.yaml".into())],
            project_directory: Some("".into()),
            ..LoadOptions::new(PartialFiles([("compose.yaml", text)].into_iter().collect()))
        };
        let stack = ConvertedStack::from(&swarm_compose::load(&options).unwrap());

        let allow = Vec::from_iter(allow.iter().map(|name| (*name).to_owned()));
        let needs = missing(&stack, &["blog.test".to_owned()], &allow);
        let mut names = Vec::from_iter(needs.into_iter().map(|need| need.permission));
        names.dedup();
        names
    }

    #[test]
    fn everything_beyond_the_stack_needs_its_permission() {
        assert!(permissions("x-http: 'blog.test:80', ulimits: {memlock: -1}", &[]).is_empty());

        for (settings, permission) in [
            ("volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']", "host-access"),
            ("privileged: true", "host-access"),
            ("cap_add: [NET_ADMIN]", "host-access"),
            ("network_mode: host", "host-access"),
            ("ports: ['5432:5432']", "port"),
            ("ports: ['5432']", "port"),
            ("x-http: 'bank.test:80'", "domain"),
            ("build: 'https://git.test/app.git'", "builds"),
        ] {
            assert_eq!(permissions(settings, &[]), [permission], "{settings}");
            assert!(permissions(settings, &[permission]).is_empty(), "{settings}");
        }
        assert_eq!(permissions("privileged: true, ports: ['80:80']", &["port"]), ["host-access"]);
    }
}
