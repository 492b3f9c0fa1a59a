//! Tests for converting service keys to specs.

use swarm_api::container::mount::Type;
use swarm_api::service_spec::Mode;
use swarm_api::{
    Concurrency, DependencyCondition, Mount, ReplicatedJobMode, ReplicatedMode, RestartCondition,
    Schedule, ServiceSpec,
};

use super::*;

#[test]
fn scopes_names_labels_and_aliases_to_stack() {
    let stack = load_text(&compose_file_with(
        "labels: [x=y]\ndeploy: {labels: {a: b}}\nnetworks: [front, outside, host]",
    ))
    .unwrap();
    let spec = &stack.services[0].spec;
    let annotations = spec.annotations.as_ref().unwrap();
    assert_eq!(annotations.name, "shop_web");
    let labels: Vec<_> = annotations.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    assert_eq!(labels, ["a=b", "com.docker.stack.image=i", "com.docker.stack.namespace=shop"]);
    let task = spec.task.as_ref().unwrap();
    let container = task.container.as_ref().unwrap();
    let labels: Vec<_> = container.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    assert_eq!(labels, ["com.docker.stack.namespace=shop", "x=y"]);
    let networks: Vec<_> =
        task.networks.iter().map(|n| (n.target.as_str(), n.aliases.as_slice())).collect();
    let web = ["web".to_owned()];
    assert_eq!(networks, [("shop_front", web.as_slice()), ("real", &web), ("host", &[])]);
}

#[test]
fn orders_stack_networks_before_external_networks() {
    let text = "services: {web: {image: i, networks: [zoo, outside, bar, alpha]}}\n\
                networks: {alpha: {}, bar: {}, zoo: {external: true}, outside: {external: true}}";
    let stack = load_text(text).unwrap();
    let networks = &stack.services[0].spec.task.as_ref().unwrap().networks;
    let order: Vec<&str> = networks.iter().map(|n| n.target.as_str()).collect();
    assert_eq!(order, ["shop_bar", "shop_alpha", "zoo", "outside"]);
}

#[test]
fn creates_only_used_networks_or_default() {
    let stack = load_text(&compose_file_with("")).unwrap();
    let actual: Vec<_> = stack.networks.iter().map(|n| (n.key.as_str(), n.name.as_str())).collect();
    assert_eq!(actual, [("default", "shop_default")]);
    assert_eq!(stack.networks[0].spec.driver, "overlay");
    let labels = &stack.networks[0].spec.annotations.as_ref().unwrap().labels;
    assert_eq!(labels[NAMESPACE_LABEL], "shop");
    let stack = load_text(&compose_file_with("networks: {front: {}, outside: {}}")).unwrap();
    let actual: Vec<_> = stack.networks.iter().map(|n| (n.name.as_str(), n.external)).collect();
    assert_eq!(actual, [("shop_front", false), ("real", true)]);
}

/// The `scoped_name` cases are from the Compose conformance suite.
#[test]
fn explicit_name_overrides_stack_prefix() {
    assert_eq!(scoped_name("shop", "back", None), "shop_back");
    assert_eq!(scoped_name("shop", "back", Some("real")), "real");
    let stack = load_text(&compose_file_with("")).unwrap();
    let configs: Vec<_> = stack.configs.iter().map(|c| (c.name.as_str(), c.external)).collect();
    assert_eq!(configs, [("shop_conf", false), ("real-conf", true)]);
    assert_eq!(stack.configs[0].spec.data, b"c");
}

