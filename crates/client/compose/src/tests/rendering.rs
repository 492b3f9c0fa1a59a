//! Tests for the output of `stack config`.

use expect_test::expect;

use super::*;

const BASE: &str = "\
x-common: &common
  restart: always
  environment: [MODE=prod, \"TAG=${TAG:-none}\"]
services:
  web:
    <<: *common
    image: shop/web:$TAG
    command: serve --port '8080'
    ports: [\"8080-8081:80/tcp\", 9000]
    volumes: [\"data:/data:ro\", \"./conf:/conf\"]
    secrets: [key]
    deploy: {replicas: 2, labels: {a: \"1\"}}
volumes: {data: }
secrets: {key: {external: {name: real}}}
";

const OVERRIDE: &str = "\
services:
  web:
    deploy: {replicas: 3}
    volumes: [\"other:/data\"]
volumes: {other: {}}
";

fn render_sample(interpolate: bool) -> String {
    let env = [("TAG".to_owned(), "v9".to_owned())].into();
    let sources = [BASE, OVERRIDE].map(|text| Source::Stdin(text.to_owned()));
    let cwd = std::env::current_dir().unwrap().display().to_string();
    render(&sources, &env, interpolate).unwrap().text.replace(&cwd, "")
}

#[test]
fn renders_merged_files_in_long_syntax() {
    expect![[r#"
        name: shop
        secrets:
          key:
            external: true
            name: real
        services:
          web:
            command:
              - serve
              - "--port"
              - "8080"
            deploy:
              labels:
                a: "1"
              replicas: 3
            environment:
              MODE: prod
              TAG: v9
            image: shop/web:v9
            ports:
              - mode: ingress
                protocol: tcp
                published: 8080
                target: 80
              - mode: ingress
                protocol: tcp
                published: 8081
                target: 80
              - mode: ingress
                protocol: tcp
                target: 9000
            restart: always
            secrets:
              - source: key
            volumes:
              - source: other
                target: /data
                type: volume
              - source: /conf
                target: /conf
                type: bind
        volumes:
          data:
          other: {}
        x-common:
          environment:
            - MODE=prod
            - TAG=${TAG:-none}
          restart: always
    "#]]
    .assert_eq(&render_sample(true));
}

#[test]
fn preserves_variables_without_interpolation() {
    let text = render_sample(false);
    assert!(text.contains("image: shop/web:$TAG\n"), "{text}");
    assert!(text.contains("TAG: ${TAG:-none}\n"), "{text}");
}

#[test]
fn preserves_short_syntax_with_variables_without_interpolation() {
    let text = "services: {web: {image: i, ports: ['$P:80', '1:1'], command: 'a $B'}}";
    let rendered = render(&[Source::Stdin(text.into())], &BTreeMap::new(), false).unwrap().text;
    assert!(rendered.contains("      - $P:80\n      - mode: ingress\n"), "{rendered}");
    assert!(rendered.contains("command: a $B\n"), "{rendered}");
}

#[test]
fn escapes_remaining_dollar_signs() {
    let text = "services: {web: {image: i, command: 'a $$B', volumes: ['./$$v:/v']}}";
    let rendered = render(&[Source::Stdin(text.into())], &BTreeMap::new(), true).unwrap().text;
    assert!(rendered.contains("- $$B\n") && rendered.contains("/$$v\n"), "{rendered}");
}

#[test]
fn rendering_is_idempotent() {
    let first = render_sample(true);
    let second = render(&[Source::Stdin(first.clone())], &BTreeMap::new(), true).unwrap();
    assert_eq!(first, second.text);
}

#[test]
fn rendering_rejects_unknown_keys() {
    let source = Source::Stdin("services: {web: {image: i, foo: 1}}".into());
    assert!(render(&[source], &BTreeMap::new(), true).is_err());
}

/// Sample with every path form and with variables defined only in `.env`.
const RELOCATABLE: &str = "\
services:
  app:
    image: app:$TAG
    env_file: [app.env, {path: ./none.env, required: false}]
    label_file: app.labels
    environment: {TOKEN: , SPELLED: yes, DOLLAR: \"$$x ${TOKEN}\"}
    command: run --price '5$$' #no
    networks: [zoo, ant]
    security_opt: [\"seccomp:./filter.json\", no-new-privileges]
    volumes: [\"./data:/a:ro,z\", \"~/b:/b\", \"named:/c\", {type: bind, source: rel, target: /d}]
    secrets: [key]
    configs: [conf]
    logging: {options: {tag: \"{{.Name}}\"}}
networks: {ant: , zoo: }
volumes: {named: {driver_opts: {type: none, o: bind, device: /srv}}}
secrets: {key: {file: ./key.txt}}
configs: {conf: {file: sub/../conf.txt}}
";

#[test]
fn rendered_output_deploys_identically_from_any_directory() {
    let dir = TestDir::new(&[
        ("c.yaml", RELOCATABLE),
        (".env", "TAG=v9\nTOKEN=a$b$$$$c\n"),
        ("app.env", "A=b$c\n"),
        ("app.labels", "l=$m\n"),
        ("key.txt", "k"),
        ("filter.json", "{\"defaultAction\": \"SCMP_ACT_ALLOW\"}"),
        ("conf.txt", "c"),
    ]);
    let env = [("HOME".to_owned(), "/srv/$me".to_owned())].into();
    let sources = [Source::File(dir.path("c.yaml"))];
    let mut deployed = load(&sources, &env, "shop").unwrap();
    let rendered = render(&sources, &env, true).unwrap().text;
    let mut reloaded = load(&[Source::Stdin(rendered.clone())], &BTreeMap::new(), "shop").unwrap();
    for stack in [&mut deployed, &mut reloaded] {
        stack.warnings.clear();
        stack.warning_causes.clear();
        stack.positions.clear();
        stack.sources.clear();
        stack.inputs = swarm_api::StackInputs::default();
    }
    assert_eq!(deployed, reloaded, "{rendered}");
    let container = deployed.services[0].spec.task.clone().unwrap().container.unwrap();
    assert!(container.env.contains(&"TOKEN=a$b$$c".to_owned()), "{:?}", container.env);
}

#[test]
fn rendering_emits_deploy_warnings() {
    let source = Source::Stdin("services: {web: {image: 'i:$NOPE', external_links: [a]}}".into());
    let rendered = render(&[source], &BTreeMap::new(), true).unwrap();
    assert_eq!(rendered.warnings.len(), 2, "{:?}", rendered.warnings);
}

#[test]
fn quotes_yaml11_booleans() {
    let text = "services: {web: {image: i, environment: {A: yes, B: on, C: n, D: true}}}";
    let rendered = render(&[Source::Stdin(text.into())], &BTreeMap::new(), true).unwrap().text;
    for line in ["A: \"yes\"", "B: \"on\"", "C: \"n\"", "D: true"] {
        assert!(rendered.contains(line), "{rendered}");
    }
}

#[test]
fn long_keys_round_trip() {
    let key = "k".repeat(5000);
    let text = format!("services: {{web: {{image: i, labels: ['{key}=1', 'a=2']}}}}");
    let rendered = render(&[Source::Stdin(text.clone())], &BTreeMap::new(), true).unwrap();
    assert_eq!(load_text(&rendered.text).unwrap().services, load_text(&text).unwrap().services);
}

#[test]
fn rendering_rejects_invalid_extension_values() {
    let render_keys = |keys: &str, interpolate: bool| {
        let source = Source::Stdin(format!("services: {{web: {{image: i, {keys}}}}}"));
        render(&[source], &BTreeMap::new(), interpolate)
    };
    for (keys, expected) in [
        ("x-http: 'a.test:0'", "from 1 to 65535"),
        ("x-http: a.test, deploy: {mode: global-job}", "a job"),
        ("deploy: {update_config: {x-canary: {steps: [50, 10]}}}", "increasing"),
        ("deploy: {x-autoscale: {min: 1}}", "max is required"),
    ] {
        let error = render_keys(keys, true).unwrap_err().to_string();
        assert!(error.contains(expected), "{keys}: {error}");
    }
    render_keys("x-http: a.test, deploy: {update_config: {x-canary: true}}", true).unwrap();
    render_keys("x-http: 'a.test:$PORT'", false).unwrap();
}
