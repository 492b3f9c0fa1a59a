//! Tests for the sources, limits and errors of loading. `tests/e2e/compose_config.rs` compares the
//! results with Docker Compose.

use super::*;

fn memory_options(files: &[(&str, &str)]) -> LoadOptions {
    let files: MemoryFiles = files.iter().copied().collect();
    LoadOptions { name: Some("shop".into()), ..LoadOptions::new(files) }
}

fn load_errors(files: &[(&str, &str)]) -> String {
    crate::load(&memory_options(files)).unwrap_err().to_string()
}

#[test]
fn recorded_sources_load_as_the_same_stack() {
    let dir = TestDir::new(&[
        ("app/c.yaml", "include: [../lib/c.yaml]\nservices: {a: {image: i, profiles: [p]}}"),
        ("over.yaml", "services: {a: {user: u}}"),
        ("lib/c.yaml", "services: {b: {extends: {file: base/c.yaml, service: b}}}"),
        ("lib/base/c.yaml", "services: {b: {image: i}}"),
    ]);
    let files = ["app/c.yaml", "over.yaml"].map(|name| Source::File(dir.path(name)));
    let env = [("COMPOSE_PROFILES".to_owned(), "p".to_owned())].into();
    let stack = load(&files, &env, "shop").unwrap();
    let spec = stack.to_spec();
    let names: Vec<_> = spec.sources.iter().map(|file| (&*file.name, file.referenced)).collect();
    assert_eq!(names[..2], [("c.yaml", false), ("../over.yaml", false)]);
    assert_eq!(names[2..], [("../lib/c.yaml", true), ("../lib/base/c.yaml", true)]);
    let options = LoadOptions::from_sources(&spec.sources);
    let options = LoadOptions { name: Some(spec.name), profiles: spec.profiles, ..options };
    let reloaded = crate::load(&options).unwrap();
    assert_eq!(reloaded.services.len(), 2);
    assert_eq!((reloaded.services, reloaded.sources), (stack.services, stack.sources));
}

#[test]
fn variables_of_an_included_project_stay_within_it() {
    let lib = "services: {b: {image: i, environment: {A: }}}\nsecrets: {s: {environment: A}}";
    let stack = crate::load(&memory_options(&[
        ("compose.yaml", "include: [lib/c.yaml]\nservices: {a: {image: i, environment: [A]}}"),
        ("lib/c.yaml", lib),
        ("lib/.env", "A=1"),
    ]))
    .unwrap();
    let env = |index: usize| stack.services[index].spec.container().unwrap().env.join(" ");
    assert_eq!([env(0), env(1)], ["A", "A=1"]);
    assert_eq!(stack.secrets[0].spec.data, b"1");
}

#[test]
fn tags_apply_to_included_services() {
    let main = "include: [c.yaml]\nservices: {a: !reset null, b: !override {image: own}}";
    let lib = "services: {a: {image: i}, b: {image: i, user: u}}";
    let stack = crate::load(&memory_options(&[("compose.yaml", main), ("c.yaml", lib)])).unwrap();
    assert_eq!(stack.services.len(), 1);
    assert_eq!(stack.services[0].spec.container().unwrap().user, "");
}

#[test]
fn secret_variable_does_not_replace_secret_file() {
    let text = "services: {a: {image: i, secrets: [s]}}\nsecrets: {s: {external: true}}\n---\n\
                services: {a: {secrets: [{source: s, x-env: S}]}}";
    assert_eq!(load_text(text).unwrap().services[0].spec.container().unwrap().secrets.len(), 2);
}

#[test]
fn profiles_remove_only_the_objects_of_disabled_services() {
    let text = "services:\n  a: {image: i, configs: [shared]}\n  \
                b: {image: i, profiles: [p], configs: [shared, own], expose: [1]}\n\
                configs: {shared: {content: c}, own: {file: missing}, unused: {content: c}}";
    let options = memory_options(&[("compose.yaml", text)]);
    let stack = crate::load(&LoadOptions { profiles: vec!["q".into()], ..options }).unwrap();
    let configs: Vec<_> = stack.configs.iter().map(|config| config.key.as_str()).collect();
    assert_eq!(configs, ["shared", "unused"]);
    assert_eq!(stack.warnings, ["no service has the profile \"q\""]);
}

