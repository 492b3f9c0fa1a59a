//! Tests that invalid input is reported with its file, line, column and a hint.

use super::*;

/// Asserts that `lines` produces exactly the error `expected`.
fn assert_error(lines: &str, expected: &str) {
    assert_eq!(service_errors(lines), expected, "{lines}");
}

#[test]
fn rejects_wrong_value_types_with_position() {
    for (lines, expected) in [
        ("init: maybe", "4:11: services.web.init: must be true or false, not \"maybe\""),
        ("command: {a: b}", "4:14: services.web.command: must be a list, not a map"),
        (
            "environment: [{A: 1}]",
            "4:19: services.web.environment: must be a string such as KEY=value, not a map",
        ),
        ("user: [a]", "4:11: services.web.user: must be a string, not a list"),
        ("environment: x", "4:18: services.web.environment: must be a map, not a scalar"),
        (
            "deploy: {replicas: two}",
            "4:24: services.web.deploy.replicas: must be an integer from 0 to 1000000, not \
             \"two\"",
        ),
        (
            "deploy: {replicas: -1}",
            "4:24: services.web.deploy.replicas: must be an integer from 0 to 1000000, not \
             \"-1\"",
        ),
        (
            "healthcheck: {interval: 5}",
            "4:29: services.web.healthcheck.interval: invalid duration \"5\": expected a number \
             with a unit (ns, us, ms, s, m, h), such as 1m30s",
        ),
        (
            "deploy: {mode: replicated-job, update_config: {delay: 1s}}",
            "4:51: services.web.deploy.update_config: update and rollback configuration is not \
             supported for jobs",
        ),
        (
            "deploy: {mode: all}",
            "4:20: services.web.deploy.mode: must be one of replicated, global, \
             replicated-job, global-job, not \"all\"",
        ),
        (
            "deploy: {endpoint_mode: x}",
            "4:29: services.web.deploy.endpoint_mode: must be one of vip, dnsrr, not \"x\"",
        ),
        (
            "deploy: {resources: {limits: {cpus: many}}}",
            "4:41: services.web.deploy.resources.limits.cpus: invalid number of cpus \"many\": \
             expected a number such as 0.5, with at most 9 decimals",
        ),
        (
            "deploy: {placement: {constraints: [node.role]}}",
            "4:40: services.web.deploy.placement.constraints: invalid constraint \"node.role\": \
             constraint expected one operator from ==, !=",
        ),
    ] {
        assert_error(lines, &format!("<stdin>:{expected}"));
    }
}

#[test]
fn rejects_invalid_values_with_position() {
    for (lines, expected) in [
        (
            "restart: sometimes",
            "4:14: services.web.restart: must be one of no, always, unless-stopped, \
             on-failure[:attempts], not \"sometimes\"",
        ),
        (
            "platform: linux",
            "4:15: services.web.platform: invalid platform \"linux\": expected os/arch, such as \
             linux/amd64",
        ),
        (
            "entrypoint: []",
            "4:17: services.web.entrypoint: command is required: an empty entrypoint also \
             clears the image's command",
        ),
        ("command: \"a 'b\"", "4:14: services.web.command: \"a 'b\": unterminated quote"),
        (
            "hostname: \"{{.Nope}}\"",
            "4:15: services.web.hostname: unknown placeholder {{.Nope}}: expected .Service.ID, \
             .Service.Name, .Service.Labels, .Node.ID, .Node.Hostname, .Node.Platform.OS, \
             .Node.Platform.Architecture, .Task.ID, .Task.Name, .Task.Slot or .Task.SlotSuffix; to keep it as \
             literal text, write {{\"{{.Nope}}\"}}",
        ),
        ("dns: here", "4:10: services.web.dns: invalid address \"here\""),
        (
            "extra_hosts: [\"h:gateway\"]",
            "4:19: services.web.extra_hosts: invalid host \"h:gateway\": expected name=address or \
             name=host-gateway",
        ),
        (
            "working_dir: here",
            "4:18: services.web.working_dir: must be an absolute path, not \"here\"",
        ),
        (
            "ulimits: {nofile: lots}",
            "4:23: services.web.ulimits.nofile: must be an integer, or -1 for no limit, not \
             \"lots\"",
        ),
        (
            "ulimits: {nofile: {soft: 1}}",
            "4:23: services.web.ulimits.nofile: soft and hard are required",
        ),
    ] {
        assert_error(lines, &format!("<stdin>:{expected}"));
    }
}

