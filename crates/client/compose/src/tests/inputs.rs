//! The record of a load's inputs, and loads that start from it.

use swarm_api::StackInputs;

use super::*;

const COMPOSE: &str = "
include: [db/compose.yaml]
services:
  web:
    image: nginx:${TAG:-1.27}
    env_file: [{path: app.env, format: compose}, {path: local.env, required: false}]
    environment: [API_KEY, 'NEVER=${NEVER}']
    volumes: ['./data:/data']
    secrets: [token]
secrets: {token: {environment: TOKEN}}
";

fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn record_repeats_the_conversion_without_the_machine() {
    let dir = TestDir::new(&[
        ("compose.yaml", COMPOSE),
        (".env", "TAG=1.28\nTOKEN=t\nUNUSED=1"),
        ("app.env", "URL=pg://${HOST}\nREGION"),
        ("db/compose.yaml", "services: {db: {image: 'db:${VERSION}', scale: 1}}"),
        ("db/.env", "VERSION=17"),
    ]);
    let shell = variables(&[("API_KEY", "k"), ("HOST", "h"), ("REGION", "r"), ("OTHER", "o")]);
    let stack = load(&[Source::File(dir.path("compose.yaml"))], &shell, "shop").unwrap();

    let inputs = &stack.inputs;
    assert_eq!(
        Vec::from_iter(inputs.variables.keys()),
        ["API_KEY", "HOST", "REGION", "TAG", "TOKEN"]
    );
    assert_eq!(Vec::from_iter(inputs.files.keys()), ["app.env", "db/.env"]);
    assert_eq!(inputs.missing_files, ["local.env"]);
    assert_eq!(inputs.default_replicas, ["shop_web"]);

    let files = stack.sources.iter().map(|file| (file.name.as_str(), file.text.as_str()));
    let options = LoadOptions {
        name: Some("shop".into()),
        fallback: inputs.clone(),
        ..LoadOptions::new(PartialFiles(files.collect()))
    };
    let repeated = crate::load(&options).unwrap();
    assert_eq!(repeated.inputs, stack.inputs);
    assert_eq!((repeated.services, repeated.secrets), (stack.services, stack.secrets));
}

#[test]
fn fallback_comes_last_and_values_of_a_commit_are_marked() {
    let compose = "services: {web: {image: i, user: '$A $B $C $URL'}}";
    let files = [("compose.yaml", compose), (".env", "A=dotenv\nB=dotenv\nURL=pg://${C}")];
    let old = variables(&[("A", "old"), ("B", "old"), ("C", "old")]);
    let options = LoadOptions {
        name: Some("shop".into()),
        variables: variables(&[("A", "set")]),
        fallback: StackInputs { variables: old, ..StackInputs::default() },
        ..LoadOptions::new(MemoryFiles::from_iter(files))
    };

    let stack = crate::load(&options).unwrap();

    assert_eq!(stack.services[0].spec.container().unwrap().user, "set dotenv old pg://old");
    assert_eq!(Vec::from_iter(stack.inputs.without_committed().variables.keys()), ["A", "C"]);
}
