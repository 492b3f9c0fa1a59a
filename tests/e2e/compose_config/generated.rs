//! Generates a case for each merge rule and each way of combining two definitions of a service.

use super::Case;

/// A service key with its base value and overriding value. `@` stands for a digit that is unique to
/// the service.
const RULES: [(&str, &str, &str); 24] = [
    ("user", "a", "b"),
    ("command", "run a", "[run, b]"),
    ("entrypoint", "[a, b]", "c 'd e'"),
    ("environment", "[A=1, B=2, C=3]", "{B: x, C: , D: 4}"),
    ("labels", "{a: 1, b: 2}", "[b, c=3]"),
    ("sysctls", "[net.core.somaxconn=1]", "{net.core.somaxconn: 2, net.ipv4.tcp_syncookies: 0}"),
    ("ports", "['8@00-8@01:80-81', '90/udp']", "['8@01:81', '8@02:82/udp', '90/udp', 90]"),
    ("volumes", "['./a:/a', 'data:/b', '~/c:/c']", "['../x:/b:ro', {type: tmpfs, target: /d}]"),
    ("secrets", "[s1, {source: s2, target: t}]", "[{source: s1, target: t}, s2]"),
    ("configs", "[c1, {source: c2, target: /t}]", "[{source: c2, target: /c1}]"),
    ("networks", "{n1: {aliases: [a, b]}}", "{n1: {aliases: [b, c]}, n2: }"),
    ("depends_on", "{d1: {condition: service_healthy}}", "[d1, d2]"),
    ("healthcheck", "{test: a, retries: 2}", "{test: [CMD, b], interval: 1m30s}"),
    ("logging", "{driver: json-file, options: {max-size: 1m}}", "{options: {max-file: '2'}}"),
    ("logging", "{driver: json-file, options: {max-size: 1m}}", "{driver: local}"),
    ("ulimits", "{nofile: {soft: 1, hard: 2}, nproc: 3}", "{nofile: 5}"),
    ("cap_add", "[NET_ADMIN, SYS_TIME]", "[SYS_TIME, SYS_NICE]"),
    ("dns", "192.0.2.1", "[192.0.2.2, 192.0.2.1]"),
    ("extra_hosts", "['a=192.0.2.1']", "{a: 192.0.2.1, b: 192.0.2.2}"),
    ("devices", "['/dev/a:/dev/x', /dev/b]", "['/dev/c:/dev/x:r']"),
    ("env_file", "a.env", "[{path: b.env, format: raw}, {path: none.env, required: false}]"),
    ("label_file", "a.env", "[b.env]"),
    ("build", "{context: ., args: [A=1, B=2]}", "{args: {B: 3}, target: t}"),
    (
        "deploy",
        "{replicas: 2, labels: [a=1], placement: {constraints: [node.role==worker]}}",
        "{labels: {b: 2}, placement: {constraints: [node.labels.a==b]}}",
    ),
];

/// Every case has one service for each tag on the overriding value.
const TAGS: [&str; 3] = ["", "!override", "!reset"];

const OBJECTS: &str = "\
networks: {n1: , n2: }
volumes: {data: }
secrets: {s1: {file: a.env}, s2: {file: b.env}}
configs: {c1: {content: one}, c2: {file: b.env}}
";
const DEPENDENCIES: &str = "  d1: {image: i, healthcheck: {test: t}}\n  d2: {image: i}\n";

/// Files that the rules reference. Each directory has different contents, which reveals a wrong
/// base directory.
const SHARED_FILES: [(&str, &str); 6] = [
    ("a.env", "A=a\nB=a\n"),
    ("b.env", "B=b\n"),
    ("Dockerfile", "FROM i\n"),
    ("lib/a.env", "A=lib-a\nB=lib-a\n"),
    ("lib/b.env", "B=lib-b\n"),
    ("lib/Dockerfile", "FROM i\n"),
];

pub fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (key, base, overriding) in RULES {
        let base = services(|_| format!("    image: i\n    {key}: {base}\n"));
        let main = |extends: &str| {
            let own = services(|tag| format!("{extends}    {key}: {tag} {overriding}\n"));
            format!("{own}{DEPENDENCIES}{OBJECTS}")
        };
        let extends = "    extends: {file: lib/base.yaml, service: s@}\n";
        for (mechanism, args, text) in [
            ("override file", "-c lib/base.yaml -c compose.yaml --project-directory .", main("")),
            ("extends", "", main(extends)),
            ("include", "", format!("include: [lib/base.yaml]\n{}", main(""))),
        ] {
            let files = [("lib/base.yaml", base.as_str()), ("compose.yaml", text.as_str())];
            let files = files.into_iter().chain(SHARED_FILES);
            cases.push(Case {
                title: format!("{key}: {mechanism}"),
                files: files.map(|(name, text)| (name.to_owned(), text.to_owned())).collect(),
                args: args.to_owned(),
                ..Case::default()
            });
        }
    }
    cases
}

/// Returns a `services` section with the `body` of each tag.
fn services(body: impl Fn(&str) -> String) -> String {
    let mut text = "services:\n".to_owned();
    for (index, tag) in TAGS.into_iter().enumerate() {
        text += &format!("  s@:\n{}", body(tag)).replace('@', &index.to_string());
    }
    text
}
