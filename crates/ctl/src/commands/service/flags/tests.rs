//! Tests for converting command lines to service specs.

use clap::Parser;
use serde_json::{Value, json};
use swarm_api::ServiceSpec;
use swarm_docker_types::wire::Mirror;

use crate::commands::service::create::CreateFlags;
use crate::commands::service::update::UpdateFlags;

#[derive(Parser)]
struct CreateCli {
    #[command(flatten)]
    flags: CreateFlags,
}

#[derive(Parser)]
struct UpdateCli {
    #[command(flatten)]
    flags: UpdateFlags,
}

fn try_create(line: &str) -> Result<ServiceSpec, String> {
    let args = ["create".to_owned()].into_iter().chain(shlex::split(line).unwrap());
    let parsed = CreateCli::try_parse_from(args).map_err(|e| e.to_string())?;
    parsed.flags.to_spec().map_err(|e| format!("{e:#}"))
}

/// Returns the spec for a `service create` command line as JSON.
fn create(line: &str) -> Value {
    json!(swarm_docker_types::spec::ServiceSpec::from_api(&try_create(line).unwrap()))
}

/// Returns the spec for `create_args` as JSON, after applying the update in `line`.
fn update(create_args: &str, line: &str) -> Value {
    json!(swarm_docker_types::spec::ServiceSpec::from_api(&try_update(create_args, line).unwrap()))
}

fn try_update(create_args: &str, line: &str) -> Result<ServiceSpec, String> {
    let args = ["update".to_owned()].into_iter().chain(shlex::split(line).unwrap());
    let flags = UpdateCli::try_parse_from(args).map_err(|e| e.to_string())?.flags;
    let mut spec = try_create(create_args)?;
    flags.apply(&mut spec).map_err(|e| format!("{e:#}"))?;
    Ok(spec)
}

/// Asserts that each JSON pointer has the expected value. `/C/` is short for
/// `/TaskTemplate/ContainerSpec/`, and `/T/` for `/TaskTemplate/`.
fn assert_fields(spec: &Value, expected: &[(&str, Value)]) {
    for (pointer, value) in expected {
        let expanded =
            pointer.replace("/C/", "/TaskTemplate/ContainerSpec/").replace("/T/", "/TaskTemplate/");
        let actual = spec.pointer(&expanded).cloned().unwrap_or(Value::Null);
        assert_eq!(&actual, value, "{pointer} in {spec:#}");
    }
}

#[test]
fn process_flags_set_container_spec() {
    let spec = create(
        "--name web -e A=1 --env B=x=y -w /srv -u 1000:1000 --hostname h \
         --entrypoint 'sh -c \"a b\"' --init --read-only --stop-signal SIGINT \
         --stop-grace-period 1m30s --cap-add net_admin --cap-drop CAP_CHOWN --oom-score-adj -500 \
         --group 7 --container-label k=v -l s=t nginx:1 -g --name x",
    );
    assert_fields(
        &spec,
        &[
            ("/Name", json!("web")),
            ("/Labels", json!({"s": "t"})),
            ("/C/Image", json!("nginx:1")),
            ("/C/Args", json!(["-g", "--name", "x"])),
            ("/C/Command", json!(["sh", "-c", "a b"])),
            ("/C/Env", json!(["A=1", "B=x=y"])),
            ("/C/Dir", json!("/srv")),
            ("/C/User", json!("1000:1000")),
            ("/C/Hostname", json!("h")),
            ("/C/Init", json!(true)),
            ("/C/ReadOnly", json!(true)),
            ("/C/StopSignal", json!("SIGINT")),
            ("/C/StopGracePeriod", json!(90_000_000_000u64)),
            ("/C/CapabilityAdd", json!(["CAP_NET_ADMIN"])),
            ("/C/CapabilityDrop", json!(["CAP_CHOWN"])),
            ("/C/OomScoreAdj", json!(-500)),
            ("/C/Groups", json!(["7"])),
            ("/C/Labels", json!({"k": "v"})),
        ],
    );
}