#[test]
fn reports_invalid_ports() {
    for (lines, expected) in [
        (
            "ports: [\"localhost:80:80\"]",
            "4:13: services.web.ports: invalid host address \"localhost\": expected an IP \
             address, such as 127.0.0.1, or an IPv4 subnet",
        ),
        (
            "ports: [{target: 80, host_ip: here}]",
            "4:13: services.web.ports: invalid host address \"here\": expected an IP \
             address, such as 127.0.0.1, or an IPv4 subnet",
        ),
        ("ports: [{published: 80}]", "4:13: services.web.ports: target is required"),
        (
            "ports: [\"80/xyz\"]",
            "4:13: services.web.ports: invalid protocol \"xyz\": must be tcp, udp or sctp",
        ),
        (
            "ports: [\"80-82:90-91\"]",
            "4:13: services.web.ports: invalid port ranges \"80-82:90-91\": the ranges must have \
             the same length, or the target must be a single port",
        ),
        (
            "ports: [80]\ndeploy: {endpoint_mode: dnsrr}",
            "5:13: services.web.deploy: a port published with ingress mode can't be used with \
             dnsrr mode: publish it with mode: host",
        ),
    ] {
        assert_error(lines, &format!("<stdin>:{expected}"));
    }
}

#[test]
fn reports_invalid_mounts() {
    for (lines, expected) in [
        (
            "volumes: [\"nope:/n\"]",
            "undefined volume \"nope\": declare it in the top-level volumes section",
        ),
        (
            "volumes: [\"data:/d:r0\"]",
            "\"data:/d:r0\": unknown option \"r0\": expected ro, rw, nocopy or [r]slave",
        ),
        ("volumes: [\":/d\"]", "invalid spec: :/d: empty section between colons"),
        ("volumes: [\"data:d\"]", "the target \"d\" must be an absolute path"),
        (
            "volumes: [\"v:/data\"]",
            "the target \"v:/data\" must be an absolute path; a single-letter name is \
             interpreted as a Windows drive: use the long syntax",
        ),
        (
            "volumes: [{type: volume, source: data, target: /d, bind: {propagation: slave}}]",
            "cannot mix 'bind-*' options with mount type 'volume'",
        ),
        (
            "volumes: [{type: volume, source: data, target: /d, volume: {subpath: ../x}}]",
            "subpath must be a relative path within the volume",
        ),
        (
            "volumes: [{type: image, source: i, target: /d, image: {subpath: /x}}]",
            "subpath must be a relative path within the volume",
        ),
        ("volumes: [{type: image, target: /d}]", "source is required for an image mount"),
        ("volumes: [{source: data, target: /d}]", "type is required: volume, bind, tmpfs or image"),
        ("volumes: [{type: bind, target: /d}]", "source is required for a bind mount"),
        (
            "volumes: [{type: tmpfs, source: x, target: /d}]",
            "source is not supported for tmpfs mounts",
        ),
        (
            "tmpfs: \"/run:suid\"",
            "\"/run:suid\": \"suid\" is not supported: expected size, mode, uid, gid, exec or ro",
        ),
        ("tmpfs: [/run, \"/run:size=1m\"]", "duplicate mount target /run"),
        ("tmpfs: /d\nvolumes: [\"data:/d\"]", "duplicate mount target /d"),
    ] {
        let message = service_errors(lines);
        assert!(message.ends_with(expected) && message.lines().count() == 1, "{lines}\n{message}");
    }
}

#[test]
fn reports_invalid_object_references() {
    for (lines, expected) in [
        (
            "networks: [nope]",
            "4:16: services.web.networks.nope: undefined network \"nope\": declare it in the \
             top-level networks section",
        ),
        (
            "secrets: [nope]",
            "4:15: services.web.secrets.source: undefined secret \"nope\": declare it in the \
             top-level secrets section",
        ),
        (
            "configs: [{source: nope}]",
            "4:24: services.web.configs.source: undefined config \"nope\": declare it in the \
             top-level configs section",
        ),
        (
            "secrets: [key, {source: key, uid: 1}]",
            "4:20: services.web.secrets: duplicate target \"key\"",
        ),
        (
            "secrets: [{source: key, mode: \"9\"}]",
            "4:35: services.web.secrets.mode: invalid mode \"9\": expected an octal value such \
             as 0440",
        ),
    ] {
        assert_error(lines, &format!("<stdin>:{expected}"));
    }
}

#[test]
fn service_requires_valid_image() {
    let message = load_text("services:\n  web: {init: true}\n").unwrap_err().to_string();
    assert_eq!(message, "<stdin>:2:3: services.web: no image specified: set the image key");
    let message = load_text("services:\n  web: {image: UPPER}\n").unwrap_err().to_string();
    assert_eq!(
        message,
        "<stdin>:2:16: services.web.image: invalid image reference \"UPPER\": repository name \
         must be lowercase"
    );
}