#[test]
fn rejects_invalid_references_with_position() {
    for (text, expected) in [
        ("include: [[a]]", "1:11: include: must be a path or a map, not a list"),
        ("include: [{env_file: a}]", "1:11: include: path is required"),
        ("include: [{path: a, pth: b}]", "1:21: include.pth: unknown key"),
        ("include: ['']", "1:11: include: must not be empty"),
        ("include: ['oci://a/b']", "1:11: include: remote files are not supported"),
        ("include: [compose.yaml]", "1:11: include: include cycle: compose.yaml -> compose.yaml"),
        ("services: {a: {extends: [b]}}", "1:25: services.a.extends: must be a service name"),
        ("services: {a: {extends: a}}", "1:25: services.a.extends: extends cycle"),
        ("services: {a: {extends: b}, b: c}", "1:32: services.b: must be a map"),
        ("services: {a: {image: i, profiles: p}}", "1:36: services.a.profiles: must be a list"),
        ("name: [a]\nservices: {a: {image: i}}", "1:7: name: must be a string"),
        ("services: {a: {image: i}}\n---\n[a]", "3:1: expected a map"),
    ] {
        let errors = load_errors(&[("compose.yaml", text)]);
        assert!(errors.contains(&format!("compose.yaml:{expected}")), "{text}\n{errors}");
    }
    let errors = load_errors(&[("compose.yaml", "services: {a: {image: i, profiles: [p]}}")]);
    assert_eq!(errors, "no service is enabled: select a profile: p");
}

#[test]
fn bounds_the_expansion_of_references() {
    let errors = |files: Vec<(String, String)>| {
        let files: Vec<_> = files.iter().map(|(name, text)| (&**name, &**text)).collect();
        load_errors(&files)
    };
    let chain = |length: usize, copies: usize| {
        let file = |i: usize| if i == 0 { "compose.yaml".to_owned() } else { format!("f{i}") };
        let next = |i: usize| vec![file(i + 1); if i < length { copies } else { 0 }].join(", ");
        (0..=length).map(|i| (file(i), format!("include: [{}]", next(i)))).collect::<Vec<_>>()
    };
    assert!(errors(chain(40, 1)).ends_with("include is nested deeper than 32 levels"));
    assert!(errors(chain(20, 2)).contains("too many files"));
    let services = |count: usize, base: &dyn Fn(usize) -> usize, last: &str| {
        let lines = (0..count).map(|i| format!("  s{i}: {{extends: s{}}}\n", base(i)));
        let text = format!("services:\n{}  s{count}: {last}", lines.collect::<String>());
        errors(vec![("compose.yaml".to_owned(), text)])
    };
    assert!(services(40, &|i| i + 1, "{}").ends_with("extends is nested deeper than 32 levels"));
    let large = format!("{{user: {}}}", "u".repeat(1 << 20));
    assert!(services(100, &|_| 100, &large).contains("stack is larger than 64 MiB"));
}

#[test]
fn warning_that_has_only_moved_has_the_same_cause() {
    let load = |start: &str, service: &str| {
        let definition = "{image: app, secrets: [{source: key, mode: 320}]}";
        let secrets = "secrets: {key: {external: true}}";
        load_text(&format!("{start}services:\n  {service}: {definition}\n{secrets}\n")).unwrap()
    };
    let (known, moved, other) = (load("", "db"), load("\n\n", "db"), load("", "web"));

    assert_ne!(moved.warnings, known.warnings);
    assert_eq!(moved.warning_causes, known.warning_causes);
    assert_ne!(other.warning_causes, known.warning_causes);
}

#[test]
fn readme_example_shows_no_password_to_a_viewer() {
    use swarm_spec::redact::{self, Visibility};

    let readme = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../README.md");
    let readme = fs::read_to_string(readme).unwrap();
    let (_, rest) = readme.split_once("# blog.yaml\n").unwrap();
    let (example, _) = rest.split_once("```").unwrap();
    let passwords = "DB_PASSWORD=hunter2\nDB_ROOT_PASSWORD=hunter2root\n";

    let stack = crate::load(&memory_options(&[("compose.yaml", example), (".env", passwords)]));

    let services = stack.unwrap().services;
    assert_eq!(services.len(), 2);
    for service in services {
        let has_password = |visibility| {
            format!("{:?}", redact::spec(&service.spec, visibility)).contains("hunter2")
        };
        assert!(has_password(Visibility::Values), "{}", service.key);
        assert!(!has_password(Visibility::Names), "{}", service.key);
    }
}
