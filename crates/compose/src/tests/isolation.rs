//! Tests that untrusted sources cannot read local files or environment variables.

use super::*;

fn load_isolated(sources: &[Source], name: &str) -> Result<Stack, ComposeErrors> {
    let (name, files) = (Some(name.to_owned()), sources.to_vec());
    crate::load(&LoadOptions { name, files, ..LoadOptions::new(MemoryFiles::default()) })
}

#[test]
fn isolated_source_cannot_reference_local_files() {
    let dir = TestDir::new(&[
        ("data", "A=1\n"),
        ("profile", r#"{"defaultAction":"SCMP_ACT_ALLOW"}"#),
        ("Dockerfile", "FROM a"),
    ]);
    for (service, top_level) in [
        ("env_file: DIR/data", ""),
        ("label_file: DIR/data", ""),
        ("security_opt: ['seccomp=DIR/profile']", ""),
        ("build: DIR", ""),
        ("build: {context: DIR, dockerfile_inline: FROM a}", ""),
        ("volumes: ['./data:/data']", ""),
        ("volumes: ['~/data:/data']", ""),
        ("secrets: [s]", "secrets: {s: {file: DIR/data}}"),
        ("configs: [c]", "configs: {c: {file: DIR/data}}"),
    ] {
        let text = format!("services:\n  web:\n    image: i\n    {service}\n{top_level}");
        let sources = [Source::Stdin(text.replace("DIR", &dir.path("").display().to_string()))];
        load(&sources, &BTreeMap::new(), "shop").unwrap_or_else(|error| panic!("{text}\n{error}"));
        let error = load_isolated(&sources, "shop").unwrap_err().to_string();
        assert!(error.contains("local files are not available"), "{text}\n{error}");
    }
}

#[test]
fn isolated_source_has_no_variables() {
    let text = "services: {web: {image: i, environment: [A, 'B=${A}${PATH}']}}";
    let mut stack = load_isolated(&[Source::Stdin(text.into())], "shop").unwrap();
    assert_eq!(stack.services.remove(0).spec.container().unwrap().env, ["A", "B="]);
}