#[test]
fn top_level_service_error_includes_hint() {
    assert_eq!(
        load_text("web: {image: i}\n").unwrap_err().to_string(),
        "<stdin>:1:1: web: unknown key: services must be defined under the top-level services key"
    );
}

#[test]
fn rejects_invalid_names_and_empty_stack() {
    let long = "w".repeat(60);
    let message =
        load_text(&format!("services: {{{long}: {{image: i}}}}")).unwrap_err().to_string();
    assert!(message.contains("name must be 63 characters or fewer"), "{message}");
    let message = load(&[], &BTreeMap::new(), "a b").unwrap_err().to_string();
    assert!(message.starts_with("invalid stack name: "), "{message}");
    assert_eq!(
        load_text("x-a: 1\n").unwrap_err().to_string(),
        "compose file does not define any services"
    );
}

#[test]
fn reports_interpolation_errors_and_warnings_with_position() {
    assert_error(
        "user: ${NOPE:?set NOPE}",
        "<stdin>:4:11: services.web.user: required variable NOPE is missing a value: set NOPE",
    );
    assert_error(
        "user: ${ x}",
        "<stdin>:4:11: services.web.user: invalid interpolation format: \"${ x}\"; you may need to \
         escape any $ with another $",
    );
    let message = load_text("services:\n  web: {image: \"i:${NOPE}\"}\n").unwrap_err().to_string();
    assert!(message.ends_with(" (variable NOPE is not set)"), "{message}");
    let stack = load_text(&compose_file_with("user: $NOPE")).unwrap();
    assert_eq!(
        stack.warnings,
        ["<stdin>:4:11: services.web.user: variable NOPE is not set: defaulting to an empty \
             string",]
    );
}

#[test]
fn missing_required_variable_produces_single_error() {
    for lines in [
        "ports: [\"${NOPE:?}:80\"]",
        "entrypoint: []\ncommand: ${NOPE:?}",
        "secrets: [\"${NOPE:?}\"]",
        "networks: {front: {aliases: [\"${NOPE:?}\"]}}",
        "mem_limit: ${NOPE:?}",
        "deploy: {replicas: \"${NOPE:?}\"}",
        "volumes: [\"${NOPE:?}:/data\"]",
    ] {
        let message = service_errors(lines);
        assert!(message.contains("required variable NOPE"), "{lines}\n{message}");
        assert_eq!(message.lines().count(), 1, "{lines}\n{message}");
    }
    let message = load_text("services: {web: {image: \"x:${NOPE:?message}\"}}").unwrap_err();
    assert_eq!(
        message.to_string(),
        "<stdin>:1:25: services.web.image: required variable NOPE is missing a value: message"
    );
}

#[test]
fn invalid_shared_value_is_reported_once() {
    let message = load_text(
        "services:\n  a: {image: i, secrets: [k]}\n  b: {image: i, secrets: [k]}\n\
         secrets: {k: {external: maybe}}\n",
    );
    assert_eq!(
        message.unwrap_err().to_string(),
        "<stdin>:4:25: secrets.k.external: must be true or false, not \"maybe\""
    );
}

#[test]
fn port_conflict_reports_both_positions() {
    let load_ports = |first: &str, second: &str| {
        load_text(&format!(
            "services:\n  a: {{image: i, ports: [{first}]}}\n  b: {{image: i, ports: [{second}]}}\n"
        ))
    };
    for (first, second) in [
        ("\"8080:80\"", "\"8080:81\""),
        ("\"8080:80\"", "\"8080-8090:81\""),
        ("{target: 80, published: 8080, mode: host}", "\"127.0.0.1:8080:80\""),
    ] {
        assert_eq!(
            load_ports(first, second).unwrap_err().to_string(),
            "<stdin>:3:25: services.b.ports: port 8080/tcp is already published by services.a \
             (<stdin>:2:25): choose a different port"
        );
    }
    let in_host_mode = "{target: 80, published: 8080, mode: host}";
    load_ports(in_host_mode, in_host_mode).unwrap();
    load_ports("\"8080:80\"", "\"8080:80/udp\"").unwrap();
    load_ports("80", "80").unwrap();
    let message = load_ports("\"8080:80\", \"8080:81\"", "80").unwrap_err().to_string();
    assert!(message.contains("already published by services.a (<stdin>:2:25)"), "{message}");
}

