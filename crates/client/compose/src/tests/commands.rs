//! Secrets whose data is the output of a command.

use super::*;

fn compose(command: &str) -> String {
    let command = serde_json::Value::from(command);
    format!("services: {{web: {{image: i}}}}\nsecrets: {{key: {{x-command: {command}}}}}")
}

/// Loads a stack with a secret from `command`, in a directory that has the file `data`.
fn load_with(access: impl FileAccess + 'static, command: &str) -> Result<Stack, ComposeErrors> {
    let dir = TestDir::new(&[("data", "hunter2\n")]);
    crate::load(&LoadOptions {
        name: Some("shop".into()),
        files: vec![Source::Stdin(compose(command))],
        project_directory: access.is_host().then(|| dir.path("")),
        variables: [("STORED".to_owned(), "; echo injected".to_owned())].into(),
        ..LoadOptions::new(access)
    })
}

#[test]
fn output_is_the_data_and_a_single_line_loses_its_end() {
    for (command, expected) in [
        ("cat data | head -n 1", &b"hunter2"[..]),
        (r"printf 'a \r\n'", &b"a "[..]),
        (r"printf 'a\nb\n'", &b"a\nb\n"[..]),
        (r"printf '\377\n'", &b"\xff\n"[..]),
        ("echo a${STORED}", &b"a"[..]),
    ] {
        let stack = load_with(HostCommands, command).unwrap();
        assert_eq!(stack.secrets[0].spec.data, expected, "{command}");
        assert!(stack.inputs.variables.is_empty());
    }
}

#[test]
fn failure_and_empty_or_endless_output_are_errors() {
    for (command, expected) in [
        ("cat data; exit 3", "exit status: 3"),
        ("echo", "invalid data size of 0 bytes"),
        ("exec yes", "is larger than"),
    ] {
        let error = load_with(HostCommands, command).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn no_other_access_runs_a_command() {
    let dir = TestDir::new(&[]);
    let command = format!("touch {}; echo a", dir.path("ran").display());

    let repository = ConfinedDirectory::open(&dir.path("")).unwrap();
    for result in [
        load_with(HostFiles, &command),
        load_with(MemoryFiles::default(), &command),
        load_with(repository, &command),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("--allow-commands"), "{error}");
    }

    // The web UI keeps the deployed data.
    let edited = load_with(PartialFiles(MemoryFiles::default()), &command).unwrap();
    assert!(edited.secrets[0].spec.data.is_empty());
    assert!(edited.warnings[0].ends_with("the current data is kept"), "{:?}", edited.warnings);

    assert!(!dir.path("ran").exists());
}
