//! Compares the decryption of files that the real `sops` creates with the output of `sops decrypt`.

use std::process::Command;

use support::{Outcome, find_tool};
use swarm_sops::{ErrorKind, Key, Options};
use tempfile::TempDir;

const YAML: &str = r#"# Head comment
db:
  # Nested comment
  password: "p: w #1"
  port: 5432
  ratio: 0.25
  enabled: true
  since: 2024-01-02T03:04:05Z
  empty: ""
  nothing: null
  none: {}
  host_unencrypted: {name: db, port: 0x10, on: false, ratio: 1.50, text: "12"}
hosts:
  # List comment
  - plain
  - [1, "2", "no", "*x", "it's", "tab\there", "grüße", "2024-01-02", "1:30", "1.2.3"]
  - name: entry
    pem: |
      first

      last
  - |-
    two
    lines
# Foot comment
---
second: document
"#;
const JSON: &str = r#"{
    "db": {"password": "a\"<b>\n\u00e9", "port": 5432, "on": false, "ratio": 0.5},
    "hosts": ["a", null, [], {"b_unencrypted": 1.0}], "empty": ""}"#;
const DOTENV: &str = "# Comment\npassword=a=b \"c\"\\nd\nEMPTY=\nport_unencrypted=1\n";
const INI: &str =
    "top = 1\n; Section comment\n[db]\n; Key comment\npassword = `a#b`\nport_unencrypted = 5\n";

struct Sops {
    dir: TempDir,
    key: Key,
}

impl Sops {
    fn new() -> Self {
        Self { dir: TempDir::new().expect("failed to create temp directory"), key: Key::generate() }
    }

    /// Runs `sops ARGS` on a file with `content`, and returns its exact output.
    fn run(&self, args: &[&str], name: &str, content: &[u8]) -> Vec<u8> {
        std::fs::write(self.dir.path().join(name), content).expect("failed to write file");
        let mut command = Command::new(find_tool("sops"));
        command.args(args).arg(name).current_dir(self.dir.path());
        command.env("SOPS_AGE_KEY", self.key.expose());
        let output = command.output().expect("failed to run sops");
        let stdout = output.stdout.clone();
        Outcome::from_output(format!("sops {args:?} {name}"), output).ok();
        stdout
    }

    fn encrypt(&self, flags: &[&str], name: &str, content: &[u8]) -> String {
        let other = Key::generate();
        let recipients = format!("{},{}", other.recipient(), self.key.recipient());
        let args = [&["--encrypt", "--age", &recipients], flags].concat();
        String::from_utf8(self.run(&args, name, content)).expect("SOPS files are text")
    }

    fn decrypt(&self, name: &str, text: &str, extract: &str) -> Result<Vec<u8>, swarm_sops::Error> {
        let options = Options { file_name: name, extract };
        swarm_sops::decrypt(text, std::slice::from_ref(&self.key), options)
    }
}

#[test]
#[ignore = "needs sops"]
fn sops_plaintext_equals_output_of_sops() {
    let sops = Sops::new();
    let cases: [(&str, &[u8], &[&str]); 12] = [
        ("a.yaml", YAML.as_bytes(), &[]),
        ("a.yaml", YAML.as_bytes(), &["--encrypted-regex", "^(password|pem)$"]),
        ("a.yaml", YAML.as_bytes(), &["--unencrypted-regex", "^db", "--mac-only-encrypted"]),
        ("a.yaml", YAML.as_bytes(), &["--encrypted-suffix", "s"]),
        ("a.yaml", YAML.as_bytes(), &["--encrypted-comment-regex", "Nested"]),
        ("a.json", JSON.as_bytes(), &[]),
        ("a.json", JSON.as_bytes(), &["--encrypted-regex", "password"]),
        ("a.json", br#"{"data": "not a binary file"}"#, &[]),
        ("a.env", DOTENV.as_bytes(), &[]),
        ("a.env", DOTENV.as_bytes(), &["--mac-only-encrypted"]),
        ("a.ini", INI.as_bytes(), &[]),
        ("a.bin", b"\x00\xff binary\n", &[]),
    ];
    for (name, content, flags) in cases {
        let encrypted = sops.encrypt(flags, name, content);
        assert!(swarm_spec::sops::is_encrypted(encrypted.as_bytes()));
        let expected = sops.run(&["--decrypt"], name, encrypted.as_bytes());
        let actual = sops.decrypt(name, &encrypted, "");
        let actual = actual.unwrap_or_else(|error| panic!("{flags:?}: {error}\n{encrypted}"));
        let [actual, expected] = [actual, expected].map(|data| data.escape_ascii().to_string());
        assert_eq!(actual, expected, "{name} {flags:?}");
    }
}

#[test]
#[ignore = "needs sops"]
fn sops_extracts_values_and_reports_modified_lines() {
    let sops = Sops::new();
    let text =
        sops.encrypt(&[], "a.yaml", b"a: one\nb: |\n  x\n  y\nc_unencrypted: 3\nd: [p, q]\n");
    let decrypt = |text: &str, extract: &str| sops.decrypt("a.yaml", text, extract);
    assert_eq!(decrypt(&text, "b").unwrap(), b"x\ny\n");
    assert_eq!(decrypt(&text, r#"["d"][1]"#).unwrap(), b"q");
    assert_eq!(decrypt(&text, "d").unwrap_err().kind, ErrorKind::NotScalar("d".into()));
    assert_eq!(decrypt(&text, "sops").unwrap_err().kind, ErrorKind::PathNotFound("sops".into()));

    let line_of = |part: &str| text.lines().position(|line| line.contains(part)).unwrap() + 1;
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let (mac, last) = (line_of("mac:"), lines[2..].concat());
    for (modified, line, kind) in [
        (text.replacen("b: ", "x: ", 1), 2, ErrorKind::Modified),
        (text.replacen("type:str", "type:int", 1), 1, ErrorKind::Modified),
        (format!("new: value\n{text}"), 1, ErrorKind::NotEncrypted),
        (text.replace("_unencrypted: 3", "_unencrypted: 4"), mac, ErrorKind::MacMismatch),
        ([lines[1], lines[0], &last].concat(), mac, ErrorKind::MacMismatch),
        (lines[1..].concat(), mac - 1, ErrorKind::MacMismatch),
        (format!("{text}    mac_only_encrypted: true\n"), mac, ErrorKind::MacMismatch),
    ] {
        assert_eq!(decrypt(&modified, ""), Err(swarm_sops::Error { line, kind }), "{modified}");
    }
    let error = swarm_sops::decrypt(&text, &[Key::generate()], Options::default()).unwrap_err();
    assert!(matches!(error.kind, ErrorKind::WrongKey(_)), "{error}");
    assert_eq!(error.line, line_of("recipient:"));

    // The MAC does not cover comments, so one must not become part of a block scalar.
    let injected = [lines[0], lines[1], "    # injected\n", &last].concat();
    let output = String::from_utf8(decrypt(&injected, "").unwrap()).unwrap();
    assert!(output.contains("b: \"x\\ny\\n\"\n"), "{output}");
}