#[test]
fn mount_dns_and_health_flags_set_container_spec() {
    let spec = create(
        "--mount type=bind,source=/a,target=/b,readonly --mount source=data,target=/data \
         --secret pw --secret source=s,target=t,uid=1,gid=2,mode=0440 --config conf \
         --dns 1.1.1.1 --dns-option ndots:1 --dns-search x.y --host db:10.0.0.1 --host v6:::1 \
         --sysctl net.core.somaxconn=1 --ulimit nofile=10:20 --health-cmd 'true' \
         --health-interval 5s --health-retries 2 nginx",
    );
    assert_fields(
        &spec,
        &[
            (
                "/C/Mounts/0",
                json!({"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": true}),
            ),
            ("/C/Mounts/1/Type", json!("volume")),
            ("/C/Secrets/0/SecretName", json!("pw")),
            ("/C/Secrets/0/SecretID", json!("")),
            ("/C/Secrets/0/File", json!({"Name": "pw", "UID": "0", "GID": "0", "Mode": 0o444})),
            ("/C/Secrets/1/File", json!({"Name": "t", "UID": "1", "GID": "2", "Mode": 0o440})),
            ("/C/Configs/0/File/Name", json!("/conf")),
            (
                "/C/DNSConfig",
                json!({"Nameservers": ["1.1.1.1"], "Options": ["ndots:1"], "Search": ["x.y"]}),
            ),
            ("/C/Hosts", json!(["10.0.0.1 db", "::1 v6"])),
            ("/C/Sysctls", json!({"net.core.somaxconn": "1"})),
            ("/C/Ulimits/0", json!({"Name": "nofile", "Soft": 10, "Hard": 20})),
            ("/C/Healthcheck/Test", json!(["CMD-SHELL", "true"])),
            ("/C/Healthcheck/Interval", json!(5_000_000_000u64)),
            ("/C/Healthcheck/Retries", json!(2)),
        ],
    );
}

#[test]
fn task_and_service_flags_set_spec() {
    let spec = create(
        "--replicas 3 --replicas-max-per-node 2 --limit-cpu 0.5 --limit-memory 64m --limit-pids 9 \
         --reserve-cpu 1 --reserve-memory 32m --generic-resource gpu=2 \
         --restart-condition on-failure --restart-delay 1s --restart-max-attempts 4 \
         --restart-window 2m --update-parallelism 0 --update-delay 3s --update-order start-first \
         --update-failure-action rollback --update-max-failure-ratio 0.5 --update-monitor 9s \
         --rollback-order start-first --constraint node.role==worker \
         --placement-pref spread=node.labels.z --network net \
         --network name=back,alias=a,alias=b -p 8080:80 \
         -p published=53,target=53,protocol=udp,mode=host \
         --endpoint-mode vip --log-driver json-file --log-opt max-size=1m nginx",
    );
    let second = 1_000_000_000u64;
    assert_fields(
        &spec,
        &[
            ("/Mode", json!({"Replicated": {"Replicas": 3}})),
            ("/T/Placement/MaxReplicas", json!(2)),
            ("/T/Placement/Constraints", json!(["node.role==worker"])),
            ("/T/Placement/Preferences/0/Spread/SpreadDescriptor", json!("node.labels.z")),
            (
                "/T/Resources/Limits",
                json!({"NanoCPUs": 500_000_000, "MemoryBytes": 64 << 20, "Pids": 9}),
            ),
            ("/T/Resources/Reservations/MemoryBytes", json!(32 << 20)),
            (
                "/T/Resources/Reservations/GenericResources/0/DiscreteResourceSpec",
                json!({"Kind": "gpu", "Value": 2}),
            ),
            ("/T/RestartPolicy/Condition", json!("on-failure")),
            ("/T/RestartPolicy/Delay", json!(second)),
            ("/T/RestartPolicy/MaxAttempts", json!(4)),
            ("/T/RestartPolicy/Window", json!(120 * second)),
            ("/T/Networks/1", json!({"Target": "back", "Aliases": ["a", "b"]})),
            ("/T/LogDriver", json!({"Name": "json-file", "Options": {"max-size": "1m"}})),
            ("/UpdateConfig/Parallelism", json!(0)),
            ("/UpdateConfig/FailureAction", json!("rollback")),
            ("/UpdateConfig/MaxFailureRatio", json!(0.5)),
            ("/UpdateConfig/Monitor", json!(9 * second)),
            // Rollback parallelism defaults to 1, not to unlimited.
            ("/RollbackConfig/Parallelism", json!(1)),
            ("/EndpointSpec/Ports/0/PublishedPort", json!(8080)),
            ("/EndpointSpec/Ports/1/PublishMode", json!("host")),
        ],
    );
}