#[test]
fn converts_all_mount_forms() {
    let data_mount = |target: &str| Mount {
        source: "shop_data".into(),
        target: target.into(),
        volume_driver: "local".into(),
        volume_labels: [("a".into(), "b".into()), (NAMESPACE_LABEL.into(), "shop".into())].into(),
        ..Mount::default()
    };
    let mount = |kind: Type, source: &str, target: &str| Mount {
        r#type: kind.into(),
        source: source.into(),
        target: target.into(),
        ..Mount::default()
    };
    for (lines, expected) in [
        ("volumes: ['data:/d']", data_mount("/d")),
        (
            "volumes: [{type: volume, source: data, target: /d, volume: {subpath: 'a,b'}}]",
            Mount { volume_subpath: "a,b".into(), ..data_mount("/d") },
        ),
        ("volumes: ['data:/d:ro']", Mount { read_only: true, ..data_mount("/d") }),
        ("volumes: [{type: volume, source: data, target: '/a,b'}]", data_mount("/a,b")),
        (
            "volumes: ['kept:/k:nocopy']",
            Mount { volume_nocopy: true, ..mount(Type::Volume, "kept", "/k") },
        ),
        ("volumes: ['/anonymous']", mount(Type::Volume, "", "/anonymous")),
        (
            "volumes: ['/s:/t:slave']",
            Mount { bind_propagation: "slave".into(), ..mount(Type::Bind, "/s", "/t") },
        ),
        ("volumes: ['~/s:/t']", mount(Type::Bind, "/s", "/t")),
        ("tmpfs: /run", mount(Type::Tmpfs, "", "/run")),
        (
            "tmpfs: ['/run:size=64m,mode=1777,ro']",
            Mount {
                tmpfs_size_bytes: 64 << 20,
                tmpfs_mode: 0o1777,
                read_only: true,
                ..mount(Type::Tmpfs, "", "/run")
            },
        ),
        (
            "volumes: [{type: tmpfs, target: /t, tmpfs: {size: 1024, mode: 01777}}]",
            Mount { tmpfs_size_bytes: 1024, tmpfs_mode: 0o1777, ..mount(Type::Tmpfs, "", "/t") },
        ),
    ] {
        assert_eq!(container_spec(lines).mounts, [expected], "{lines}");
    }
}

#[test]
fn converts_all_port_forms() {
    for (lines, expected) in [
        ("ports: [80]", vec![(0, 80, "tcp", 0)]),
        ("ports: ['8080:80']", vec![(8080, 80, "tcp", 0)]),
        ("ports: ['8080-8081:80-81/udp']", vec![(8080, 80, "udp", 0), (8081, 81, "udp", 0)]),
        ("ports: [{target: 80, published: '8080', mode: host}]", vec![(8080, 80, "tcp", 1)]),
        (
            "ports: [{target: 80, published: '8080-8081'}]",
            vec![(8080, 80, "tcp", 0), (8081, 80, "tcp", 0)],
        ),
        ("ports: [{target: 80, published: 0, protocol: sctp}]", vec![(0, 80, "sctp", 0)]),
    ] {
        let ports = service_spec(lines).endpoint.unwrap().ports;
        let actual: Vec<_> = ports
            .iter()
            .map(|p| {
                (
                    p.published,
                    p.target,
                    swarm_api::network::port::protocol_name(p.protocol()),
                    p.mode,
                )
            })
            .collect();
        assert_eq!(actual, expected, "{lines}");
    }
}

#[test]
fn converts_reference_names_targets_and_modes() {
    let describe = |lines: &str| {
        let container = container_spec(lines);
        let secrets = container.secrets.into_iter().map(|s| (s.secret_name, s.file.unwrap()));
        let configs = container.configs.into_iter().map(|c| (c.config_name, c.file.unwrap()));
        let (name, file) = secrets.chain(configs).next().unwrap();
        format!("{name} {} {}:{} {:o}", file.name, file.uid, file.gid, file.mode)
    };
    for (lines, expected) in [
        ("secrets: [key]", "key key 0:0 444"),
        ("configs: [conf]", "shop_conf conf 0:0 444"),
        ("configs: [{source: named, target: /etc/c}]", "real-conf /etc/c 0:0 444"),
        ("secrets: [{source: key, uid: '1', gid: 2, mode: 0400}]", "key key 1:2 400"),
        ("secrets: [{source: key, mode: 0o400}]", "key key 0:0 400"),
        ("secrets: [{source: key, mode: '440'}]", "key key 0:0 440"),
        ("secrets: [{source: key, mode: 288}]", "key key 0:0 440"),
    ] {
        assert_eq!(describe(lines), expected, "{lines}");
    }
    let error = load_text(&compose_file_with("secrets: [{source: key, mode: 440}]")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "<stdin>:4:35: services.web.secrets.mode: 440 is parsed as decimal (octal 0670): \
         use 0440 for octal"
    );
    let stack = load_text(&compose_file_with("secrets: [{source: key, mode: 320}]")).unwrap();
    assert!(stack.warnings[0].contains("(octal 0500)"), "{:?}", stack.warnings);
}

