//! Files in the encodings that users save, and input that Docker Swarm and Compose read differently.

use super::*;

const USES_ENV_FILE: &str = "services: {web: {image: i, env_file: a.env}}";

fn options(files: &[(&str, &[u8])]) -> LoadOptions {
    let access: MemoryFiles = files.iter().copied().collect();
    LoadOptions { name: Some("shop".into()), ..LoadOptions::new(access) }
}

fn container(options: &LoadOptions) -> ContainerSpec {
    first_service_spec(crate::load(options).unwrap()).task.unwrap().container.unwrap()
}

fn error(options: &LoadOptions) -> String {
    crate::load(options).unwrap_err().to_string()
}

#[test]
fn every_encoding_with_a_mark_gives_the_same_stack() {
    let files = [
        (
            "compose.yaml",
            "include: [b.yaml]\nservices:\n  a: {image: i, user: $U, env_file: a.env, secrets: [s]}\n\
             secrets: {s: {file: secret}}\n",
        ),
        ("b.yaml", "services:\n  b: {image: i, label_file: a.env}\n"),
        (".env", "U='jö\nrg'\n"),
        ("a.env", "A=größe\n"),
    ];
    let secret = b"\xef\xbb\xbfexact\r\n";
    let load_as = |encode: fn(&str) -> Vec<u8>| {
        let encoded = files.map(|(name, text)| (name, encode(text)));
        let mut files: Vec<_> = encoded.iter().map(|(name, data)| (*name, &data[..])).collect();
        files.push(("secret", secret));
        let stack = crate::load(&options(&files)).unwrap();
        assert_eq!(stack.secrets[0].spec.data, secret);
        stack.services
    };

    fn windows(text: &str) -> String {
        format!("\u{feff}{}", text.replace('\n', "\r\n"))
    }
    let clean = load_as(|text| text.into());
    assert_eq!(load_as(|text| windows(text).into()), clean);
    assert_eq!(
        load_as(|text| windows(text).encode_utf16().flat_map(u16::to_le_bytes).collect()),
        clean
    );
    assert_eq!(
        load_as(|text| windows(text).encode_utf16().flat_map(u16::to_be_bytes).collect()),
        clean
    );
}

#[test]
fn bytes_that_are_not_text_are_allowed_only_in_comments() {
    let valid: [(&str, &[u8]); 3] = [
        ("compose.yaml", b"# \xf6\nservices: {web: {image: i, user: $U, env_file: a.env}} # \xf6"),
        (".env", b"# \xf6\nU=u # \xf6"),
        ("a.env", b"# \xf6\nA=a"),
    ];
    let loaded = container(&options(&valid));
    assert_eq!((&*loaded.user, &*loaded.env[0]), ("u", "A=a"));

    let invalid: [(&str, &[u8], &str); 4] = [
        (
            "compose.yaml",
            b"services:\n  web:\n    command: |\n      a\n      \xf6",
            "compose.yaml:5:",
        ),
        ("compose.yaml", b"#\0\n\0a\0:\0", "compose.yaml:1:"),
        (".env", b"# \xf6\nU=\xf6", ".env:2:"),
        ("a.env", b"\n\nA=\xf6", "a.env: line 3:"),
    ];
    for (name, data, place) in invalid {
        let files = valid.map(|file| if file.0 == name { (name, data) } else { file });
        let error = error(&options(&files));
        assert!(error.contains(place) && error.ends_with(swarm_text::NotText::REASON), "{error}");
    }
}

#[test]
fn syntax_error_names_a_no_break_space() {
    let text = "services:\n  web:\u{a0}x\n    image: i\n";
    let error = error(&options(&[("compose.yaml", text.as_bytes())]));
    assert!(error.contains("no-break space on line 2"), "{error}");
}

#[test]
fn format_selects_the_syntax_of_an_env_file() {
    let env_file = b"NAME=main\nPORT=8080 # web\nPEER=${NAME}\n";
    let with_format = |format: &str| {
        let text = USES_ENV_FILE.replace("a.env", &format!("[{{path: a.env, {format}}}]"));
        options(&[("compose.yaml", text.as_bytes()), ("a.env", env_file)])
    };

    let verbatim = ["NAME=main", "PEER=${NAME}", "PORT=8080 # web"];
    assert_eq!(container(&with_format("format: raw")).env, verbatim);
    assert_eq!(
        container(&with_format("format: compose")).env,
        ["NAME=main", "PEER=main", "PORT=8080"]
    );
    let error = error(&with_format(""));
    assert!(error.contains("a.env: line 2: the comment is part of the value"), "{error}");
    assert!(error.contains("format: compose") && !error.contains("8080"), "{error}");
}

/// The files may have been deployed before the ambiguity was an error.
#[test]
fn ambiguous_files_are_rejected_unless_they_are_already_deployed() {
    let with_user = |user: &str| format!("services: {{web: {{image: i, user: '{user}'}}}}");
    for (compose, other, text, remedy, value) in [
        (with_user("$U-x"), ".env", "U=u", "write ${U}-", "u"),
        (with_user("${N:-$U/x}"), ".env", "U=u", "write ${U}", "$U/x"),
        (with_user("${N:-a$$b}"), ".env", "", "single dollar sign", "a$$b"),
        (with_user("a$U"), ".env", "U= #x7k", "single quotes", "a"),
        (USES_ENV_FILE.into(), "a.env", "A='a'", "format: raw", "A='a'"),
        (
            with_user("a"),
            "compose.override.yaml",
            "services: {web: {user: b}}",
            "COMPOSE_FILE",
            "b",
        ),
    ] {
        let options = options(&[("compose.yaml", compose.as_bytes()), (other, text.as_bytes())]);
        let error = error(&options);
        assert!(error.contains(remedy) && error.lines().count() == 1, "{error}");

        let options = LoadOptions { already_deployed: true, ..options };
        assert_eq!(crate::load(&options).unwrap().warnings, [error]);
        let deployed = container(&options);
        assert_eq!(deployed.user + &deployed.env.concat(), value);
    }
}

#[test]
fn compose_file_variable_states_whether_the_override_file_applies() {
    for (list, user) in [("compose.yaml", "a"), ("compose.yaml:compose.override.yaml", "b")] {
        let options = options(&[
            ("compose.yaml", b"services: {web: {image: i, user: a}}"),
            ("compose.override.yaml", b"services: {web: {user: b}}"),
            (".env", format!("COMPOSE_FILE={list}").as_bytes()),
        ]);
        assert_eq!(container(&options).user, user);
    }
}
