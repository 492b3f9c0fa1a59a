//! Tests for merging multiple files and resolving the environment.

use super::*;

/// Merges two service definitions and returns the resulting `web` node.
fn merge_service(base: &str, overriding: &str) -> Node {
    let sources = [base, overriding].map(|text| {
        Source::Stdin(format!(
            "services:\n  web:\n    image: i\n    {}\n",
            text.replace('\n', "\n    ")
        ))
    });
    let mut report = Report::default();
    let options = host_options(&sources, &BTreeMap::new(), "shop");
    let root = Project::read(&options, Purpose::Deploy, &mut report).unwrap().root;
    assert!(report.errors.is_empty(), "{:?}", report.errors);
    root.get("services").unwrap().get("web").unwrap().clone()
}

#[test]
fn applies_merge_rule_for_each_key_type() {
    for (base, overriding, expected) in [
        ("user: a", "user: b", "user: b"),
        ("user: a", "user:", "user: a"),
        ("environment: {A: 1, B: 2}", "environment: [B=3, C]", "environment: {A: 1, B: '3', C: }"),
        ("environment: {A: 1}", "environment: {A: }", "environment: {A: }"),
        ("dns: 1.1.1.1", "dns: [2.2.2.2]", "dns: ['1.1.1.1', 2.2.2.2]"),
        ("command: a b", "command: [c]", "command: [c]"),
        (
            "healthcheck: {test: a, retries: 2}",
            "healthcheck: {test: b}",
            "healthcheck: {test: [CMD-SHELL, b], retries: 2}",
        ),
        ("logging: {driver: a, options: {x: y}}", "logging: {driver: b}", "logging: {driver: b}"),
        (
            "logging: {driver: a, options: {x: y}}",
            "logging: {options: {z: w}}",
            "logging: {driver: a, options: {x: y, z: w}}",
        ),
        ("ulimits: {n: {soft: 1, hard: 2}}", "ulimits: {n: 5}", "ulimits: {n: 5}"),
        (
            "networks: {a: {aliases: [x]}}",
            "networks: {a: {aliases: [y]}, b: }",
            "networks: {a: {aliases: [x, y]}, b: }",
        ),
        ("networks: [a]", "networks: {a: {aliases: [y]}}", "networks: {a: {aliases: [y]}}"),
        (
            "volumes: ['va:/x', 'vb:/y']",
            "volumes: ['vc:/x']",
            "volumes: [{type: volume, source: vc, target: /x}, {type: volume, source: vb, target: \
             /y}]",
        ),
        (
            "secrets: [a]",
            "secrets: [{source: a, target: t}, b]",
            "secrets: [{source: a}, {source: a, target: t}, {source: b}]",
        ),
        (
            "secrets: [a]",
            "secrets: [{source: b, target: /run/secrets/a}]",
            "secrets: [{source: b, target: /run/secrets/a}]",
        ),
        ("cap_add: [A, B]", "cap_add: [B, C, C]", "cap_add: [A, B, C]"),
        ("devices: ['/a:/x', /b]", "devices: ['/c:/x:r']", "devices: ['/c:/x:r', /b]"),
        ("tmpfs: /run", "tmpfs: ['/run:size=1m']", "tmpfs: ['/run:size=1m']"),
        ("extra_hosts: ['a:1']", "extra_hosts: {a: [1, 2]}", "extra_hosts: [a=1, a=2]"),
        ("labels: {a: b}", "labels: [a]", "labels: {a: }"),
        ("command: a", "command:", "command:"),
        ("depends_on: {a: {condition: service_healthy}}", "depends_on: [a]", "depends_on: {a: {}}"),
        ("environment: [A=1, B=2]", "environment: {A: !reset }", "environment: {B: 2}"),
        ("ports: ['80:80']", "ports: !reset [invalid]", ""),
        ("volumes_from: [a]", "volumes_from: !reset []", ""),
        ("user: a", "user: !override", "user:"),
        ("dns: [1.1.1.1]", "dns: !override [2.2.2.2]", "dns: [2.2.2.2]"),
        ("user: a", "user: !reset null", ""),
    ] {
        let actual = merge_service(base, overriding);
        let render_expected = |text: &str| {
            let text = format!("image: i\n{}", text);
            render::render(&yaml::parse(&"f".into(), &text).unwrap())
        };
        assert_eq!(
            render::render(&actual).replace(['"', '\''], ""),
            render_expected(expected).replace(['"', '\''], ""),
            "{base} + {overriding}"
        );
    }
}