#[test]
fn decimal_mode_that_cannot_be_meant_as_octal_is_accepted() {
    let tmpfs = |mode| {
        let lines = format!("volumes: [{{type: tmpfs, target: /t, tmpfs: {{mode: {mode}}}}}]");
        load_text(&compose_file_with(&lines))
    };

    // In octal, these are 01777, 01770, 0660 and 0400.
    for mode in [1023, 1016, 432, 256] {
        assert!(tmpfs(mode).unwrap().warnings.is_empty(), "{mode}");
    }
    for mode in [1777, 777, 755, 670, 604, 470, 400] {
        assert!(tmpfs(mode).unwrap_err().to_string().contains("parsed as decimal"), "{mode}");
    }
}

#[test]
fn comment_in_a_command_does_not_drop_arguments() {
    let text = compose_file_with("command: 'redis-server # tuned --requirepass x'");
    let error = load_text(&text).unwrap_err().to_string();
    assert!(error.contains("is a comment in Docker Swarm, but not in Compose"), "{error}");
}

#[test]
fn converts_process_settings() {
    let spec = container_spec(
        "entrypoint: sh -c 'a b'\ncommand: [x, \"y z\"]\nextra_hosts: {h: 1.2.3.4, six: '::1'}\n\
         ulimits: {nofile: 5}\nstop_grace_period: 1m30s\nenvironment: {B: 2, A: , TAG: , C: true}\n\
         sysctls: [a.b=1]\ninit: on",
    );
    assert_eq!(spec.command, ["sh", "-c", "a b"]);
    assert_eq!(spec.args, ["x", "y z"]);
    assert_eq!(spec.hosts, ["1.2.3.4 h", "::1 six"]);
    assert_eq!((spec.ulimits[0].soft, spec.ulimits[0].hard), (5, 5));
    assert_eq!(spec.stop_grace_period.unwrap().seconds, 90);
    assert_eq!(spec.env, ["A", "B=2", "C=true", "TAG=v9"]);
    assert_eq!(spec.sysctls["a.b"], "1");
    assert_eq!(spec.init, Some(true));
    let hosts = container_spec("extra_hosts: ['a:1.2.3.4', 'b=::1', 'c:[::2]']").hosts;
    assert_eq!(hosts, ["1.2.3.4 a", "::1 b", "::2 c"]);
}

#[test]
fn empty_entrypoint_clears_image_entrypoint() {
    for text in ["entrypoint: \"\"", "entrypoint: []", "entrypoint: [\"\"]"] {
        let spec = container_spec(&format!("{text}\ncommand: [ls, -l]\n"));
        assert_eq!(
            (spec.command, spec.args),
            (vec![String::new()], vec!["ls".into(), "-l".into()])
        );
    }
}

#[test]
fn converts_all_healthcheck_forms() {
    for (lines, expected) in [
        ("healthcheck: {test: curl x}", vec!["CMD-SHELL", "curl x"]),
        ("healthcheck: {test: [CMD, curl, x]}", vec!["CMD", "curl", "x"]),
        ("healthcheck: {test: [NONE]}", vec!["NONE"]),
        ("healthcheck: {disable: true}", vec!["NONE"]),
        ("healthcheck: {interval: 1s}", vec![]),
    ] {
        assert_eq!(container_spec(lines).healthcheck.unwrap().test, expected, "{lines}");
    }
    assert!(
        service_errors("healthcheck: {test: a, disable: true}")
            .ends_with("can't be set at the same time")
    );
    assert!(
        service_errors("healthcheck: {test: [curl, x]}")
            .contains("expected a shell command string")
    );
}

/// `cap_add: [ALL, CAP_NET_ADMIN]` is from the Compose conformance suite.
#[test]
fn normalizes_capabilities() {
    for (lines, add, drop) in [
        ("cap_add: [ALL, CAP_NET_ADMIN]", vec!["ALL"], vec![]),
        ("cap_add: [net_admin, CHOWN]", vec!["CAP_CHOWN", "CAP_NET_ADMIN"], vec![]),
        ("cap_add: [CHOWN]\ncap_drop: [chown, KILL]", vec!["CAP_CHOWN"], vec!["CAP_KILL"]),
        ("cap_drop: [KILL, ALL]", vec![], vec!["ALL"]),
    ] {
        let spec = container_spec(lines);
        assert_eq!((spec.cap_add, spec.cap_drop), (as_strings(add), as_strings(drop)), "{lines}");
    }
}

