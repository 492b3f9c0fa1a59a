use super::*;

const SHOP: &str = "\
# The shop: Bücher
services:
  web:
    image:   'shop:${TAG}'  # pinned by CI
    environment:
      # Verbose for now.
      - LEVEL=debug
      - OPTIONAL
    x-http: shop.test:8080

  # The database.
  db:
    image: mariadb
";

fn find(text: &str) -> Result<ServiceFile, SettingsError> {
    ServiceFile::find(&[("compose.yaml".to_owned(), text.to_owned())].into(), "shop", "shop_web")
}

/// Applies changes such as `image=nginx`. A name without a value removes the setting.
fn change(text: &str, changes: &[&str]) -> Result<String, SettingsError> {
    let mut file = find(text)?;
    let mut wanted = file.settings();
    for (name, value) in changes.iter().map(|change| split_variable(change)) {
        wanted.remove(name);
        wanted.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }
    file.change(&wanted)?;
    assert_eq!(find(&file.text)?.settings(), wanted);
    Ok(file.text)
}

#[test]
fn reads_values_without_interpolation() {
    let settings = find(SHOP).unwrap().settings();
    let lines: Vec<_> = settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(
        lines.join(" "),
        "domain=shop.test:8080 environment.LEVEL=debug environment.OPTIONAL= image=shop:${TAG}"
    );
}

#[test]
fn keeps_comments_formatting_and_line_endings() {
    let changes =
        ["image=shop:2", "environment.OPTIONAL", "environment.A=b", "replicas=3", "memory=512M"];
    let deploy = "    deploy:\n      resources:\n        limits:\n          memory: 512M\n      \
                  replicas: 3\n";
    let expected = SHOP
        .replace("${TAG}", "2")
        .replace("OPTIONAL", "A=b")
        .replace(":8080\n", &format!(":8080\n{deploy}"));
    assert_eq!(change(SHOP, &changes).unwrap(), expected);

    let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert_eq!(change(&windows(SHOP), &changes).unwrap(), windows(&expected));

    let undone = change(&expected, &["replicas", "memory"]).unwrap();
    assert_eq!(undone, expected.replace(deploy, ""));
}

#[test]
fn edits_each_syntax_in_place() {
    for (before, edit, after) in [
        ("{image: a}", "replicas=2", "{image: a, deploy: {replicas: 2}}"),
        ("{image: a, deploy: {} }", "replicas=2", "{image: a, deploy: {replicas: 2} }"),
        ("{image: a, scale: 1}", "replicas=2", "{image: a, scale: 2}"),
        ("{mem_limit: 1g, image: a}", "memory", "{image: a}"),
        ("{image: a}", "image=${B}", "{image: \"${B}\"}"),
        ("{environment: [A=1, B=2] }", "environment.B", "{environment: [A=1] }"),
        ("{environment: {A: 1}}", "environment.A=no", "{environment: {A: \"no\"}}"),
        ("{x-http: [{host: a, port: 1}]}", "domain=b", "{x-http: [{host: b, port: 1}]}"),
        ("{x-http: [a, b]}", "domain=c", "{x-http: [c, b]}"),
        ("{image: a, x-http: {host: a, port: 1}}", "domain", "{image: a}"),
        ("\n    deploy:\n    image: a", "replicas=2", "\n    deploy: {replicas: 2}\n    image: a"),
        ("\n    image: # none\n    a: b", "image=a", "\n    image: a # none\n    a: b"),
        ("\n    image: |\n      a\n\n    a: b", "image=c", "\n    image: c\n\n    a: b"),
        ("\n    a:\n    b:", "image=c", "\n    a:\n    b:\n    image: c"),
        ("\n    a: |\n      b\n", "image=c", "\n    a: |\n      b\n    image: c\n"),
        ("\n    <<: {image: a}", "image=b", "\n    <<: {image: a}\n    image: b"),
    ] {
        let file = |service: &str| format!("services:\n  web: {service}\n# end\n");
        assert_eq!(change(&file(before), &[edit]).ok(), Some(file(after)), "{before}: {edit}");
    }
}

#[test]
fn value_cannot_add_yaml() {
    for value in ["a\n    privileged: true", "a, b]", "*a", "a # b", "'\"\\", "", "null", "a: b"] {
        for text in [SHOP, "services: {web: {image: a, environment: [LEVEL=a]}}"] {
            let changes = [format!("image={value}"), format!("environment.LEVEL={value}")];
            change(text, &changes.each_ref().map(String::as_str)).unwrap();
        }
    }
}

#[test]
fn rejects_edit_with_other_effects() {
    for (text, edit) in [
        ("services: {web: &a {image: a}, db: *a}", "image=b"),
        ("services: {db: &a {image: a}, web: *a}", "image=b"),
        ("services: {web: {image: &a a}, db: {image: *a}}", "image=b"),
        ("services: {web: {<<: {environment: [A=1]}}}", "environment.B=2"),
        ("services: {web: {<<: {cpus: 1}, cpus: 2}}", "cpus"),
    ] {
        assert!(matches!(change(text, &[edit]), Err(SettingsError::Ambiguous { .. })), "{text}");
    }
}

#[test]
fn requires_exactly_one_definition() {
    assert!(matches!(find("services: {db: {}}"), Err(SettingsError::Undefined(_))));
    assert!(matches!(find("services: {web: {extends: db}}"), Err(SettingsError::Merged(_))));

    let files = ["a.yaml", "b.yaml"].map(|name| (name.to_owned(), SHOP.to_owned())).into();
    assert!(matches!(ServiceFile::find(&files, "shop", "shop_web"), Err(SettingsError::Merged(_))));
}
