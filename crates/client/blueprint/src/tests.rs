use expect_test::expect;
use swarm_api::ContainerSpec;
use swarm_compose::{LoadOptions, MemoryFiles, PartialFiles, Source, Stack};

use super::*;

const WEB: &str = "services: {web: {image: app, env_file: .env}}";

fn settings() -> Settings {
    Settings { stack: "blog".into(), host: Some("blog.test".into()), ..Settings::default() }
}

fn render_with(
    definition: &str,
    compose: &str,
    settings: &Settings,
) -> Result<Rendered, RenderError> {
    let (compose, definition) = (compose.to_owned(), definition.to_owned());
    render(&Blueprint { compose, definition, ..Blueprint::default() }, settings)
}

fn error(definition: &str, compose: &str) -> String {
    render_with(definition, compose, &settings()).err().unwrap().to_string()
}

/// Loads the result in a shell that has a variable of value.
fn load(rendered: &Rendered) -> Stack {
    let files: MemoryFiles = [("compose.yaml", rendered.compose.as_str())].into_iter().collect();
    let options = LoadOptions {
        name: Some("blog".into()),
        files: vec![Source::File("compose.yaml".into())],
        variables: [("CLOUD_KEY".into(), "hunter2".into())].into(),
        project_directory: Some("".into()),
        ..LoadOptions::new(PartialFiles(files))
    };
    swarm_compose::load(&options).unwrap_or_else(|error| panic!("{error}\n{}", rendered.compose))
}

fn convert(definition: &str, compose: &str) -> Stack {
    load(&render_with(definition, compose, &settings()).unwrap())
}

fn container(stack: &Stack) -> &ContainerSpec {
    stack.services[0].spec.container().unwrap()
}

fn variable<'a>(stack: &'a Stack, name: &str) -> &'a str {
    let prefix = format!("{name}=");
    let env = &container(stack).env;
    env.iter()
        .find_map(|entry| entry.strip_prefix(&prefix))
        .unwrap_or_else(|| panic!("{name}: {env:?}"))
}

