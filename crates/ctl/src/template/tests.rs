//! Templates are filled in as Go fills them in.

use serde::Deserialize;
use serde_json::json;

use super::*;

/// Templates with what Go's text/template makes of them: `golden.go` writes it.
const GOLDEN: &str = include_str!("golden.json");

#[derive(Deserialize)]
struct Golden {
    data: Json,
    cases: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    template: String,
    /// Nothing if Go refuses the template.
    output: Option<String>,
}

fn render(source: &str, kind: DataKind, object: &Json) -> Result<String> {
    Template::parse(source, kind)?.render(object)
}

#[test]
fn output_matches_go_templates() {
    let golden: Golden = serde_json::from_str(GOLDEN).unwrap();
    let mut mismatches = Vec::new();
    for Case { template, output } in &golden.cases {
        let actual = render(template, DataKind::Object, &golden.data);
        if actual.as_ref().ok() != output.as_ref() {
            mismatches.push(format!("{template}\n  Go: {output:?}\n  here: {actual:?}"));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    assert!(golden.cases.iter().any(|case| case.output.is_some()));
}

#[test]
fn unknown_field_error_lists_available_fields() {
    let object = json!({"Name": "x", "Spec": {"Labels": {"a": "1"}}});
    let error_for =
        |source: &str| render(source, DataKind::Object, &object).unwrap_err().to_string();
    assert_eq!(error_for("{{.Nmae}}"), "template: no field \"Nmae\" (there are: Name, Spec)");
    assert_eq!(
        error_for("{{.UpdateStatus.State}}"),
        "template: UpdateStatus is not set, so it has no field \"State\": ask first, with \
         {{if .UpdateStatus}}"
    );
    assert!(
        error_for("{{range .Spec}}").starts_with("template: --format:1"),
        "{}",
        error_for("{{range .Spec}}")
    );
    assert_eq!(error_for("{{uper .Name}}"), "template: function \"uper\" not defined");
}

#[test]
fn omitted_fields_resolve_to_zero_values() {
    let object = json!({"Id": "x", "Spec": {"Labels": {"a": "1"}}});
    let output_for = |source: &str| render(source, DataKind::Object, &object).unwrap();
    assert_eq!(
        output_for("{{if .State}}{{.State}}{{end}}{{range .Mounts}}a{{end}}{{.Hostname}}"),
        ""
    );
    assert_eq!(output_for("{{if .Spec.Global}}global{{else}}replicated{{end}}"), "replicated");
    assert_eq!(output_for("{{.ID}} {{.Id}} {{.Spec.Labels.b}} {{json .}}"), {
        r#"x x <no value> {"Id":"x","Spec":{"Labels":{"a":"1"}}}"#
    });
}

#[test]
fn row_exposes_labels_and_hides_table_fields() {
    let row =
        json!({"ID": "x", "_ID": "x *", "Labels": "a=1", "_Labels": {"a": "1"}, "Note": null});
    let output_for = |source: &str| render(source, DataKind::Row, &row).unwrap();
    assert_eq!(output_for(r#"{{.Label "a"}}|{{.Label "b"}}|{{.Note}}|\t{{upper .ID}}"#), "1|||\tX");
    assert_eq!(output_for("{{json .}}"), r#"{"ID":"x","Labels":"a=1","Note":""}"#);
    // All fields of a row are there.
    assert!(render("{{.Mounts}}", DataKind::Row, &row).is_err());
}

#[test]
fn header_ignores_cell_functions() {
    let source = r#"{{upper .Name}}\t{{truncate .ID 1}}\t{{.Label "com.docker.a-b"}}"#;
    let heading = |name: &str| format!("the {name}");
    let template = Template::parse(source, DataKind::Row).unwrap();
    assert_eq!(template.render_header(heading).unwrap(), "the Name\tthe ID\ta b");
}

#[test]
fn runaway_templates_are_aborted() {
    let endless = r#"{{define "a"}}{{template "a" .}}{{end}}{{template "a" .}}"#;
    assert!(render(endless, DataKind::Row, &json!({})).is_err());
    let twice = r#"{{define "a"}}{{template "a" .}}{{template "a" .}}{{end}}{{template "a" .}}"#;
    assert!(render(twice, DataKind::Row, &json!({})).is_err());
    let halving = concat!(
        r#"{{define "a"}}{{if .}}{{template "a" (slice . 1)}}"#,
        r#"{{template "a" (slice . 1)}}{{end}}{{end}}{{template "a" .N}}"#,
    );
    let error = render(halving, DataKind::Row, &json!({"N": "x".repeat(40)})).unwrap_err();
    assert!(error.to_string().contains("call each other"), "{error}");
    let long = "{{range .N}}{{range $.N}}{{range $.N}}{{range $.N}}{{end}}{{end}}{{end}}{{end}}";
    assert!(render(long, DataKind::Row, &json!({"N": vec![0; 100]})).is_err());
}
