//! The variables of `x-variables`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;

const COMPOSE: &str = "
x-variables:
  PASSWORD: {generate: password}
  HEX: {generate: hex, length: 7}
  KEY: {generate: base64, bytes: 10}
  ID: {generate: uuid}
  TOKEN: {generate: jwt, key: PASSWORD, claims: {role: anon, exp: 1893456000}}
services:
  db: {image: i, environment: ['URL=pg://app:${PASSWORD}@db', HEX, 'PRICE=$$5']}
secrets: {key: {environment: KEY}}
";
/// `TOKEN` for the password `secret`, signed with `openssl dgst -sha256 -hmac secret`.
const TOKEN: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJleHAiOjE4OTM0NTYwMDAsInJvbGUiOiJhbm9uIn0.\
    zwthyNNTO1Yfm6hLVjAsaNL2GzE8pBGEmQRkf0ud14U";

fn options(files: &[(&str, &str)]) -> LoadOptions {
    let access = MemoryFiles::from_iter(files.iter().copied());
    LoadOptions { name: Some("shop".into()), ..LoadOptions::new(access) }
}

fn environment(stack: &Stack) -> &[String] {
    &stack.services[0].spec.container().unwrap().env
}

#[test]
fn values_have_the_requested_form_and_are_random() {
    let options = options(&[("compose.yaml", COMPOSE)]);
    let stack = crate::load(&options).unwrap();
    let values = &stack.inputs.variables;
    assert_eq!(stack.inputs.generated_variables, ["HEX", "ID", "KEY", "PASSWORD"]);
    assert!(stack.warnings.is_empty(), "{:?}", stack.warnings);

    let password = &values["PASSWORD"];
    assert!(password.len() == 32 && password.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    assert!(values["HEX"].len() == 7 && u32::from_str_radix(&values["HEX"], 16).is_ok());
    assert_eq!(STANDARD.decode(&values["KEY"]).unwrap().len(), 10);
    assert_eq!(Vec::from_iter(values["ID"].split('-').map(str::len)), [8, 4, 4, 4, 12]);
    assert_eq!(&values["ID"][14..15], "4");

    assert!(environment(&stack).contains(&format!("URL=pg://app:{password}@db")));
    assert_eq!(stack.secrets[0].spec.data, values["KEY"].as_bytes());
    assert_ne!(crate::load(&options).unwrap().inputs.variables["PASSWORD"], *password);
}

#[test]
fn known_values_stay_and_a_token_follows_its_key() {
    let mut options = options(&[("compose.yaml", COMPOSE)]);
    let first = crate::load(&options).unwrap();
    options.fallback = first.inputs.clone();
    assert_eq!(crate::load(&options).unwrap(), first);

    options.variables.insert("PASSWORD".into(), "secret".into());
    assert_eq!(crate::load(&options).unwrap().inputs.variables["TOKEN"], TOKEN);

    options.variables.insert("TOKEN".into(), "other".into());
    let error = crate::load(&options).unwrap_err().to_string();
    assert!(error.contains("TOKEN is set, but is signed with PASSWORD"), "{error}");
}

#[test]
fn dotenv_can_use_a_value_but_not_empty_it() {
    let compose = "{x-variables: {A: {generate: hex}}, services: {db: {image: i, user: $USER}}}";
    let load_with = |dotenv| crate::load(&options(&[("compose.yaml", compose), (".env", dotenv)]));

    let stack = load_with("USER=u${A}").unwrap();
    let user = &stack.services[0].spec.container().unwrap().user;
    assert_eq!(*user, format!("u{}", stack.inputs.variables["A"]));
    assert!(stack.warnings.is_empty(), "{:?}", stack.warnings);

    let error = load_with("A=").unwrap_err().to_string();
    assert!(error.contains("x-variables.A: variable A is set, but empty"), "{error}");
}

#[test]
fn rendered_file_has_placeholders_and_deploys_the_same_stack() {
    let mut options = options(&[("compose.yaml", COMPOSE)]);
    let stack = crate::load(&options).unwrap();
    let rendered = crate::render(&options, true).unwrap();
    assert!(rendered.text.contains("pg://app:${PASSWORD}@db"), "{}", rendered.text);
    assert!(rendered.warnings.is_empty(), "{:?}", rendered.warnings);

    options.files = vec![Source::Stdin(rendered.text)];
    options.fallback = stack.inputs.clone();
    let reloaded = crate::load(&options).unwrap();
    assert_eq!(environment(&reloaded), environment(&stack));
    assert_eq!(reloaded.inputs.variables, stack.inputs.variables);
}

#[test]
fn section_with_anchors_remains_an_extension() {
    let text = "x-variables: &shared {A: b, nested: {c: d}}\nservices: {web: {image: i}}";
    assert!(load_text(text).unwrap().inputs.generated_variables.is_empty());
}

#[test]
fn invalid_entries_are_rejected() {
    for (entries, expected) in [
        ("A: {generate: 32}", "A.generate: must be one of password, hex, base64, uuid, jwt"),
        ("A: {generat: hex}", "A: expected a map such as {generate: password}"),
        ("A: {generate: hex}, B: text", "B: expected a map such as"),
        ("A: {generate: hex, length: 0}", "A.length: must be an integer from 1 to 1024"),
        ("A: {generate: base64, length: 8}", "A.length: unknown key: expected generate, bytes"),
        ("A-B: {generate: hex}", "A-B: invalid name"),
        ("A: {generate: jwt, key: A, claims: {}}", "A: invalid key \"A\""),
        ("A: {generate: jwt, key: B, claims: {a: '${B}'}}", "A.claims: cannot contain variables"),
    ] {
        let text = format!("x-variables: {{{entries}}}\nservices: {{web: {{image: i}}}}");
        let error = load_text(&text).unwrap_err().to_string();
        assert!(error.contains(&format!("x-variables.{expected}")), "{error}");
    }

    let files = [("compose.yaml", "include: [db.yaml]"), ("db.yaml", COMPOSE)];
    let error = crate::load(&options(&files)).unwrap_err().to_string();
    assert!(error.contains("cannot generate variables"), "{error}");
}
