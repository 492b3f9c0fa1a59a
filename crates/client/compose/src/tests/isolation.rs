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

/// Returns a directory with a checkout in `repo`, whose links lead inside it, outside it and into
/// `.git`.
fn checkout() -> TestDir {
    let text = "services: {}\n";
    let names = ["outside", "repo/.git/config", "repo/app/data", "repo/app/Dockerfile"];
    let dir = TestDir::new(&names.map(|name| (name, text)));
    for (link, target) in [
        ("inside", PathBuf::from("app/../app")),
        ("up", "..".into()),
        ("absolute", dir.path("outside")),
        ("git", ".git".into()),
        ("loop", "loop".into()),
    ] {
        std::os::unix::fs::symlink(target, dir.path("repo").join(link)).unwrap();
    }
    dir
}

fn load_checkout(dir: &TestDir, text: &str) -> Result<Stack, ComposeErrors> {
    fs::write(dir.path("repo/compose.yaml"), text).unwrap();
    let access = ConfinedDirectory::open(&dir.path("repo")).unwrap();
    crate::load(&LoadOptions { name: Some("shop".into()), ..LoadOptions::new(access) })
}

#[test]
fn checkout_cannot_reference_files_outside_it() {
    let dir = checkout();
    let absolute = dir.path("outside").display().to_string();
    for (path, reason) in [
        ("../outside", "outside the checkout"),
        ("app/../../repo/app/data", "outside the checkout"),
        (absolute.as_str(), "outside the checkout"),
        ("~/outside", "outside the checkout"),
        ("up/outside", "outside the checkout"),
        ("absolute", "outside the checkout"),
        (".git/config", ".git cannot be read"),
        ("git/config", ".git cannot be read"),
        ("loop", "too many levels"),
    ] {
        for text in [
            "include: ['PATH']",
            "include: [{path: app/data, env_file: 'PATH'}]",
            "services: {a: {extends: {file: 'PATH', service: a}}}",
            "services: {a: {image: i, env_file: [{path: 'PATH', required: false}]}}",
            "services: {a: {image: i, label_file: 'PATH'}}",
            "services: {a: {image: i, security_opt: ['seccomp=PATH']}}",
            "services: {a: {image: i, build: 'PATH'}}",
            "secrets: {s: {file: 'PATH'}}",
            "configs: {c: {file: 'PATH'}}",
        ] {
            let text = text.replace("PATH", path);
            let error = load_checkout(&dir, &text).unwrap_err().to_string();
            assert!(error.starts_with("compose.yaml:1:"), "{text}\n{error}");
            assert!(error.contains(reason), "{text}\n{error}");
        }
    }
    for (text, reason) in [
        ("services: {a: {image: i, build: {dockerfile: absolute}}}", "outside the checkout"),
        ("services: {a: {image: i, volumes: ['./app:/a']}}", "use a config for a file"),
        ("volumes: {v: {driver: local, driver_opts: {o: bind, device: app}}}", "must be absolute"),
    ] {
        let error = load_checkout(&dir, text).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}\n{error}");
    }
}

#[test]
fn checkout_can_use_its_own_files_and_links() {
    let dir = checkout();
    fs::write(dir.path("repo/.env"), "TAG=1").unwrap();
    let text = "services: {a: {image: 'i:${TAG}${PATH}', build: inside}}\n\
                configs: {c: {file: inside/data}}";
    let stack = load_checkout(&dir, text).unwrap();
    assert_eq!(stack.services[0].spec.container().unwrap().image, "i:1");
    assert_eq!(stack.services[0].build.as_ref().unwrap().context, dir.path("repo/app"));
    assert_eq!(stack.configs[0].spec.data, b"services: {}\n");
}

#[test]
fn partial_project_omits_missing_data_and_rejects_unset_variables() {
    let load_partial = |text: &str| {
        let files =
            PartialFiles([("compose.yaml", text), ("present", "data")].into_iter().collect());
        crate::load(&LoadOptions { name: Some("shop".into()), ..LoadOptions::new(files) })
    };
    let stack = load_partial(
        "services: {web: {build: .}}\n\
         secrets: {a: {file: absent, x-sops: true}, b: {environment: B}, c: {file: present}}",
    );
    let stack = stack.unwrap();
    let data: Vec<&[u8]> = stack.secrets.iter().map(|secret| &secret.spec.data[..]).collect();
    assert_eq!(data, ["", "", "data"].map(str::as_bytes));
    assert!(stack.services[0].build.is_some() && stack.secrets[0].spec.sops.is_none());
    for (service, expected) in [
        ("{image: 'i:${TAG}'}", "compose.yaml:2:16: variable TAG is not set"),
        ("{image: 'i:${TAG:-1}', env_file: a.env}", "add this file in the editor"),
    ] {
        let error = load_partial(&format!("services:\n  web: {service}")).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn load_repository(service: &str, top_level: &str) -> Result<Stack, ComposeErrors> {
    let compose = format!("services: {{web: {{image: i, {service}}}}}\n{top_level}");
    let dir = TestDir::new(&[
        ("compose.yaml", compose.as_str()),
        ("app/config", "A=1"),
        ("app/data/seed", "B=1"),
        ("app/main", "C=1"),
        ("other/.env", "D=1"),
        ("production", "E=1"),
    ]);
    let access = ConfinedDirectory::open(&dir.path("")).unwrap();
    crate::load(&LoadOptions { name: Some("shop".into()), ..LoadOptions::new(access) })
}

#[test]
fn repository_directory_does_not_expose_secrets() {
    for (service, top_level) in [
        ("volumes: ['./app:/app:ro']", "secrets: {s: {file: app/data/seed}}"),
        ("volumes: ['./app:/app:ro'], env_file: ./app/config", ""),
        ("volumes: ['./other:/app:ro']", ""),
    ] {
        let error = load_repository(service, top_level).unwrap_err().to_string();
        assert!(error.contains("it holds a secret or variables"), "{service}: {error}");
    }
}

#[test]
fn nested_mounts_hide_files_of_repository_directory() {
    let volumes = "volumes: ['./app:/app:ro', './production:/app/config:ro', 'data:/app/data']";

    let stack = load_repository(volumes, "volumes: {data: {}}").unwrap();

    let mut contents: Vec<&[u8]> = stack.configs.iter().map(|c| c.spec.data.as_slice()).collect();
    contents.sort_unstable();
    assert_eq!(contents, [b"C=1", b"E=1"]);
}
