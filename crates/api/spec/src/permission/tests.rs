use super::*;

type Edit = fn(&mut ContainerSpec);

fn task(edit: impl FnOnce(&mut ContainerSpec)) -> TaskSpec {
    let mut container = ContainerSpec::default();
    edit(&mut container);
    TaskSpec { container: Some(container), ..TaskSpec::default() }
}

#[test]
fn only_namespaced_sysctls_are_allowed() {
    for (name, is_allowed) in [
        ("net.core.somaxconn", true),
        ("kernel.shmmax", true),
        ("kernel.core_pattern", false),
        ("vm.max_map_count", false),
        ("net./../kernel/core_pattern", false),
    ] {
        let task = task(|c| c.sysctls = [(name.to_owned(), "1".to_owned())].into());
        assert_eq!(first_host_access(&task).is_none(), is_allowed, "{name}");
    }
}

#[test]
fn runtime_is_left_to_the_policy_and_hides_no_other_need() {
    let mut sandboxed = task(|c| c.runtime = "runsc".into());
    assert!(task_needs(&sandboxed).is_empty());
    assert_eq!(first_host_access(&sandboxed).unwrap(), "runtime runsc");

    sandboxed.container.as_mut().unwrap().set_ipc_mode(IpcMode::Shareable);
    assert!(first_host_access(&sandboxed).unwrap().contains("ipc: shareable"));
}

#[test]
fn only_listed_tmpfs_volume_options_are_allowed() {
    for (options, is_allowed) in
        [("size=1m,uid=5", true), ("dev", false), ("move", false), ("size={{.Task.Slot}}", false)]
    {
        let pairs = [("type", "tmpfs"), ("device", "tmpfs"), ("o", options)];
        let volume_driver_opts = pairs.map(|(key, value)| (key.into(), value.into())).into();
        let task = task(|c| c.mounts = vec![Mount { volume_driver_opts, ..Mount::default() }]);
        assert_eq!(first_host_access(&task).is_none(), is_allowed, "{options}");
    }
}

#[test]
fn weakened_confinement_requires_private_userns() {
    let edits: [Edit; 2] = [
        |c| c.cap_add = vec!["SYS_ADMIN".into()],
        |c| {
            let seccomp = c.privileges.get_or_insert_default().seccomp.get_or_insert_default();
            seccomp.set_mode(seccomp_options::Mode::Unconfined);
        },
    ];
    for edit in edits {
        for userns in [Userns::Default, Userns::Auto, Userns::Host, Userns::Private] {
            let task = task(|c| {
                edit(c);
                c.set_userns(userns);
            });
            assert_eq!(first_host_access(&task).is_none(), userns == Userns::Private, "{userns:?}");
        }
    }
}

#[test]
fn host_and_bridge_networks_require_admin() {
    for (target, is_allowed) in [("host", false), ("bridge", false), ("none", true), ("app", true)]
    {
        let network = NetworkAttachmentConfig { target: target.into(), ..Default::default() };
        let task = TaskSpec { networks: vec![network], ..TaskSpec::default() };
        assert_eq!(first_host_access(&task).is_none(), is_allowed, "{target}");
    }
}

#[test]
fn removing_the_pids_limit_needs_a_permission() {
    for (pids, is_allowed) in [(0, true), (MAX_PIDS, true), (MAX_PIDS + 1, false), (-1, false)] {
        let need = resources_need(&Resources { pids, ..Resources::default() });
        assert_eq!(need.is_none(), is_allowed, "{pids}");
    }
}
