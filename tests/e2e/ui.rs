//! The web page: driven by its requests, and by people's browser if there is one.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use support::{Cluster, Outcome, binary, eventually, program, workspace};
use tempfile::TempDir;

/// A stream of events that is silent for so long has ended.
const SILENCE: Duration = Duration::from_secs(30);

/// `swarmctl ui` while it runs.
struct Page {
    process: Child,
    /// As it is printed.
    link: String,
    /// As `HOST:PORT`.
    host: String,
    cookie: String,
    page_key: String,
}

impl Drop for Page {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Page {
    /// Starts it, without using its link.
    fn serve(command: &mut Command) -> Self {
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("it starts");
        let mut link = String::new();
        let output = process.stdout.take().expect("its output");
        BufReader::new(output).read_line(&mut link).expect("a line");
        let link = link.trim().to_owned();
        let host = link.split('/').nth(2).expect("an address").to_owned();
        Self { process, link, host, cookie: String::new(), page_key: String::new() }
    }

    /// Starts it and logs in.
    fn open(command: &mut Command) -> Self {
        let mut page = Self::serve(command);
        let (head, body) = page.ask("GET", &page.path(), &[], "").expect("the link lets in");
        let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        let cookie = cookie.and_then(|cookie| cookie.split(';').next()).expect("a cookie");
        page.cookie = cookie.to_owned();
        let key = body.split("data-page-key=\"").nth(1).and_then(|rest| rest.split('"').next());
        key.unwrap_or("1").clone_into(&mut page.page_key);
        page
    }

    /// That of the link.
    fn path(&self) -> String {
        self.link.split_once(&self.host).expect("it has the address").1.to_owned()
    }

    fn send(&self, method: &str, path: &str, headers: &[&str], body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.host).expect("it listens");
        stream.set_read_timeout(Some(SILENCE)).expect("a deadline");
        let mut head = format!("{method} {path} HTTP/1.0\r\nCookie: {}\r\n", self.cookie);
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            head += &format!("Host: {}\r\n", self.host);
        }
        for header in headers {
            head += &format!("{header}\r\n");
        }
        let length = body.len();
        write!(stream, "{head}Content-Length: {length}\r\n\r\n{body}").expect("it reads");
        stream
    }

    /// Head and body of an answer, or the status of a refusal.
    fn ask(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &str,
    ) -> Result<(String, String), String> {
        let mut answer = String::new();
        let mut stream = self.send(method, path, headers, body);
        stream.read_to_string(&mut answer).map_err(|error| error.to_string())?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or("no answer")?;
        let status = head.split(' ').nth(1).unwrap_or_default();
        if status == "200" { Ok((head.into(), body.into())) } else { Err(status.into()) }
    }

    fn get(&self, path: &str) -> String {
        self.ask("GET", path, &[], "").expect("a page").1
    }

    /// Does something as the page's script does it.
    fn act(&self, path: &str, body: &str) -> Result<String, String> {
        self.post(path, &self.page_key, body)
    }

    fn post(&self, path: &str, page_key: &str, body: &str) -> Result<String, String> {
        let key = format!("X-Swarm-Page: {page_key}");
        let origin = format!("Origin: http://{}", self.host);
        let kind = "Content-Type: application/x-www-form-urlencoded";
        let answer = self.ask("POST", path, &[&origin, &key, kind], body);
        answer.map(|(_, body)| body)
    }
}