#[test]
fn duplicate_name_reports_both_objects() {
    let text = |external: &str| {
        format!(
            "services: {{web: {{image: i}}}}\nconfigs:\n  a: {{name: x, content: a}}\n  \
             b: {{name: x, {external}}}\n"
        )
    };
    assert_eq!(
        load_text(&text("content: b")).unwrap_err().to_string(),
        "<stdin>:4:3: configs.b: name \"x\" is already used by configs.a (<stdin>:3:3): choose \
         a different name"
    );
    load_text(&text("external: true")).unwrap();
}

#[test]
fn reports_all_errors_in_one_run() {
    let message = service_errors("init: maybe\nfoo: bar\nnet: host\nnetworks: [nope]");
    assert_eq!(message.lines().count(), 4, "{message}");
}

#[test]
fn reports_missing_and_invalid_files() {
    let dir = TestDir::new(&[
        ("c.yaml", "services: {web: {image: i, env_file: no.env}}\nsecrets: {k: {file: no.txt}}\n"),
        ("d.yaml", "services: {web: {image: i, env_file: bad.env}}\n"),
        ("bad.env", "A=1\nB C=s3cret\n"),
    ]);
    assert_eq!(
        dir.load_errors(&["c.yaml"]),
        "c.yaml:1:38: services.web.env_file.path: failed to read no.env: No such file or \
         directory (os error 2)\nc.yaml:2:21: secrets.k.file: failed to read no.txt: No such \
         file or directory (os error 2)"
    );
    assert_eq!(
        dir.load_errors(&["d.yaml"]),
        "d.yaml:1:38: services.web.env_file.path: bad.env: line 2: expected NAME=VALUE, with a \
         name of letters, digits, dots, _ and -"
    );
    assert!(
        dir.load_errors(&["e.yaml", "f.yaml"]).starts_with("failed to read e.yaml: No such file")
    );
}

#[test]
fn debug_output_redacts_secrets() {
    let dir = TestDir::new(&[
        ("c.yaml", "services: {web: {image: i, secrets: [k]}}\nsecrets: {k: {file: k.txt}}\n"),
        ("k.txt", "s3cret"),
    ]);
    let stack = dir.load(&["c.yaml"]).unwrap();
    assert_eq!(stack.secrets[0].spec.data, b"s3cret");
    let bytes = format!("{:?}", b"s3cret".to_vec());
    let debug_output = format!("{stack:?}");
    assert!(!debug_output.contains("s3cret") && !debug_output.contains(&bytes), "{debug_output}");
}

#[test]
fn enforces_secret_size_limits() {
    let dir = TestDir::new(&[("c.yaml", "services: {web: {image: i}}\nsecrets: {k: {file: k}}\n")]);
    fs::write(dir.path("k"), "").unwrap();
    assert!(dir.load_errors(&["c.yaml"]).contains("must be larger than 0 and less than 512000"));
    fs::write(dir.path("k"), vec![b'x'; 512_001]).unwrap();
    assert!(dir.load_errors(&["c.yaml"]).contains("file is larger than 512000 bytes"));
}

#[test]
fn rejects_conflicting_object_options() {
    let message = load_text(
        "services: {web: {image: i}}\nvolumes:\n  vol: {external: true, driver: local}\n\
         secrets: {s: {file: f, environment: e}}\n",
    );
    assert_eq!(
        message.unwrap_err().to_string(),
        "<stdin>:3:3: volumes.vol: conflicting parameters \"external\" and \"driver\" specified: \
         remove one of them\n\
         <stdin>:4:11: secrets.s: expected exactly one of file, environment, x-command, external"
    );
}

#[test]
fn error_messages_are_single_line() {
    for key in ["command: \"a\\n${b\\nc\"", "labels: [\"=\\n\"]"] {
        let message = service_errors(key);
        assert_eq!(message.lines().count(), 1, "{message}");
    }
}

#[test]
fn missing_dockerfile_is_named_if_there_is_no_image() {
    let message = load_text("services:\n  web: {build: /missing}\n").unwrap_err().to_string();
    assert!(message.contains("or create /missing/Dockerfile"), "{message}");
}

#[test]
fn empty_command_is_accepted_with_a_warning() {
    let stack = load_text("services:\n  web: {image: i, command: []}\n").unwrap();
    assert!(stack.warnings[0].contains("the image's command is used"), "{:?}", stack.warnings);
}

#[test]
fn awaited_service_that_must_not_restart_causes_no_warning() {
    let text = "services:\n  init: {image: i, restart: 'no'}\n  web: {image: i, depends_on: \
                {init: {condition: service_completed_successfully}}}\n";
    let stack = load_text(text).unwrap();
    assert!(stack.warnings.is_empty(), "{:?}", stack.warnings);

    let restart = first_service_spec(stack).task.unwrap().restart.unwrap();
    assert_eq!(restart.condition(), swarm_api::RestartCondition::None);
}