#[test]
fn result_is_an_ordinary_compose_file() {
    let definition = r#"
        [variables]
        main_domain = "${domain}"
        db_password = "${password:24}"
        unused = "${uuid}"

        [config]
        env = ["URL=http://${main_domain}/", "DB=postgres://app:${db_password}@db"]
        domains = [{serviceName = "web", port = 8080, host = "${main_domain}"}]
        mounts = [{filePath = "/app.ini", content = "price = $5\npassword = ${db_password}\n"}]
    "#;
    let compose = "
version: '3'
services:
  web:
    environment: [URL, 'DATABASE=$DB', 'MODE=${MODE:-fast}']
    image: app
    volumes: ['../files/app.ini:/etc/app.ini:ro', '../files/uploads:/uploads']
";
    let rendered = render_with(definition, compose, &settings()).unwrap();

    expect![[r#"
        x-variables:
          GENERATED_DB_PASSWORD:
            generate: password
            length: 24
        services:
          web:
            image: app
            x-http:
              - host: blog.test
                port: 8080
            environment:
              DATABASE: postgres://app:${GENERATED_DB_PASSWORD}@db
              MODE: fast
              URL: https://blog.test/
            volumes:
              - uploads:/uploads
            configs:
              - source: app-ini
                target: /etc/app.ini
        volumes:
          uploads:
        configs:
          app-ini:
            content: |
              price = $$5
              password = ${GENERATED_DB_PASSWORD}
    "#]]
    .assert_eq(&rendered.compose);
    assert_eq!(rendered.hosts, ["blog.test"]);
    assert_eq!(rendered.generated, ["GENERATED_DB_PASSWORD"]);

    let stack = load(&rendered);
    let password = &stack.inputs.variables["GENERATED_DB_PASSWORD"];
    assert_eq!(
        stack.configs[0].spec.data,
        format!("price = $5\npassword = {password}\n").as_bytes()
    );
}

#[test]
fn functions_have_the_forms_of_dokploy() {
    let definition = r#"
        [variables]
        token = "${jwt:key:claims}"
        key = "${hash:40}"
        claims = '{"exp": ${timestamps:1970-01-02T00:00:00Z}}'
        password = "${password:20}"

        [config.env]
        TOKEN = "${token}"
        HEX = "${jwt:8}"
        BASE64 = "${base64:3}"
        UUID = "${uuid}"
        FIRST = "${password}"
        SECOND = "${password}"
        EMAIL = "${email}"
        NAME = "${APP_NAME}"
    "#;
    let rendered = render_with(definition, WEB, &settings()).unwrap();
    assert!(rendered.compose.contains("exp: 86400"), "{}", rendered.compose);

    let stack = load(&rendered);
    let lengths = ["HEX", "BASE64", "UUID", "FIRST"].map(|name| variable(&stack, name).len());
    assert_eq!(lengths, [16, 4, 36, 20]);
    assert_eq!(variable(&stack, "TOKEN").split('.').count(), 3);
    assert_eq!(variable(&stack, "FIRST"), variable(&stack, "SECOND"));
    assert_eq!((variable(&stack, "EMAIL"), variable(&stack, "NAME")), ("admin@blog.test", "blog"));
}

#[test]
fn constant_does_not_replace_a_random_password() {
    let stack = convert("variables.password = 'changeme'\nconfig.env = ['A=${password}']", WEB);
    assert_eq!(variable(&stack, "A").len(), 16);
}

#[test]
fn environment_is_read_as_dokploy_writes_it() {
    let definition = r##"
        [config]
        env = ["# A=comment", "Z='a # b'", "B=${Z} c # d", "HASH=$2y$x", {PORT = 80}, "GO={{.Name}}"]
    "##;
    let stack = convert(definition, WEB);
    let values = ["Z", "B", "HASH", "PORT", "GO"].map(|name| variable(&stack, name));
    assert_eq!(values, ["a # b", "a # b c", "$2y$x", "80", r#"{{"{{"}}.Name}}"#]);
}

#[test]
fn user_replaces_variables_and_supplies_required_ones() {
    let definition = "variables.mail = '${email}'\nconfig.env = ['MAIL=${mail}', 'TZ=UTC']";
    let compose = "services: {web: {image: app, env_file: .env, hostname: '${NODE:?}'}}";
    assert_eq!(error(definition, compose), "it needs the variable NODE: specify it with --env");

    let values = [("mail", "ann@a.test"), ("TZ", "a#$b"), ("NODE", "n")];
    let variables = values.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let stack =
        load(&render_with(definition, compose, &Settings { variables, ..settings() }).unwrap());
    assert_eq!((variable(&stack, "MAIL"), variable(&stack, "TZ")), ("ann@a.test", "a#$b"));
}

#[test]
fn neighbor_of_the_hostname_is_moved_below_it() {
    let definition = r#"
        variables = {main_domain = "${domain}"}
        config.env = ["API=http://api-${main_domain}/v1"]
        config.domains = [{serviceName = "web", port = 1, host = "api-${main_domain}"}]
    "#;
    let rendered = render_with(definition, WEB, &settings()).unwrap();
    assert_eq!(rendered.hosts, ["api.blog.test"]);
    assert_eq!(variable(&load(&rendered), "API"), "https://api.blog.test/v1");
}

#[test]
fn all_hostnames_derive_from_that_of_the_user() {
    let definition = r#"
        variables = {api_domain = "${domain}", main_domain = "${domain}"}
        config.domains = [
            {serviceName = "web", port = 1, host = "${api_domain}"},
            {serviceName = "web", port = 2, host = "${main_domain}", path = "/v1", stripPath = true},
            {serviceName = "web", port = "3", host = "bank.example.com"},
            {serviceName = "web", port = 4},
        ]
    "#;
    let rendered = render_with(definition, WEB, &settings()).unwrap();
    assert_eq!(rendered.hosts, ["api.blog.test", "blog.test", "bank.blog.test"]);
    assert_eq!(load(&rendered).services[0].spec.routes.len(), 4);

    let without_host = render_with(definition, WEB, &Settings { host: None, ..settings() });
    assert!(matches!(without_host, Err(RenderError::MissingHost)));
}

#[test]
fn directories_become_volumes_or_hide_the_files_of_the_image() {
    let definition = r#"config.mounts = [
        {filePath = "conf/a.conf", content = "  indented\n\ttab \n\n"},
        {filePath = "state/a.conf", content = "windows\r\nlines\r\n"},
    ]"#;
    let compose = "
services:
  web:
    image: app
    volumes: ['../files/conf:/conf:ro', '../files/state/:/state', './data:/data', '/etc/localtime:/etc/localtime:ro']
volumes: {data: {name: production}}
";
    let stack = convert(definition, compose);

    let mounts = container(&stack).mounts.iter().map(|m| (m.target.as_str(), m.source.as_str()));
    let expected = [("/conf", ""), ("/data", "blog_data-2"), ("/state", "blog_state")];
    assert_eq!(Vec::from_iter(mounts), expected);
    let data = stack.configs.iter().map(|config| String::from_utf8_lossy(&config.spec.data));
    assert_eq!(Vec::from_iter(data), ["  indented\n\ttab \n\n", "windows\r\nlines\r\n"]);
}

#[test]
fn result_reads_no_variable_of_the_shell() {
    let definition = r#"
        variables.CLOUD_KEY = "${password}"
        config.env = ["A=${CLOUD_KEY}"]
        config.mounts = [{filePath = "f", content = "$CLOUD_KEY $${CLOUD_KEY}"}]
    "#;
    let compose = "
services:
  web:
    image: app
    command: echo ${CLOUD_KEY} $${CLOUD_KEY} $A
    environment: [CLOUD_KEY, 'B=${CLOUD_KEY:-x}']
    volumes: ['../files/f:/f']
";
    let stack = convert(definition, compose);
    assert_eq!(Vec::from_iter(stack.inputs.variables.keys()), ["GENERATED_CLOUD_KEY"]);
    assert!(stack.inputs.unset_variables.is_empty());
}

#[test]
fn rejects_local_files_commands_and_objects_of_other_stacks() {
    for (service, sections, expected) in [
        ("env_file: ~/.aws/credentials", "", "services.web.env_file"),
        ("volumes: ['../../other/files:/x']", "", "outside the template"),
        ("build: .", "", "services.web.build"),
        ("build: {context: 'https://a.test', tags: [shop]}", "", "services.web.build.tags"),
        ("", "include: [/etc/compose.yaml]", "include"),
        ("", "configs: {a: {file: /etc/shadow}}", "configs.a"),
        ("", "secrets: {a: {file: ../files/a}}", "secrets.a"),
        ("", "secrets: {a: {environment: CLOUD_KEY}}", "secrets.a"),
        ("", "secrets: {a: {x-command: id}}", "secrets.a"),
        ("", "secrets: {a: {external: true}}", "secrets.a"),
        ("", "volumes: {a: {external: {name: shop_db}}}", "volumes.a"),
        ("", "networks: {a: {external: true}}", "networks.a"),
    ] {
        let compose = format!("services:\n  web:\n    image: app\n    {service}\n{sections}\n");
        let message = error("", &compose);
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

#[test]
fn removes_labels_of_the_proxy_and_disabled_services() {
    let compose = "
services:
  web: {image: app, labels: ['traefik.enable=true', 'a=b'], networks: [dokploy-network]}
  debug: {image: app, privileged: true, profiles: [debug]}
networks: {dokploy-network: {external: true}}
";
    let rendered = render_with("", compose, &Settings { host: None, ..settings() }).unwrap();
    assert_eq!(rendered.notes, ["services.web: the labels for Traefik were removed"]);
    for removed in ["traefik", "privileged", "external"] {
        assert!(!rendered.compose.contains(removed), "{}", rendered.compose);
    }
    assert_eq!(container(&load(&rendered)).labels["a"], "b");
}

#[test]
fn limits_the_expansion_of_variables() {
    let mut definition = "config.env = ['A=${v30}']\n[variables]\nv0 = 'text'\n".to_owned();
    for level in 0..30 {
        definition.push_str(&format!("v{} = '${{v{level}}}${{v{level}}}'\n", level + 1));
    }
    assert!(error(&definition, WEB).contains("longer than"));
    assert!(error("[variables", WEB).starts_with("template.toml: line 1: "));
}
