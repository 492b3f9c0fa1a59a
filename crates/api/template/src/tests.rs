//! Tests for the templates of tasks.

use super::*;

fn context() -> Context {
    Context {
        service_name: "web".into(),
        service_labels: [("tier".to_owned(), "front".to_owned())].into(),
        task_slot: "10".into(),
        node_hostname: "edge".into(),
        ..Context::default()
    }
}

fn expand(template: &str, context: &Context) -> Result<String, TemplateError> {
    Expander::new(context).expand_value(template)
}

fn with_large_label() -> Context {
    Context { service_labels: [("a".to_owned(), "x".repeat(200_000))].into(), ..context() }
}

#[test]
fn expands_supported_syntax() {
    for (template, expected) in [
        ("{{.Service.Name}}-{{ .Task.Slot }}@{{.Node.Hostname}}", "web-10@edge"),
        ("{{index .Service.Labels \"tier\"}}{{.Service.Labels.tier}}", "frontfront"),
        ("{{index .Service.Labels `none`}}", ""),
        ("{{.Service.Labels}}", "map[tier:front]"),
        ("db.{{\"{{ .Extension }}\"}}", "db.{{ .Extension }}"),
        ("{{`{{\"}}`}}", "{{\"}}"),
        ("{{\"a\\\"\\n\"}}", "a\"\n"),
        ("a {{- /* why */ -}} b", "ab"),
        ("a {{- .Task.Slot -}} b", "a10b"),
        ("{{if eq .Task.Slot \"10\"}}ten{{else}}other{{end}}", "ten"),
        ("{{if .Node.ID}}a{{else if .Service.Name}}b{{else}}c{{end}}", "b"),
        ("{{if and .Service.Name (not .Node.ID)}}x{{end}}", "x"),
        ("{{if or .Node.ID (ne .Task.Slot \"1\" )}}x{{end}}", "x"),
        ("{{or .Node.ID \"none\"}}", "none"),
        ("{{\"\\x41\\u00e9\"}}", "Aé"),
        ("{{.Task.Slot | eq \"10\"}}", "true"),
        ("no } {placeholders}} {", "no } {placeholders}} {"),
    ] {
        assert_eq!(expand(template, &context()).as_deref(), Ok(expected), "{template}");
    }
}

#[test]
fn expands_only_env_value() {
    let entry = Expander::new(&context()).expand_env("{{.NotExpanded}}=x{{.Task.Slot}}");
    assert_eq!(entry.unwrap(), "{{.NotExpanded}}=x10");
}

#[test]
fn errors_suggest_escaped_form() {
    for (template, expected) in [
        ("{{ .Extension }}", "write {{\"{{.Extension}}\"}}"),
        ("{{env \"X\"}}", "write {{`{{env \"X\"}}`}}"),
        ("{{if .Node.ID}}{{.Nope}}{{end}}", "unknown placeholder {{.Nope}}"),
        ("{{range .Items}}x{{end}}", "unknown placeholder {{range .Items}}"),
        ("{{$x}}", "invalid placeholder {{$x}}: undefined variable"),
        ("{{}}", "unknown placeholder {{}}"),
        ("é{{.Task.ID}}\né {{(.Task.Slot}}", "unknown placeholder {{(.Task.Slot}}"),
        ("{{.Task.ID", "is not closed: write {{\"{{\"}}"),
        ("{{\"a}}", "is not closed"),
        ("{{if .Task.ID}}x", "line 1: missing {{end}} for {{if}}"),
        ("x{{end}}", "line 1: unexpected {{end}}"),
    ] {
        let error = check_value(template).unwrap_err().to_string();
        assert!(error.contains(expected), "{template}: {error}");
    }
    let deep = format!("{}{}{}", "{{if not ", "(".repeat(100_000), "}}");
    assert!(check_value(&deep).is_err());
    assert!(check_value(&"{{if .Task.ID}}".repeat(100_000)).is_err());
}

#[test]
fn deepest_accepted_template_fits_on_the_stack() {
    // Blocks and parentheses share the parser's limit of 100 levels.
    let call = format!("{}.Node.ID{}", "not (".repeat(81), ")".repeat(81));
    let chain = "{{else if .Node.ID}}".repeat(128);
    let template = |depth: usize| {
        let outer = "{{if .Task.Slot}}".repeat(depth - 1);
        let ends = "{{end}}".repeat(depth);
        format!("{outer}{{{{if .Node.ID}}}}{chain}{{{{else}}}}{{{{{call}}}}}{ends}")
    };

    let deepest = super::blocks::MAX_NESTED_BLOCKS;
    assert_eq!(expand(&template(deepest), &context()).as_deref(), Ok("true"));
    let error = check_value(&template(deepest + 1)).unwrap_err().to_string();
    assert!(error.contains("levels of nested blocks"), "{error}");
}

