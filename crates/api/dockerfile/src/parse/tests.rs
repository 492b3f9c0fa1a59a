use std::time::Duration;

use super::*;
use crate::lines;

fn parse_line(text: &str) -> Result<Instruction> {
    instruction(&lines::parse(text).unwrap().lines[0], '\\')
}

fn strings(values: &[&str]) -> Vec<String> {
    values.iter().map(|value| (*value).to_owned()).collect()
}

#[test]
fn parses_exec_and_shell_form_commands() {
    let exec = Command::Exec(strings(&["a", "b c"]));
    assert_eq!(parse_line(r#"cmd ["a", "b c"]"#), Ok(Instruction::Cmd(exec)));
    let shell = Command::Shell("[ -f x ] && y".into());
    assert_eq!(parse_line("ENTRYPOINT [ -f x ] && y"), Ok(Instruction::Entrypoint(shell)));
}

#[test]
fn parses_both_env_and_label_forms() {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let env = Instruction::Env(vec![pair("a", "b c  d")]);
    assert_eq!(parse_line("ENV a b c  d"), Ok(env));
    let label = Instruction::Label(vec![pair("a", "1"), pair("\"b c\"", "'d e'")]);
    assert_eq!(parse_line("LABEL a=1 \"b c\"='d e'"), Ok(label));
    assert!(parse_line("ENV a=1 b").unwrap_err().to_string().contains("find ="));
    assert!(parse_line("ENV a").unwrap_err().to_string().contains("two arguments"));
}

#[test]
fn parses_copy_sources_target_and_flags() {
    let text = "COPY --from=x --chown=1:2 --link --exclude=*.md --exclude=b a b /c/";
    let Ok(Instruction::Copy(copy)) = parse_line(text) else { panic!("expected COPY") };
    assert_eq!((copy.from.as_deref(), copy.chown.as_deref()), (Some("x"), Some("1:2")));
    assert!(copy.link && !copy.parents);
    assert_eq!((copy.exclude.len(), copy.sources.len(), copy.target.as_str()), (2, 2, "/c/"));
    let Ok(Instruction::Add(add)) = parse_line("ADD <<A b /c\nx\nA") else {
        panic!("expected ADD")
    };
    assert!(matches!(&add.sources[0], Source::Heredoc(heredoc) if heredoc.content == "x\n"));
    let Ok(Instruction::Add(add)) = parse_line("ADD --keep-git-dir git://a /b") else {
        panic!("expected ADD")
    };
    assert!(add.keep_git_dir && parse_line("COPY --keep-git-dir a b").is_err());
    assert!(parse_line("COPY a").unwrap_err().to_string().contains("at least two"));
    assert!(parse_line("COPY --chekcsum=1 a b").unwrap_err().to_string().contains("--chekcsum"));
    assert!(
        parse_line("COPY --from=$x a b")
            .unwrap_err()
            .to_string()
            .contains("not supported for --from")
    );
}

#[test]
fn parses_healthcheck_durations_and_command() {
    let text = "HEALTHCHECK --interval=1m30s --timeout=500ms --retries=2 CMD curl x";
    let Ok(Instruction::Healthcheck(Some(check))) = parse_line(text) else {
        panic!("expected HEALTHCHECK")
    };
    assert_eq!(check.interval, Some(Duration::from_secs(90)));
    assert_eq!((check.timeout, check.retries), (Some(Duration::from_millis(500)), Some(2)));
    assert_eq!(check.command, Command::Shell("curl x".into()));
    assert_eq!(parse_line("HEALTHCHECK NONE"), Ok(Instruction::Healthcheck(None)));
    assert!(
        parse_line("HEALTHCHECK --interval=5 CMD x").unwrap_err().to_string().contains("1m30s")
    );
}

#[test]
fn parses_run_mounts_and_heredocs() {
    let text = "RUN --mount=type=cache,target=/c --mount=type=tmpfs,target=/t --network=none a";
    let Ok(Instruction::Run(run)) = parse_line(text) else { panic!("expected RUN") };
    assert_eq!((run.mounts.len(), run.network.as_deref()), (2, Some("none")));
    assert_eq!(run.command, Command::Shell("a".into()));
    let Ok(Instruction::Run(run)) = parse_line("RUN <<E\na\nE") else { panic!("expected RUN") };
    assert_eq!(run.heredocs[0].content, "a\n");
    assert!(parse_line("RUN --device=x a").unwrap_err().to_string().contains("--device"));
}

#[test]
fn accepts_the_spellings_that_buildkit_accepts() {
    for (text, plain) in [
        ("COPY --from=\"x\" --link=TRUE a b", "COPY --from=x --link a b"),
        ("COPY --from= a b", "COPY a b"),
        ("HEALTHCHECK --interval=0 CMD x", "HEALTHCHECK --interval=0s CMD x"),
    ] {
        assert_eq!(parse_line(text).unwrap(), parse_line(plain).unwrap(), "{text}");
    }
}

#[test]
fn trigger_includes_its_heredocs() {
    let trigger = "RUN <<E\na\nE";
    assert_eq!(parse_line(&format!("ONBUILD {trigger}")), Ok(Instruction::Onbuild(trigger.into())));
}

#[test]
fn rejects_invalid_instructions() {
    for (text, expected) in [
        ("RUNN a", "unknown instruction: RUNN"),
        ("SHELL bash", "JSON form"),
        ("ONBUILD FROM a", "isn't allowed as an ONBUILD trigger"),
        ("ONBUILD ONBUILD RUN a", "chaining"),
        ("WORKDIR", "at least one argument"),
        ("USER --x a", "unknown flag for USER: --x"),
        ("HEALTHCHECK curl", "unknown type"),
        ("HEALTHCHECK CMD []", "missing command"),
        ("COPY a <<E\nb\nE", "heredoc as a destination"),
        ("CMD [\"a\", 1]", "only strings, not 1"),
        ("COPY --chown=1 --chown=2 a b", "duplicate flag: --chown"),
    ] {
        let error = parse_line(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
