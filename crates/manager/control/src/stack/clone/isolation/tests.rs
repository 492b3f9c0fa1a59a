//! The isolation of the clone `copy` of the stack `shop`.

use swarm_api::{
    CloneHost, CloneSpec, LogDriver, NetworkAttachmentConfig, NetworkPolicy, PublishMode,
};

use super::*;
use crate::testing::stacks::container;
use crate::testing::volumes::with_mounts;
use crate::testing::{spec, spec_with_port};

fn state(allow: &str) -> StackClone {
    let spec = CloneSpec {
        source: "shop".into(),
        allow: allow.split_whitespace().map(str::to_owned).collect(),
        hosts: vec![CloneHost { host: "copy.test".into(), ..CloneHost::default() }],
        ..CloneSpec::default()
    };
    StackClone { spec: Some(spec), ..StackClone::default() }
}

/// Returns the isolated spec, after checking that the write path would accept it.
fn isolate(state: &StackClone, mut spec: ServiceSpec) -> Result<ServiceSpec, String> {
    let isolation = Isolation::new("copy", state).map_err(|error| error.to_string())?;
    isolation.apply(&mut spec).map_err(|error| error.to_string())?;

    let mut again = spec.clone();
    assert!(isolation.apply(&mut again).unwrap().is_empty());
    assert_eq!(again, spec);
    Ok(spec)
}

/// Returns a service that acts on the world in every way that a deployment removes.
fn outgoing() -> ServiceSpec {
    let mut spec = spec_with_port("copy_web", 80, PublishMode::Ingress);
    spec.priority = 5;
    spec.routes = ["shop.test", "copy.test"].map(|h| swarm_spec::route::parse(h).unwrap()).into();
    let labels = &mut spec.annotations.as_mut().unwrap().labels;
    labels.insert("traefik.enable".into(), "true".into());

    let task = spec.task.as_mut().unwrap();
    task.log_driver = Some(LogDriver { name: "syslog".into(), ..LogDriver::default() });
    for target in ["copy_net", "proxy", "host"] {
        let aliases = vec!["web".to_owned()];
        task.networks.push(NetworkAttachmentConfig {
            target: target.into(),
            aliases,
            ..Default::default()
        });
    }

    let container = container(&mut spec);
    container.cap_add = ["CAP_SYS_ADMIN", "CAP_IPC_LOCK", "ALL"].map(str::to_owned).into();
    container.edit_host_access(|access| {
        access.privileged = true;
        access.pid_service = "shop_db".into();
    });
    spec
}

fn networks(spec: &ServiceSpec) -> Vec<(&str, usize)> {
    spec.networks().iter().map(|network| (network.target.as_str(), network.aliases.len())).collect()
}

#[test]
fn clone_has_only_its_own_networks_and_hostnames_by_default() {
    let spec = isolate(&state(""), outgoing()).unwrap();

    assert_eq!(spec.egress_rules().unwrap(), ["stack=copy"]);
    assert_eq!(networks(&spec), [("copy_net", 1)]);
    assert_eq!(Vec::from_iter(spec.routes.iter().map(|route| route.host.as_str())), ["copy.test"]);
    assert!(spec.ports().is_empty() && spec.priority == 0);
    assert!(spec.annotations.as_ref().unwrap().labels.is_empty());
    assert!(spec.task.as_ref().unwrap().log_driver.is_none());

    let container = spec.container().unwrap();
    assert!(container.host_access.is_none());
    assert_eq!(container.cap_add, ["CAP_IPC_LOCK"]);
}

#[test]
fn allowances_apply_only_after_the_scrub() {
    let mut state = state("egress ports network=proxy network=host");
    let spec = isolate(&state, outgoing()).unwrap();
    assert_eq!(spec.egress_rules().unwrap(), ["cidr=0.0.0.0/0", "cidr=::/0", "stack=copy"]);
    assert_eq!(networks(&spec), [("copy_net", 1), ("proxy", 0)]);
    assert_eq!(spec.ports().len(), 1);

    state.set_scrub(Scrub::Pending);
    let spec = isolate(&state, outgoing()).unwrap();
    assert_eq!(spec.egress_rules().unwrap(), ["stack=copy"]);
    assert_eq!(networks(&spec), [("copy_net", 1)]);
    assert!(spec.ports().is_empty() && spec.routes.is_empty());
}

#[test]
fn no_rule_reaches_the_tasks_of_the_source() {
    for rule in ["any", "stack=shop", "service=shop_db,port=5432"] {
        let error = isolate(&state(&format!("egress={rule}")), spec("copy_web")).unwrap_err();
        assert!(error.contains("write to stack shop"), "{error}");

        let egress = Some(NetworkRules { rules: vec![rule.to_owned()] });
        let network_policy = Some(NetworkPolicy { egress, ingress: None });
        let declared = ServiceSpec { network_policy, ..spec("copy_web") };
        assert_eq!(isolate(&state(""), declared).unwrap().egress_rules().unwrap(), ["stack=copy"]);
    }
}

#[test]
fn data_outside_the_clone_is_rejected_read_only_or_empty() {
    let nfs = "src=copy_files,volume-opt=type=nfs,volume-opt=device=:/files";
    for (mount, allow, expected) in [
        ("src=copy_data", "", Some(("copy_data", false))),
        ("src=shop_data", "", None),
        ("src=shop_data", "volume=shop_data", Some(("shop_data", true))),
        ("src=shop_data", "empty=shop_data", Some(("", false))),
        (nfs, "", None),
        (nfs, "volume=copy_files", Some(("copy_files", true))),
        ("type=bind,src=/srv/uploads", "", None),
        ("type=bind,src=/srv/uploads,ro", "", None),
        ("type=bind,src=/srv/uploads", "host-paths", Some(("/srv/uploads", true))),
        ("type=bind,src=/srv/uploads", "empty=/srv/uploads", Some(("", false))),
        ("type=bind,src=/etc/localtime", "", Some(("/etc/localtime", true))),
        ("type=bind,src=/var/run/docker.sock,ro", "host-paths", None),
        ("type=bind,src=/var,ro", "host-paths", None),
    ] {
        let result = isolate(&state(allow), with_mounts("copy_web", 1, &[mount]));

        let mounted = result.as_ref().ok().map(|spec| &spec.container().unwrap().mounts[0]);
        let actual = mounted.map(|mount| (mount.source.as_str(), mount.read_only));
        assert_eq!(actual, expected, "{mount} with {allow:?}");
    }
}

#[test]
fn backups_need_their_allowance() {
    let mount = "src=copy_data,volume-label=swarm.backup.target=s3,volume-label=team=a";
    for (allow, count) in [("", 1), ("backups", 2)] {
        let spec = isolate(&state(allow), with_mounts("copy_web", 1, &[mount])).unwrap();
        assert_eq!(spec.container().unwrap().mounts[0].volume_labels.len(), count);
    }
}