#[test]
fn a_link_lets_one_browser_in_and_only_its_own_pages_change_something() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.sleepers("web", "--replicas 2");
    cluster.wait_running("m1", "web", 2);
    let page = Page::open(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    assert_eq!(page.ask("GET", &page.path(), &[], ""), Err("403".into()), "it was used");
    let map = page.get("/");
    assert!(map.contains("aria-label=\"web.2, running\""), "{map}");
    assert!(page.get("/service/web").contains("2/2"));

    let stranger = Page::serve(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    assert_eq!(stranger.ask("GET", "/", &[], ""), Err("401".into()));
    let renamed = page.ask("GET", "/", &["Host: evil.example"], "");
    assert_eq!(renamed, Err("421".into()));
    let scale = "/service/web/scale";
    let foreign = ["Origin: http://evil.example", "X-Swarm-Page: 1"];
    assert_eq!(page.ask("POST", scale, &foreign, "value=9"), Err("403".into()));
    assert_eq!(page.ask("POST", scale, &[], "value=9"), Err("403".into()));

    assert_eq!(page.act(scale, "value=3"), Ok("web is scaled to 3".into()));
    cluster.wait_running("m1", "web", 3);
    eventually("the page shows it", || {
        let seen = page.get("/service/web");
        if seen.contains("3/3") { Ok(()) } else { Err(seen) }
    });
    assert_eq!(page.act(scale, "value=many"), Err("422".into()));
    assert_eq!(page.act("/service/web/remove", ""), Ok("web is removed".into()));
}

#[test]
fn deploying_needs_the_page_key_and_cannot_read_local_files_or_variables() {
    let cluster = Cluster::with_busybox(1, 0);
    let page = Page::open(cluster.ctl_command("m1", &["ui", "--no-open"]).env("LEAK", "hunter2"));
    let form = |file: &str| format!("stack=shop&step=deploy&file={}", file.replace(' ', "+"));
    let service = "services: {web: {image: busybox, environment: [LEAK, 'B=${LEAK}${HOME}']}}";
    assert_eq!(page.post("/deploy", "1", &form(service)), Err("403".into()));
    for source in ["file: /etc/passwd", "environment: PATH"] {
        let file = format!("{{{service}, configs: {{c: {{{source}}}}}}}");
        assert_eq!(page.act("/deploy", &form(&file)), Err("422".into()), "{source}");
    }
    page.act("/deploy", &form(service)).expect("it is deployed");
    let format = "{{.Spec.TaskTemplate.ContainerSpec.Env}}";
    let env = cluster.ctl("m1", &["service", "inspect", "-f", format, "shop_web"]).ok();
    assert_eq!(env, "[B= LEAK]");
    assert!(!page.get("/service/shop_web").contains("LEAK"), "the cookie alone shows no spec");
    page.act("/logout", "").expect("it logs out");
    assert_eq!(page.ask("GET", "/", &[], ""), Err("401".into()));
}

#[test]
fn a_compose_file_that_expands_to_gigabytes_hits_the_memory_limit() {
    let cluster = Cluster::new(1, 0);
    let page = Page::open(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    // Each mount gets a copy of the volume's label.
    let mounts: Vec<String> = (0..1500).map(|index| format!("'data:/{index}'")).collect();
    let service = format!("services: {{web: {{image: i, volumes: [{}]}}}}", mounts.join(","));
    let volume = format!("volumes: {{data: {{labels: {{a: {}}}}}}}", "x".repeat(1 << 20));
    let body = format!("stack=shop&step=plan&file={service}%0A{volume}").replace(' ', "+");
    let headers = [
        &format!("Origin: http://{}", page.host),
        &format!("X-Swarm-Page: {}", page.page_key),
        "Content-Type: application/x-www-form-urlencoded",
    ];
    let mut response = String::new();
    page.send("POST", "/deploy", &headers, &body)
        .read_to_string(&mut response)
        .expect("a response");
    assert!(response.contains("its limits are 1024 MiB of memory"), "{response}");
}

#[test]
fn the_login_link_reaches_the_browser_in_a_private_file() {
    let cluster = Cluster::new(1, 0);
    let home = TempDir::new().expect("a directory");
    let (opener, argument) = (home.path().join("xdg-open"), home.path().join("argument"));
    let script = format!("#!/bin/sh\nprintf %s \"$*\" > {}\n", argument.display());
    std::fs::write(&opener, script).expect("writable");
    std::fs::set_permissions(&opener, PermissionsExt::from_mode(0o755)).expect("executable");
    let mut command = cluster.ctl_command("m1", &["ui"]);
    let path = format!("{}:{}", home.path().display(), std::env::var("PATH").unwrap_or_default());
    let page = Page::serve(command.env("PATH", path).env("TMPDIR", home.path()));
    let file = eventually("the browser is started", || {
        let argument = std::fs::read_to_string(&argument).unwrap_or_default();
        if argument.is_empty() { Err("no argument yet".into()) } else { Ok(argument) }
    });
    assert!(!file.contains("key="), "{file}");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(std::fs::read_to_string(&file).unwrap().contains(&page.link));
}

#[test]
fn a_page_that_is_looked_at_goes_on_with_another_manager_and_says_how_old_it_is() {
    let flags = "--docker-api-tcp 0.0.0.0:2376";
    let cluster = Cluster::with_flags(3, 0, flags);
    let home = TempDir::new().expect("a folder");
    let create = "swarmctl client create --role admin anna";
    Outcome::of(cluster.shell_command("m1", create).current_dir(home.path())).ok();
    let ctl = |words: &[&str]| {
        let mut command = Command::new(binary("swarmctl"));
        command.args(words).current_dir(home.path()).env_remove("SWARM_HOST");
        command.env("SWARM_CONFIG", home.path().join("config"));
        command
    };
    Outcome::of(&mut ctl(&["context", "import", "anna", "anna.dockercontext"])).ok();
    eventually("the client is served", || {
        let outcome = Outcome::of(&mut ctl(&["--context", "anna", "node", "ls"]));
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
    let page = Page::open(&mut ctl(&["--context", "anna", "ui", "--no-open"]));
    let html = page.get("/services");
    let state = html.split("data-state=\"").nth(1).and_then(|rest| rest.split('"').next());
    let path = format!("/live?page=/services&state={}", state.expect("a state"));
    let events = BufReader::new(page.send("GET", &path, &[], ""));
    let mut data = events.lines().map(|line| line.expect("it goes on"));
    let mut until = |what: &dyn Fn(&str) -> bool| data.by_ref().find(|line| what(line));
    let is_fresh =
        |line: &str| line.starts_with("data: {\"age\":") && line.contains("\"why\":\"\"");
    until(&is_fresh).expect("it is confirmed");
    let leader = cluster.leader("m1").expect("a leader");
    let other = ["m1", "m2", "m3"].into_iter().find(|node| *node != leader).expect("another");
    let create = ["service", "create", "-d", "--name", "late", "busybox", "sleep", "1000"];
    let help = |wish: &str| match wish {
        "end the leader" => {
            cluster.lab().kill(&leader).expect("it runs");
            eventually("another manager leads", || {
                let outcome = cluster.ctl(other, &create);
                if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
            });
        }
        "end another manager" => cluster.lab().kill(other).expect("it runs"),
        "start it again" => {
            cluster.lab().start(other).expect("it starts");
        }
        _ => panic!("{wish}"),
    };
    let looked_at = Page::serve(&mut ctl(&["--context", "anna", "ui", "--no-open"]));
    if !drive("stay", &looked_at.link, &[], help) {
        help("end the leader");
    }
    until(&|line| line.contains("/service/late")).expect("the page shows it");
    until(&is_fresh).expect("it is confirmed again");
}

/// What people do with the page, in their browser: see `ui/browser.py`. Whatever it asks for meanwhile, `help` does. Returns
/// whether there is a browser.
fn drive(scenario: &str, address: &str, more: &[&str], help: impl Fn(&str)) -> bool {
    let Some(python) = program("browser/bin/python") else { return false };
    let Some(browser) = program("chromium") else { return false };
    let mut test = Command::new(python);
    test.arg(workspace().join("tests/e2e/ui/browser.py")).arg(browser);
    test.args([scenario, address]).args(more).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut test = test.spawn().expect("it starts");
    let said = BufReader::new(test.stdout.take().expect("its output"));
    said.lines().for_each(|line| help(&line.expect("a line")));
    assert!(test.wait().expect("it ends").success(), "{scenario}: see its error above");
    true
}

#[test]
fn people_see_tasks_move_follow_a_log_and_type_in_a_terminal() {
    let cluster = Cluster::with_busybox(1, 2);
    // Would be a script if the page took it for more than text.
    let evil = "<img src=x onerror=alert(1)>";
    let talk = format!("busybox sh -c 'while echo \"{evil}\"; do sleep 1; done'");
    let flags = format!("--replicas 3 --label 'note={evil}'");
    cluster.shell("m1", &format!("swarmctl service create -d --name talker {flags} {talk}")).ok();
    cluster.wait_running("m1", "talker", 3);
    let page = Page::serve(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    drive("use", &page.link, &[], |wish| {
        assert_eq!(wish, "cut w2");
        cluster.lab().cut("w2").expect("a node");
    });
}

#[test]
fn stacks_are_deployed_and_changed_and_nodes_drained_by_the_keyboard_alone() {
    let cluster = Cluster::with_busybox(1, 1);
    let page = Page::serve(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    drive("deploy", &page.link, &[], |wish| panic!("{wish}"));
}

#[test]
fn who_has_a_client_s_file_logs_in_at_a_manager() {
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let home = TempDir::new().expect("a folder");
    let create = "swarmctl client create --role viewer guest";
    Outcome::of(cluster.shell_command("m1", create).current_dir(home.path())).ok();
    let file = home.path().join("guest.dockercontext").display().to_string();
    let address = format!("https://{}:8443/", cluster.address("m1"));
    drive("log in", &address, &[&file], |wish| {
        assert_eq!(wish, "revoke guest");
        cluster.ctl("m1", &["client", "revoke", "guest"]).ok();
    });
}