#[test]
fn file_templates_support_lookups() {
    let lookup = |source, name: &str| {
        let exists =
            [(LookupSource::Env, "X"), (LookupSource::Secret, "key")].contains(&(source, name));
        exists.then_some(&b"there"[..])
    };
    let expand_file = |template: &str| Expander::new(&context()).expand_file(template, &lookup);
    assert_eq!(expand_file("x={{env \"X\"}}{{env \"NOPE\"}}").as_deref(), Ok("x=there"));
    assert_eq!(expand_file("{{secret \"key\"}} {{.Task.Slot}}").as_deref(), Ok("there 10"));
    let missing = expand_file("{{config \"key\"}}").unwrap_err().to_string();
    assert!(missing.ends_with("the service has no config with the target \"key\""), "{missing}");
    assert_eq!(check_data(b"{{.Service.Labels.a}}{{if env \"X\"}}{{.Nope}}{{end}}"), Ok(()));
    assert!(check_data(b"{{config \"key\"}}{{.Nope}}").is_err());
}

#[test]
fn lookups_without_output_are_charged() {
    let long = vec![b'x'; 1 << 20];
    let lookup = |_, _: &str| Some(long.as_slice());
    for action in ["{{env \"X\"}}", "{{if secret \"s\"}}{{end}}"] {
        let error = Expander::new(&context()).expand_file(&action.repeat(5), &lookup).unwrap_err();
        assert_eq!(error, TemplateError::OverBudget(TASK_BUDGET), "{action}");
    }
}

#[test]
fn arguments_and_placeholders_are_limited() {
    let or = |count| format!("{{{{if or{}}}}}x{{{{end}}}}", " .Service.Labels".repeat(count));
    assert_eq!(expand(&or(200), &with_large_label()).as_deref(), Ok("x"));
    for template in [or(4000), or(200).repeat(300), "{{1}}".repeat(100_000)] {
        assert!(matches!(check_value(&template), Err(TemplateError::TooComplex { .. })));
    }
}

#[test]
fn quote_in_comment_or_character_literal_does_not_hide_actions() {
    let oversized = format!("{{{{or{}}}}}", " 1".repeat(4000));
    for quote in ["{{\n/* \" */}}", "{{-\t/* ` */}}", "{{/*/ \" */}}", "{{'''}}"] {
        assert_eq!(check_value(quote), Ok(()), "{quote}");
        let result = check_value(&format!("{quote}{oversized}{quote}"));
        assert!(matches!(result, Err(TemplateError::TooComplex { .. })), "{quote}");
        let result = check_value(&format!("{quote}{{{{end}}}}{quote}"));
        assert!(matches!(result, Err(TemplateError::Unbalanced(_))), "{quote}");
    }
}

#[test]
fn task_templates_share_one_budget() {
    let context = with_large_label();
    for entry in [
        "A={{.Service.Labels.a}}",
        "A={{.Service.Labels}}",
        "A={{if eq .Service.Labels.a .Service.Labels.a}}{{end}}",
        "A={{index .Service.Labels .Service.Labels.a}}",
    ] {
        let expander = Expander::new(&context);
        let expanded = (0..100).take_while(|_| expander.expand_env(entry).is_ok()).count();
        assert!((1..=TASK_BUDGET / 200_000).contains(&expanded), "{entry}: {expanded}");
    }
    let error = Expander::new(&context).expand_name("{{.Service.Labels.a}}").unwrap_err();
    assert_eq!(error, TemplateError::OverBudget(NAME_BUDGET));
}

#[test]
fn masks_each_placeholder() {
    assert_eq!(mask_placeholders("data-{{.Task.Slot}}").as_deref(), Ok("data-x"));
}

/// `golden.go` generates the expected outputs. `null` means that Go rejects the template.
#[test]
fn output_matches_go() {
    let cases: BTreeMap<String, Option<String>> =
        serde_json::from_str(include_str!("golden.json")).unwrap();
    let mut context = context();
    context.service_labels.insert("zone".into(), "a b".into());
    let mismatches: Vec<String> = cases
        .iter()
        .map(|(template, expected)| (template, expected, expand(template, &context)))
        .filter(|(_, expected, actual)| expected.as_ref() != actual.as_ref().ok())
        .map(|(template, expected, actual)| {
            format!("{template}\n  Go: {expected:?}\n  actual: {actual:?}")
        })
        .collect();
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn runaway_templates_exceed_the_budget() {
    let repeated_text = format!("{{{{range 100}}}}{}{{{{end}}}}", "x".repeat(100_000));
    for template in [
        "{{range 9223372036854775807}}{{end}}",
        "{{$x := \"x\"}}{{range 64}}{{$x = print $x $x}}{{end}}",
        "{{$x := \"x\"}}{{range 64}}{{$x = join $x $x $x}}{{end}}",
        "{{range 1000}}{{$x := printf \"%9999.9999f\" 1.0}}{{end}}",
        "{{define \"a\"}}{{if .}}{{template \"a\" slice . 1}}{{template \"a\" slice . 1}}{{end}}\
         {{end}}{{template \"a\" printf \"%50d\" 1}}",
        &repeated_text,
    ] {
        assert_eq!(expand(template, &context()), Err(TemplateError::OverBudget(TASK_BUDGET)));
    }
    let large_file = format!("{}{{{{1}}}}", "x".repeat(TASK_BUDGET));
    assert!(expand(&large_file, &context()).is_ok());
}