#[test]
fn parses_security_options_and_loads_seccomp_profile() {
    let dir = tempfile::tempdir().unwrap();
    let profile = dir.path().join("p.json");
    std::fs::write(&profile, r#"{"defaultAction": "SCMP_ACT_ALLOW"}"#).unwrap();
    let profile_path = profile.display();
    let spec =
        container_spec(&format!("security_opt: [no-new-privileges:true, seccomp:{profile_path}]"));
    let privileges = spec.privileges.unwrap();
    assert!(privileges.no_new_privileges);
    assert!(privileges.seccomp.unwrap().profile.contains("SCMP_ACT_ALLOW"));
    assert_eq!(container_spec("security_opt: [seccomp:builtin]").privileges, None);
    assert!(
        service_errors("security_opt: [systempaths=x]").ends_with("systempaths is not supported")
    );
}

#[test]
fn warns_once_per_service_about_reduced_isolation() {
    let warnings = |lines: &str| load_text(&compose_file_with(lines)).unwrap().warnings;
    let text = "security_opt: ['seccomp=unconfined', 'apparmor:unconfined']\nuserns_mode: host";
    let expected = "services.web: service runs with reduced isolation: seccomp=unconfined, \
         apparmor=unconfined, userns_mode: host";
    let actual = warnings(text);
    assert!(actual.len() == 1 && actual[0].ends_with(expected), "{actual:?}");
    assert_eq!(warnings("security_opt: [no-new-privileges]\nuserns_mode: private"), [""; 0]);
}

#[test]
fn warns_once_for_each_cause_and_not_about_optional_variables() {
    let text = "services:
  web: {image: i, environment: [OPTIONAL], volumes: ['/a:/a:z', '/b:/b:Z']}
  db: {image: i, environment: {OPTIONAL: null}, volumes: ['/c:/c:z']}
";
    let warnings = load_text(text).unwrap().warnings;
    let expected = "SELinux labeling is not supported (3 times in 2 services: db, web)";
    assert!(warnings.len() == 1 && warnings[0].ends_with(expected), "{warnings:?}");
}

#[test]
fn large_file_with_optional_variables_has_one_warning_for_each_cause() {
    let names = Vec::from_iter((0..120).map(|number| format!("OPTION_{number}"))).join(", ");
    let mut lines = vec!["services:".to_owned()];
    for service in ["web", "prosody", "jicofo", "jvb"] {
        let volumes = format!("['/srv/{service}:/config:Z', '/srv/{service}-logs:/logs:Z']");
        lines
            .push(format!("  {service}: {{image: i, environment: [{names}], volumes: {volumes}}}"));
    }

    let warnings = load_text(&lines.join("\n")).unwrap().warnings;
    let expected = "(8 times in 4 services: jicofo, jvb, prosody, web)";
    assert!(warnings.len() == 1 && warnings[0].ends_with(expected), "{warnings:?}");
}

fn as_strings(values: Vec<&str>) -> Vec<String> {
    values.into_iter().map(str::to_owned).collect()
}

#[test]
fn restart_sets_the_restart_policy() {
    for (lines, expected) in [
        ("", None),
        ("restart: 'no'", Some((RestartCondition::None, 0))),
        ("restart: no", Some((RestartCondition::None, 0))),
        ("restart: always", Some((RestartCondition::Any, 0))),
        ("restart: unless-stopped", Some((RestartCondition::Any, 0))),
        ("restart: on-failure", Some((RestartCondition::OnFailure, 0))),
        ("restart: on-failure:3", Some((RestartCondition::OnFailure, 3))),
        (
            "restart: always\ndeploy: {restart_policy: {condition: none}}",
            Some((RestartCondition::None, 0)),
        ),
        ("deploy: {restart_policy: {max_attempts: 2}}", Some((RestartCondition::Any, 2))),
    ] {
        let policy = service_spec(lines).task.unwrap().restart;
        assert_eq!(policy.map(|p| (p.condition(), p.max_attempts)), expected, "{lines}");
    }
}

#[test]
fn converts_modes_and_replicas() {
    let replicas = |lines: &str| match service_spec(lines).mode {
        Some(Mode::Replicated(mode)) => Some(mode.replicas),
        _ => None,
    };
    assert_eq!(replicas(""), Some(1));
    assert_eq!(replicas("deploy: {replicas: '3'}"), Some(3));
    assert_eq!(replicas("scale: 0"), Some(0));
    assert_eq!(replicas("deploy: {mode: global}"), None);
    assert!(
        service_errors("deploy: {mode: global, replicas: 2}")
            .contains("only be used with replicated")
    );
    assert!(service_errors("scale: 2\ndeploy: {replicas: 3}").ends_with("remove one of them"));
}

#[test]
fn replicas_set_job_concurrency_and_completions() {
    let job =
        |max_concurrent| ReplicatedJobMode { max_concurrent, total_completions: max_concurrent };
    let mode = |lines: &str| service_spec(lines).mode;
    assert_eq!(mode("deploy: {mode: replicated-job}"), Some(Mode::ReplicatedJob(job(1))));
    let three = "deploy: {mode: replicated-job, replicas: 3}";
    assert_eq!(mode(three), Some(Mode::ReplicatedJob(job(3))));
    assert!(matches!(mode("deploy: {mode: global-job}"), Some(Mode::GlobalJob(_))));
}

#[test]
fn sorts_services_after_their_dependencies() {
    let text = "services:
  app: {image: i, depends_on: {migrate: {condition: service_completed_successfully}, cache: }}
  cache: {image: i, depends_on: [db]}
  db: {image: i}
  migrate: {image: i, depends_on: {db: {condition: service_healthy}}}
";
    let stack = load_text(text).unwrap();
    let keys: Vec<&str> = stack.services.iter().map(|s| s.key.as_str()).collect();
    assert_eq!(keys, ["db", "cache", "migrate", "app"]);
    let dependencies: Vec<(String, DependencyCondition)> = stack.services[3]
        .spec
        .depends_on
        .iter()
        .map(|d| (d.service.clone(), d.condition()))
        .collect();
    let expected = [
        ("shop_migrate".to_owned(), DependencyCondition::ServiceCompleted),
        ("shop_cache".to_owned(), DependencyCondition::ServiceStarted),
    ];
    assert_eq!(dependencies, expected);
    // A service that is required to complete defaults to job mode.
    assert!(matches!(stack.services[2].spec.mode, Some(Mode::ReplicatedJob(_))));
}

#[test]
fn breaks_cycles_at_dependencies_without_condition() {
    let text = "
services:
  a: {image: i, depends_on: [b, a]}
  b: {image: i, depends_on: {a: {condition: service_healthy}}}
  c: {image: i, depends_on: [b]}
";
    let stack = load_text(text).unwrap();
    let summary = stack.services.iter().map(|service| {
        let dependencies = service.spec.depends_on.iter();
        dependencies.map(|d| (d.service.as_str(), d.ordering_only)).collect::<Vec<_>>()
    });
    let expected = [vec![], vec![("shop_a", false)], vec![("shop_b", true)]];
    assert_eq!(summary.collect::<Vec<_>>(), expected);
    let warning = "services.a.depends_on.b: ignored: circular dependency in depends_on: a, b";
    assert!(stack.warnings.iter().any(|w| w.ends_with(warning)), "{:?}", stack.warnings);
}

#[test]
fn rejects_unsatisfiable_dependencies() {
    let cycle = service_errors("depends_on: {web: {condition: service_started}}");
    assert!(cycle.contains("circular dependency in depends_on: web"), "{cycle}");
    assert!(service_errors("depends_on: {web: {condition: ready}}").contains("must be one of"));
}

#[test]
fn update_parallelism_defaults_to_one() {
    let update = service_spec("deploy: {update_config: {delay: 1s}}").update.unwrap();
    assert_eq!(update.parallelism, 1);
    let update = service_spec("deploy: {update_config: {parallelism: 0}}").update.unwrap();
    assert_eq!(update.parallelism, 0);
    assert!(service_spec("").update.is_none());
    let spec = service_spec("deploy: {rollback_config: {failure_action: rollback}}");
    assert_eq!(spec.rollback.unwrap().failure_action(), swarm_api::FailureAction::FailureRollback);
}

#[test]
fn demo_stack_loads_successfully() {
    let demo = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../deploy/demo/compose.yaml");
    let stack = load(&[Source::File(demo)], &BTreeMap::new(), "demo").unwrap();
    assert!(!stack.services.is_empty());
}

fn load_deploy_section(deploy: &str) -> Result<ServiceSpec, String> {
    let stack = load_text(&compose_file_with(&format!("deploy: {{{deploy}}}")));
    stack.map(|mut stack| stack.services.remove(0).spec).map_err(|error| error.to_string())
}

#[test]
fn converts_deploy_extension_keys() {
    let nightly = load_deploy_section("x-schedule: 30 2 * * *").unwrap();
    assert!(matches!(nightly.mode, Some(Mode::ReplicatedJob(_))), "{:?}", nightly.mode);
    let cron = "30 2 * * *".to_owned();
    assert_eq!(nightly.schedule, Some(Schedule { cron: cron.clone(), ..Schedule::default() }));
    let long = "x-schedule: {cron: 30 2 * * *, timezone: UTC, concurrency: replace, history: 3, \
                timeout: 1m}";
    let schedule = load_deploy_section(long).unwrap().schedule.unwrap();
    let concurrency = Concurrency::Replace.into();
    let timeout = Some(swarm_api::time::to_proto(std::time::Duration::from_secs(60)));
    let expected =
        Schedule { cron, timezone: "UTC".into(), concurrency, history_limit: 3, timeout };
    assert_eq!(schedule, expected);
    let scaled =
        load_deploy_section("x-autoscale: {min: 2, max: 10, cpu: 70%, cooldown: 30s}").unwrap();
    let rule = scaled.autoscale.unwrap();
    assert_eq!((rule.min, rule.max, rule.cpu_percent), (2, 10, 70));
    assert_eq!(rule.cooldown.unwrap().seconds, 30);
    assert_eq!(scaled.mode, Some(Mode::Replicated(ReplicatedMode { replicas: 2 })));
    let singleton = load_deploy_section("x-singleton: true, x-priority: 5").unwrap();
    assert!(singleton.task.unwrap().singleton);
    assert_eq!(singleton.priority, 5);
}

#[test]
fn validates_deploy_extension_keys() {
    for (deploy, expected) in [
        ("mode: global, x-schedule: 1 * * * *", "x-schedule can only be used with replicated-job"),
        ("x-schedule: {timezone: UTC}", "x-schedule: cron is required"),
        ("x-schedule: {cron: 1 * * * *, concurrency: both}", "must be one of forbid, allow"),
        ("x-schedule: {cron: 1 * * * *, zone: UTC}", "unknown key"),
        ("mode: global, x-singleton: true", "x-singleton can only be used with replicated or"),
        ("x-autoscale: {max: 3}", "autoscale requires a cpu or rps target"),
        ("x-autoscale: {rps: 3}", "x-autoscale: max is required"),
        ("x-autoscale: {max: 3, rps: 5, idle: 1m}", "autoscale idle requires min 0"),
        ("x-autoscale: {max: 3, cpu: 70}", "must be from 1% to 1000%, such as 70%, not \"70\""),
        ("mode: global, x-autoscale: {max: 3, cpu: 70%}", "can only be used with replicated mode"),
        ("update_config: {x-canary: null}", "x-canary: must be true, false or a map"),
        ("x-canary: true", "must be a key of deploy.update_config"),
        ("rollback_config: {x-canary: true}", "must be a key of deploy.update_config"),
        ("x-priority: high", "must be an integer from -2147483648 to 2147483647, not \"high\""),
    ] {
        let error = load_deploy_section(deploy).unwrap_err();
        assert!(error.contains(expected), "{deploy}: {error}");
    }
}

#[test]
fn long_dependency_chain_loads_quickly() {
    let mut text = "services:\n  s10000: {image: i}\n".to_owned();
    for n in 0..10_000 {
        text.push_str(&format!("  s{n}: {{image: i, depends_on: [s{}]}}\n", n + 1));
    }
    let stack = load_text(&text).unwrap();
    assert_eq!((stack.services[0].key.as_str(), stack.services.len()), ("s10000", 10_001));
    let cpu_time = nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap();
    assert!(cpu_time.tv_sec() < 20, "used {cpu_time} of CPU time");
}

#[test]
fn accepts_target_port_zero() {
    let spec = service_spec("ports: [{target: 0, published: 80}]");
    assert_eq!((spec.ports()[0].published, spec.ports()[0].target), (80, 0));
}