#[test]
fn override_replaces_port_with_same_published_number() {
    let stack = load(
        &[
            Source::Stdin(
                "services: {web: {image: i, ports: ['80:80', '53:53/udp', '53:53', 99]}}".into(),
            ),
            Source::Stdin("services: {web: {ports: ['80:8080', '53:5353/udp', 99, 81]}}".into()),
        ],
        &BTreeMap::new(),
        "s",
    );
    let ports = first_service_spec(stack.unwrap()).endpoint.unwrap().ports;
    let actual: Vec<_> = ports.iter().map(|p| (p.published, p.target, p.protocol)).collect();
    assert_eq!(actual, [(53, 53, 0), (0, 81, 0), (0, 99, 0), (53, 5353, 1), (80, 8080, 0)]);
}

#[test]
fn long_syntax_port_overrides_short_syntax_port() {
    let documents = [
        "services: {web: {image: i, ports: ['8443:443']}}",
        "services: {web: {ports: [{target: 443, published: 8443, mode: host}]}}",
    ];
    let stack = load(&documents.map(|text| Source::Stdin(text.into())), &BTreeMap::new(), "s");
    let ports = first_service_spec(stack.unwrap()).endpoint.unwrap().ports;
    let modes: Vec<_> = ports.iter().map(swarm_api::network::port::mode_name).collect();
    assert_eq!(modes, ["host"]);
}

#[test]
fn process_environment_overrides_dotenv() {
    let dir = TestDir::new(&[
        ("c.yaml", "services: {web: {image: '${A}-$B$C', environment: [A, D]}}\n"),
        (".env", "A=file\nB=\"${A}x\"\nC=c\n"),
    ]);
    let env = [("A".to_owned(), "own".to_owned())].into();
    let stack = load(&[Source::File(dir.path("c.yaml"))], &env, "s");
    let container = first_service_spec(stack.unwrap()).task.unwrap().container.unwrap();
    assert_eq!(container.image, "own-ownxc");
    assert_eq!(container.env, ["A=own", "D"]);
}

#[test]
fn dotenv_error_includes_file_and_line() {
    let dir = TestDir::new(&[("c.yaml", "services: {web: {image: i}}\n"), (".env", "A=1\nB='x\n")]);
    assert_eq!(dir.load_errors(&["c.yaml"]), ".env:2:1: unterminated ' quote");
}

#[test]
fn environment_section_overrides_env_files() {
    let dir = TestDir::new(&[
        (
            "c.yaml",
            "services: {web: {image: i, env_file: [a.env, b.env], environment: {C: own}}}\n",
        ),
        ("a.env", "A=1\nB=2\nC=3\n"),
        ("b.env", "B=x y\n"),
    ]);
    let container =
        first_service_spec(dir.load(&["c.yaml"]).unwrap()).task.unwrap().container.unwrap();
    assert_eq!(container.env, ["A=1", "B=x y", "C=own"]);
}

#[test]
fn paths_are_relative_to_first_file() {
    let dir =
        TestDir::new(&[("c.yaml", "services: {web: {image: i, volumes: ['./a/../b:/b']}}\n")]);
    let container =
        first_service_spec(dir.load(&["c.yaml"]).unwrap()).task.unwrap().container.unwrap();
    assert_eq!(container.mounts[0].source, dir.path("b").display().to_string());
}