#[test]
fn unspecified_options_remain_unset() {
    let spec = try_create("--name web nginx").unwrap();
    assert_eq!((spec.update, spec.rollback, spec.endpoint), (None, None, None));
    let task = spec.task.unwrap();
    assert_eq!((task.restart, task.resources, task.placement), (None, None, None));
    let global = create("--mode global nginx");
    assert_eq!(global["Mode"], json!({"Global": {}}));
    assert!(global["Name"].as_str().unwrap().contains('_'));
}

#[test]
fn rejects_invalid_values() {
    let cases = [
        ("--isolation x nginx", "--isolation is not supported"),
        ("--max-concurrent 2 nginx", "max-concurrent can only be used with replicated-job mode"),
        (
            "--mode global --replicas 2 nginx",
            "replicas can only be used with replicated or replicated-job mode",
        ),
        (
            "--mode global-job --timezone UTC nginx",
            "--history and --run-timeout require --schedule",
        ),
        ("--name a.b nginx", "valid as a DNS name component"),
        ("Nginx", "must be lowercase"),
        ("--frob nginx", "unknown flag: --frob"),
        ("--constraint a=b nginx", "expected one operator from ==, !="),
        ("--placement-pref pack=a nginx", "only spread is supported"),
        ("-p here:80:80 nginx", "invalid host address \"here\""),
        ("--lb-policy least-conn nginx", "does not track connection counts per backend"),
        ("--network ip=1.2.3,name=x nginx", "expected an IPv4 address"),
        ("--secret source=s,target=x --secret source=t,target=x nginx", "duplicate secret target"),
        ("--mount target=/a,source=x --mount target=/a,source=y nginx", "duplicate mount target"),
        ("--no-healthcheck --health-cmd x nginx", "--no-healthcheck conflicts"),
        ("--health-interval 1us nginx", "--health-interval cannot be less than 1ms"),
        ("--ulimit nofile=20:10 nginx", "soft limit must be less"),
        ("--host nohost nginx", "expected NAME:IP"),
        ("--env =x nginx", "invalid environment variable"),
        ("--log-opt a=b nginx", "--log-opt requires --log-driver"),
        ("--entrypoint \"it's\" nginx", "unbalanced quotes"),
        ("--limit-memory lots nginx", "invalid size"),
        ("--update-max-failure-ratio 2 nginx", "expected a number from 0 to 1"),
        ("--stop-grace-period 5 nginx", "invalid duration"),
        ("", "required"),
    ];
    for (line, expected) in cases {
        let error = try_create(line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn update_adds_and_removes_list_entries() {
    let create_args = "--name web -e A=1 -e B=2 -l x=1 --mount source=a,target=/a --secret pw \
     -p 80:80 \
                 --constraint node.role==worker --host db:1.1.1.1 --dns 1.1.1.1 --ulimit nofile=1 \
                 --sysctl a=1 --group g nginx";
    let spec = update(
        create_args,
        "--env-add B=3 --env-add C=4 --env-rm A --label-add y=2 --label-rm x --mount-rm /a \
         --mount-add source=b,target=/b --secret-rm pw --secret-add other --publish-rm 80 \
         --publish-add 81:81 --constraint-rm node.role==worker --constraint-add node.role==manager \
         --host-rm db --host-add db:2.2.2.2 --dns-rm 1.1.1.1 --ulimit-add nofile=2 --sysctl-rm a \
         --group-rm g --container-label-add k=v web",
    );
    assert_fields(
        &spec,
        &[
            ("/C/Env", json!(["B=3", "C=4"])),
            ("/Labels", json!({"y": "2"})),
            ("/C/Mounts/0/Target", json!("/b")),
            ("/C/Mounts/1", Value::Null),
            ("/C/Secrets/0/SecretName", json!("other")),
            ("/C/Secrets/1", Value::Null),
            ("/EndpointSpec/Ports/0/TargetPort", json!(81)),
            ("/EndpointSpec/Ports/1", Value::Null),
            ("/T/Placement/Constraints", json!(["node.role==manager"])),
            ("/C/Hosts", json!(["2.2.2.2 db"])),
            ("/C/DNSConfig", Value::Null),
            ("/C/Ulimits/0/Soft", json!(2)),
            ("/C/Sysctls", Value::Null),
            ("/C/Groups", Value::Null),
            ("/C/Labels", json!({"k": "v"})),
        ],
    );
}

#[test]
fn update_changes_only_specified_fields() {
    let create_args =
        "--name web --replicas 2 --limit-memory 64m --update-parallelism 2 nginx:1 -x";
    let spec = update(create_args, "--image nginx:2 --limit-cpu 1 --update-delay 1s --force web");
    assert_fields(
        &spec,
        &[
            ("/C/Image", json!("nginx:2")),
            ("/C/Args", json!(["-x"])),
            ("/T/ForceUpdate", json!(1)),
            ("/T/Resources/Limits", json!({"NanoCPUs": 1_000_000_000, "MemoryBytes": 64 << 20})),
            ("/UpdateConfig/Parallelism", json!(2)),
            ("/UpdateConfig/Delay", json!(1_000_000_000)),
            ("/Mode", json!({"Replicated": {"Replicas": 2}})),
        ],
    );
    assert_fields(
        &update(create_args, "--args 'a \"b c\"' --replicas 5 web"),
        &[("/C/Args", json!(["a", "b c"])), ("/Mode/Replicated/Replicas", json!(5))],
    );
}

#[test]
fn opposite_capability_flags_cancel_out() {
    let create_args = "--cap-add NET_ADMIN --cap-drop CHOWN nginx";
    let spec = update(create_args, "--cap-drop NET_ADMIN --cap-add CHOWN web");
    assert_fields(&spec, &[("/C/CapabilityAdd", Value::Null), ("/C/CapabilityDrop", Value::Null)]);
    let spec = update(create_args, "--cap-add RESET --cap-add SYS_TIME --cap-drop RESET web");
    assert_fields(
        &spec,
        &[("/C/CapabilityAdd", json!(["CAP_SYS_TIME"])), ("/C/CapabilityDrop", Value::Null)],
    );
}

#[test]
fn health_check_can_be_disabled_and_reenabled() {
    let off = update("--health-cmd x nginx", "--no-healthcheck web");
    assert_fields(&off, &[("/C/Healthcheck", json!({"Test": ["NONE"]}))]);
    let on = update("--no-healthcheck nginx", "--health-interval 1s web");
    assert_fields(&on, &[("/C/Healthcheck", json!({"Interval": 1_000_000_000}))]);
}

#[test]
fn rollback_excludes_spec_flags() {
    let flags = |line: &str| UpdateCli::try_parse_from(line.split(' ')).unwrap().flags;
    assert!(flags("update --rollback -d -q web").is_only_rollback());
    assert!(!flags("update --rollback --replicas 2 web").is_only_rollback());
    assert!(!flags("update --rollback --env-add A=1 web").is_only_rollback());
}

#[test]
fn cgroup_and_runtime_flags_are_set_and_cleared() {
    let flags = "--name w --limit-memory 64m --memory-swap 0 --cpu-period 20000 --cpu-quota 10000 \
                 --device-read-bps /dev/sda:1k --gpus 2 --pid service:db --annotation a=b i";
    assert_fields(
        &create(flags),
        &[
            ("/T/Resources/Limits/NanoCPUs", json!(500_000_000)),
            ("/C/Cgroup/SwapBytes", json!(0)),
            ("/C/Cgroup/BlkioDevices", json!([{"Path": "/dev/sda", "ReadBps": 1024}])),
            ("/C/HostAccess", json!({"GPUs": [{"Count": 2}], "PIDService": "db"})),
        ],
    );
    let clear = "--memory-swap default --cpu-period 0 --device-read-bps /dev/sda:0 --gpus none \
                 --pid private --annotation none w";
    let cleared = ["/C/Cgroup", "/C/HostAccess", "/C/Annotations"].map(|key| (key, Value::Null));
    assert_fields(&update(flags, clear), &cleared);
}

#[test]
fn network_policy_options_replace_one_direction() {
    let created = "--allow-ingress service=web,port=80 --allow-ingress proxy --allow-egress none \
                   -p published=80,target=80,allow=10.0.0.0/8 nginx";
    let closed = json!({"Rules": []});
    let policy = json!({"Ingress": {"Rules": ["service=web,port=80", "proxy"]}, "Egress": closed});
    assert_fields(&create(created), &[("/NetworkPolicy", policy)]);

    let line = "--allow-ingress any --publish-add published=80,target=80,allow=::1 web";
    assert_fields(
        &update(created, line),
        &[
            ("/NetworkPolicy", json!({"Egress": closed})),
            ("/EndpointSpec/Ports/0/Allow", json!(["::1/128"])),
            ("/EndpointSpec/Ports/1", Value::Null),
        ],
    );

    let error = try_create("--allow-egress none --allow-egress any nginx").unwrap_err();
    assert!(error.contains("cannot be combined"), "{error}");
}
