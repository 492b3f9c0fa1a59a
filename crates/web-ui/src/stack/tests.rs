use swarm_api::stack::IMAGE_LABEL;
use swarm_client::deploy::ServiceBuild;
use swarm_client::image::image_mut;
use swarm_rpc::prelude::*;
use swarm_stack_source::{ConvertRequest, ConvertedStack, ServiceSettings};

use super::draft::{Draft, DraftFiles};
use super::*;
use crate::cluster::ClusterState;
use crate::permissions::Permissions;

const XSS_PAYLOAD: &str = "</textarea>\"><script>";

fn file(name: &str, text: &str) -> ComposeFile {
    ComposeFile { name: name.into(), text: text.into(), ..ComposeFile::default() }
}

fn fields(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn followed_stack(state: SyncState) -> GetStackResponse {
    let failure = Some(SyncError { message: XSS_PAYLOAD.into(), ..Default::default() });
    let status = Some(FollowStatus { state: state.into(), failure, ..Default::default() });
    let url = XSS_PAYLOAD.to_owned();
    let spec = Some(FollowSpec { url: url.clone(), known_hosts: url, ..Default::default() });
    let revision =
        |number| StackRevision { number, author: XSS_PAYLOAD.into(), ..Default::default() };
    GetStackResponse {
        revisions: vec![revision(1), revision(2)],
        sources: vec![file(XSS_PAYLOAD, XSS_PAYLOAD)],
        variables: vec![XSS_PAYLOAD.into()],
        follow: Some(StackFollow { spec, status, ..Default::default() }),
        ..Default::default()
    }
}

#[test]
fn offers_only_controls_that_the_role_may_use() {
    let operator = |stack: &str| Permissions::new(ClientRole::Operator, vec![stack.to_owned()]);
    let host_stack_operator = swarm_api::ApiClient {
        role: ClientRole::Operator.into(),
        stacks: vec!["shop".into()],
        host_stacks: vec!["shop".into()],
        ..Default::default()
    };
    let stack = followed_stack(SyncState::Suspended);
    for (permissions, expected) in [
        (Permissions::admin(), [true, true, true, true, true]),
        (operator("shop"), [true; 5]),
        (Permissions::of(&host_stack_operator), [false; 5]),
        (operator("blog"), [false; 5]),
        (Permissions::viewer(), [false; 5]),
    ] {
        let html = [
            summary::status(&ClusterState::default(), "shop", &stack, &permissions),
            history::table("shop", &stack, permissions.may_change("shop")),
            git::render("shop", &stack, &permissions),
        ];
        let html = html.map(Html::into_string).concat();
        let controls = ["/edit", "/remove", "/rollback?revision=1", "/unfollow", "/resume"];
        assert_eq!(controls.map(|path| html.contains(path)), expected, "{permissions:?}");
    }
}

#[test]
fn escapes_files_and_repository_data() {
    let (stack, admin) = (followed_stack(SyncState::Failed), Permissions::admin());
    let spec = stack.follow.clone().unwrap().spec.unwrap();
    let names = ["image".to_owned(), format!("environment.{XSS_PAYLOAD}")];
    let values = names.map(|name| (name, XSS_PAYLOAD.to_owned())).into();
    let file = ServiceSettings { file: XSS_PAYLOAD.into(), text: String::new(), settings: values };
    for markup in [
        settings::form("shop", "shop_web", &stack, &file),
        variables::render("shop", &stack, &admin),
        variables::render("shop", &stack, &Permissions::viewer()),
        source::render(&stack, 0),
        source_diff::render(&[], &stack.sources),
        editor::for_stack("shop", &stack, &admin),
        history::table("shop", &stack, true),
        git::render("shop", &stack, &admin),
        follow::form("shop", &spec, &admin),
    ] {
        let html = markup.into_string();
        assert!(!html.contains("<script") && html.contains("&lt;script"), "{html}");
    }
}

#[test]
fn diff_shows_changed_lines_with_context_and_whole_files() {
    let text: String = (1..=20).map(|number| format!("line {number}\n")).collect();
    let before = [file("a.yaml", &text), file("same.yaml", "s"), file("old.yaml", "gone")];
    let after = [file("a.yaml", &text.replace("line 10", "ten")), file("same.yaml", "s")];
    let html = source_diff::render(&before, &after).into_string();
    for expected in ["data-old=\"10\"><del>- line 10<", "<ins>+ ten<", "line 7<", "<del>- gone<"] {
        assert!(html.contains(expected), "{expected}: {html}");
    }
    assert!(!html.contains("line 6<") && !html.contains("same.yaml"), "{html}");
    let renamed = source_diff::render(&[file("<stdin>", "a")], &[file("b.yaml", "a")]);
    assert!(renamed.into_string().contains("unchanged"));
}

#[test]
fn parses_draft_and_rejects_ambiguous_input() {
    let valid = [("stack", "shop"), ("name", "b.yaml"), ("kind", "compose"), ("text", "b")];
    let parse = |extra: &[(&str, &str)]| Draft::parse(&fields(&[&valid[..], extra].concat()));
    let env_file = [("name", "a.env"), ("kind", "referenced"), ("text", "A=1")];
    let draft = parse(&[&env_file[..], &[("profiles", "a, b")]].concat()).unwrap();
    let DraftFiles::Submitted(ConvertRequest { options, contents }) = draft.files else {
        panic!("expected the files of the editor");
    };
    assert_eq!((options.files, contents.len()), (vec!["b.yaml".to_owned()], 2));
    let changes = parse(&[("variables", "# a\nA=b=c\n\nB=")]).unwrap().variables;
    assert_eq!(changes.set, [("A".into(), "b=c".into()), ("B".into(), String::new())].into());
    assert_eq!(options.profiles, ["a", "b"]);
    let error = parse(&[("variables", "A=1\nhunter2")]).err().unwrap();
    assert_eq!(error.to_string(), "variables, line 2: expected NAME=VALUE");
    assert!(parse(&valid[1..]).is_err(), "file names should be unique");
    assert!(Draft::parse(&fields(&[&valid[..1], &env_file[..]].concat())).is_err());
}

#[test]
fn pasted_variables_have_the_syntax_of_dotenv() {
    let parse = |text| form::variable_changes(form::Fields(&fields(&[("variables", text)])));
    let changes = parse("export A=\"a b\" # c\r\nB=#x7k  \r\nC='$A'\r\nD=${A}\r\n").unwrap();
    assert_eq!(Vec::from_iter(changes.set.values()), ["a b", "#x7k", "$A", "a b"]);

    for unclear in ["A=1\nB= #x7k", "A=1\nB=${STORED}", "A=1\nB='x7k"] {
        let error = parse(unclear).unwrap_err().to_string();
        assert!(error.starts_with("variables, line 2: ") && !error.contains("x7k"), "{error}");
    }
}

#[test]
fn empty_field_keeps_stored_variable() {
    let rows = [("variable", "A"), ("value", ""), ("variable", "B"), ("value", "2")];
    let submitted = fields(&[&rows[..], &[("remove_variable", "C")]].concat());
    let changes = form::variable_changes(form::Fields(&submitted)).unwrap();
    assert_eq!(changes.set, [("B".into(), "2".into())].into());
    assert_eq!(changes.remove, ["C"]);
}

#[test]
fn parses_settings_form() {
    let parse = |pairs: &[(&str, &str)]| settings::parse(form::Fields(&fields(pairs)));
    let row = [("environment_name", "A"), ("environment_value", "")];
    let parsed = parse(&[&row[..], &[("image", " a "), ("cpus", "")]].concat()).unwrap();
    assert_eq!(Vec::from_iter(parsed.keys()), ["environment.A", "image"]);
    assert_eq!(parsed["image"], "a");
    assert!(parse(&[row, row].concat()).is_err());
}

#[test]
fn parses_follow_form() {
    let form = [("stack", "shop"), ("paths", "a.yaml\r\n\r\n b.yaml"), ("allow", "port=25")];
    let request = follow::parse(&fields(&form)).unwrap();
    let spec = request.spec.unwrap();
    assert_eq!(spec.paths, ["a.yaml", "b.yaml"]);
    assert!(request.allow == ["port=25"] && !spec.prune);
    for invalid in [("interval", "soon"), ("variables", "A")] {
        assert!(follow::parse(&fields(&[invalid])).is_err(), "{invalid:?}");
    }
}

#[test]
fn built_service_keeps_its_image() {
    let spec = |image: &str| {
        let labels = [(IMAGE_LABEL.to_owned(), image.to_owned())].into();
        let annotations = Some(Annotations { name: "shop_web".into(), labels });
        let mut spec = ServiceSpec { annotations, ..Default::default() };
        image.clone_into(image_mut(&mut spec));
        Some(spec)
    };
    let mut stack = ConvertedStack { builds: vec![ServiceBuild::default()], ..Default::default() };
    stack.spec.services.push(ServiceDeclaration { spec: spec("shop-web"), ..Default::default() });
    assert!(deployer::keep_built_images(&mut stack, &[]).is_err());
    let existing = Service { spec: spec("shop-web@sha256:1"), ..Default::default() };
    deployer::keep_built_images(&mut stack, std::slice::from_ref(&existing)).unwrap();
    assert_eq!(stack.spec.services[0].spec, existing.spec);
}
