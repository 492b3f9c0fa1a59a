//! Web UI tests, using raw HTTP requests and, if one is installed, a real browser.

mod deployments;
mod generated;
mod pages;
mod sign_in;
mod sites;
mod snapshots;
mod stacks;
mod templates;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use support::{
    Cluster, DEFAULT_TIMEOUT, Outcome, binary, eventually, find_on_path, find_tool,
    isolate_network, workspace,
};
use tempfile::TempDir;

/// A running `swarmctl ui` process.
pub struct WebUi {
    process: Child,
    /// Login link printed by the process.
    login_link: String,
    /// Listen address in `HOST:PORT` form.
    host: String,
    cookie: String,
    page_key: String,
}

impl Drop for WebUi {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl WebUi {
    /// Starts the process without logging in.
    fn spawn(command: &mut Command) -> Self {
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("failed to spawn swarmctl ui");
        let mut link = String::new();
        let output = process.stdout.take().expect("stdout should be piped");
        BufReader::new(output).read_line(&mut link).expect("failed to read login link");
        let login_link = link.trim().to_owned();
        let host = login_link.split('/').nth(2).expect("link should contain an address").to_owned();
        Self { process, login_link, host, cookie: String::new(), page_key: String::new() }
    }

    /// Starts the process and logs in.
    pub fn spawn_and_login(command: &mut Command) -> Self {
        let mut ui = Self::spawn(command);
        let (head, body) =
            ui.request("GET", &ui.login_path(), &[], "").expect("login should succeed");
        let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        let cookie = cookie
            .and_then(|cookie| cookie.split(';').next())
            .expect("response should set a cookie");
        ui.cookie = cookie.to_owned();
        let key = body.split("data-page-key=\"").nth(1).and_then(|rest| rest.split('"').next());
        key.unwrap_or("1").clone_into(&mut ui.page_key);
        ui
    }

    /// Returns the path and query of the login link.
    fn login_path(&self) -> String {
        self.login_link.split_once(&self.host).expect("link should contain the host").1.to_owned()
    }

    fn send(&self, method: &str, path: &str, headers: &[&str], body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.host).expect("failed to connect");
        stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).expect("failed to set read timeout");
        let mut head = format!("{method} {path} HTTP/1.0\r\nCookie: {}\r\n", self.cookie);
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            head += &format!("Host: {}\r\n", self.host);
        }
        for header in headers {
            head += &format!("{header}\r\n");
        }
        let length = body.len();
        write!(stream, "{head}Content-Length: {length}\r\n\r\n{body}")
            .expect("failed to send request");
        stream
    }

    /// Sends a request and returns the response head and body. Fails with the status code if it is
    /// not 200.
    fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &str,
    ) -> Result<(String, String), String> {
        let mut response = String::new();
        let mut stream = self.send(method, path, headers, body);
        stream.read_to_string(&mut response).map_err(|error| error.to_string())?;
        let (head, body) = response.split_once("\r\n\r\n").ok_or("no response")?;
        let status = head.split(' ').nth(1).unwrap_or_default();
        if status == "200" { Ok((head.into(), body.into())) } else { Err(status.into()) }
    }

    pub fn get(&self, path: &str) -> String {
        self.request("GET", path, &[], "").expect("request should succeed").1
    }

    /// Posts an action with the page key, like the UI's JavaScript.
    pub fn post_action(&self, path: &str, body: &str) -> Result<String, String> {
        self.post(path, &self.page_key, body)
    }

    fn post(&self, path: &str, page_key: &str, body: &str) -> Result<String, String> {
        let key = format!("X-Swarm-Page: {page_key}");
        let origin = format!("Origin: http://{}", self.host);
        let content_type = "Content-Type: application/x-www-form-urlencoded";
        let response = self.request("POST", path, &[&origin, &key, content_type], body);
        response.map(|(_, body)| body)
    }
}

#[test]
#[ignore = "needs root"]
fn login_link_is_single_use_and_csrf_is_rejected() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.create_idle("web", "--replicas 2");
    cluster.wait_running("m1", "web", 2);
    let ui = WebUi::spawn_and_login(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    assert_eq!(
        ui.request("GET", &ui.login_path(), &[], ""),
        Err("403".into()),
        "link should be single-use"
    );
    let map = ui.get("/map");
    assert!(map.contains("aria-label=\"web.2, running\""), "{map}");
    assert!(ui.get("/service/web").contains("2/2"));

    let unauthenticated = WebUi::spawn(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    assert_eq!(unauthenticated.request("GET", "/", &[], ""), Err("401".into()));
    let wrong_host = ui.request("GET", "/", &["Host: evil.example"], "");
    assert_eq!(wrong_host, Err("421".into()));
    let scale = "/service/web/scale";
    let cross_origin_headers = ["Origin: http://evil.example", "X-Swarm-Page: 1"];
    assert_eq!(ui.request("POST", scale, &cross_origin_headers, "value=9"), Err("403".into()));
    assert_eq!(ui.request("POST", scale, &[], "value=9"), Err("403".into()));

    assert_eq!(ui.post_action(scale, "value=3"), Ok("Scaled web to 3".into()));
    cluster.wait_running("m1", "web", 3);
    eventually("the UI shows the new replica count", || {
        let html = ui.get("/service/web");
        if html.contains("3/3") { Ok(()) } else { Err(html) }
    });
    let key = format!("X-Swarm-Page: {}", ui.page_key);
    for (path, text) in [("/panel/images", "/service/web"), ("/panel/doctor", "w1")] {
        let (_, html) = ui.request("GET", path, &[&key], "").expect("panel should load");
        assert!(html.contains(text), "{html}");
    }
    assert_eq!(ui.post_action(scale, "value=many"), Err("422".into()));
    assert_eq!(ui.post_action("/service/web/remove", ""), Ok("Removed web".into()));
}

/// Returns the form of the Compose editor for one file.
fn draft(file: &str, preview: &str) -> String {
    format!("stack=shop&preview={preview}&name=a.yaml&kind=compose&text={file}").replace(' ', "+")
}

#[test]
#[ignore = "needs root"]
fn deploy_requires_page_key_and_blocks_local_data() {
    let cluster = Cluster::with_busybox(1, 0);
    let ui = WebUi::spawn_and_login(
        cluster.ctl_command("m1", &["ui", "--no-open"]).env("LEAK", "hunter2"),
    );
    let form = |file: &str| draft(file, "");
    let service = "services: {web: {image: busybox, environment: [LEAK, 'B=${LEAK:-}${HOME:-}']}}";
    assert_eq!(ui.post("/stacks/preview", "1", &form(service)), Err("403".into()));
    for source in ["file: /etc/passwd", "environment: PATH"] {
        let file = format!("{{{service}, configs: {{c: {{{source}}}}}}}");
        assert_eq!(ui.post_action("/stacks/preview", &form(&file)), Err("422".into()), "{source}");
    }
    let preview =
        ui.post_action("/stacks/preview", &form(service)).expect("preview should succeed");
    let token = preview.split("name=\"preview\" value=\"").nth(1).and_then(|s| s.split('"').next());
    let token = token.expect("preview should contain a token");
    for unconfirmed in [form(service), draft(&service.replace("B=", "C="), token)] {
        assert_eq!(ui.post_action("/stacks/deploy", &unconfirmed), Err("422".into()));
    }
    ui.post_action("/stacks/deploy", &draft(service, token)).expect("deploy should succeed");
    let format = "{{.Spec.TaskTemplate.ContainerSpec.Env}}";
    let env = cluster.ctl("m1", &["service", "inspect", "-f", format, "shop_web"]).ok();
    assert_eq!(env, "[B= LEAK]");
    let key = format!("X-Swarm-Page: {}", ui.page_key);
    let (_, revisions) = ui.request("GET", "/panel/stack/shop/history", &[&key], "").unwrap();
    assert!(revisions.contains("<td>root@m1</td><td>deploy</td>"), "{revisions}");
    assert!(
        !ui.get("/service/shop_web").contains("LEAK"),
        "the cookie alone should not expose the spec"
    );
    ui.post_action("/logout", "").expect("logout should succeed");
    assert_eq!(ui.request("GET", "/", &[], ""), Err("401".into()));
}

#[test]
#[ignore = "needs root"]
fn compose_expansion_bomb_hits_memory_limit() {
    let cluster = Cluster::new(1, 0);
    let ui = WebUi::spawn_and_login(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    // Each mount gets a copy of the volume's label.
    let mounts: Vec<String> = (0..1500).map(|index| format!("'data:/{index}'")).collect();
    let service = format!("services: {{web: {{image: i, volumes: [{}]}}}}", mounts.join(","));
    let volume = format!("volumes: {{data: {{labels: {{a: {}}}}}}}", "x".repeat(1 << 20));
    let body = draft(&format!("{service}%0A{volume}"), "");
    let headers = [
        &format!("Origin: http://{}", ui.host),
        &format!("X-Swarm-Page: {}", ui.page_key),
        "Content-Type: application/x-www-form-urlencoded",
    ];
    let mut response = String::new();
    ui.send("POST", "/stacks/preview", &headers, &body)
        .read_to_string(&mut response)
        .expect("failed to read response");
    assert!(response.contains("limits are 1024 MiB of memory"), "{response}");
}

#[test]
#[ignore = "needs root"]
fn login_link_is_passed_in_private_file() {
    let cluster = Cluster::new(1, 0);
    let home = TempDir::new().expect("failed to create temp directory");
    let (opener, argument) = (home.path().join("xdg-open"), home.path().join("argument"));
    let script = format!("#!/bin/sh\nprintf %s \"$*\" > {}\n", argument.display());
    std::fs::write(&opener, script).expect("failed to write script");
    std::fs::set_permissions(&opener, PermissionsExt::from_mode(0o755))
        .expect("failed to make script executable");
    let mut command = cluster.ctl_command("m1", &["ui"]);
    let path = format!("{}:{}", home.path().display(), std::env::var("PATH").unwrap_or_default());
    let ui = WebUi::spawn(command.env("PATH", path).env("TMPDIR", home.path()));
    let file = eventually("the browser is started", || {
        let argument = std::fs::read_to_string(&argument).unwrap_or_default();
        if argument.is_empty() { Err("no argument yet".into()) } else { Ok(argument) }
    });
    assert!(!file.contains("key="), "{file}");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(std::fs::read_to_string(&file).unwrap().contains(&ui.login_link));
}

#[test]
#[ignore = "needs root, browser, chromium"]
fn live_view_survives_manager_failover_and_reports_staleness() {
    isolate_network();
    let flags = "--docker-api-tcp 0.0.0.0:2376";
    let cluster = Cluster::with_flags(3, 0, flags);
    let home = TempDir::new().expect("failed to create temp directory");
    let create = "swarmctl client create --role admin anna";
    Outcome::run(cluster.shell_command("m1", create).current_dir(home.path())).ok();
    let ctl = |args: &[&str]| {
        let mut command = Command::new(binary("swarmctl"));
        command.args(args).current_dir(home.path()).env_remove("SWARM_HOST");
        command.env("SWARM_CONFIG", home.path().join("config"));
        command
    };
    Outcome::run(&mut ctl(&["context", "import", "anna", "anna.dockercontext"])).ok();
    eventually("the client is authorized", || {
        let outcome = Outcome::run(&mut ctl(&["--context", "anna", "node", "ls"]));
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
    let ui = WebUi::spawn_and_login(&mut ctl(&["--context", "anna", "ui", "--no-open"]));
    let html = ui.get("/services");
    let state = html.split("data-state=\"").nth(1).and_then(|rest| rest.split('"').next());
    let path =
        format!("/live?page=/services&state={}", state.expect("page should contain a state"));
    let events = BufReader::new(ui.send("GET", &path, &[], ""));
    let mut data = events.lines().map(|line| line.expect("event stream should remain open"));
    let mut wait_for_line =
        |is_match: &dyn Fn(&str) -> bool| data.by_ref().find(|line| is_match(line));
    let is_fresh =
        |line: &str| line.starts_with("data: {\"age\":") && line.contains("\"error\":\"\"");
    wait_for_line(&is_fresh).expect("expected an up-to-date status");
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    let other = ["m1", "m2", "m3"]
        .into_iter()
        .find(|node| *node != leader)
        .expect("cluster should have a follower");
    let create = ["service", "create", "-d", "--name", "late", "busybox", "sleep", "1000"];
    let on_action = |action: &str| match action {
        "kill-leader" => {
            cluster.lab().kill(&leader).expect("node should be running");
            eventually("a new leader is elected", || {
                let outcome = cluster.ctl(other, &create);
                if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
            });
        }
        "kill-follower" => cluster.lab().kill(other).expect("node should be running"),
        "start-follower" => {
            cluster.lab().start(other).expect("failed to start node");
        }
        _ => panic!("{action}"),
    };
    let browser_ui = WebUi::spawn(&mut ctl(&["--context", "anna", "ui", "--no-open"]));
    run_browser("failover", &browser_ui.login_link, &[], on_action);
    wait_for_line(&|line| line.contains("/service/late")).expect("new service should appear");
    wait_for_line(&is_fresh).expect("expected an up-to-date status after failover");
}

/// Runs a scenario from `ui/browser.py` in a browser, calling `on_action` for each action that the
/// script requests.
fn run_browser(scenario: &str, address: &str, extra_args: &[&str], on_action: impl Fn(&str)) {
    run_script("browser.py", scenario, address, extra_args, on_action);
}

fn run_script(
    script: &str,
    scenario: &str,
    address: &str,
    extra_args: &[&str],
    on_action: impl Fn(&str),
) {
    let python = find_tool("browser/bin/python");
    let browser = find_on_path("chromium-headless-shell");
    let mut test = Command::new(python);
    // `-B` keeps bytecode out of the source tree.
    test.arg("-B").arg(workspace().join("tests/e2e/ui").join(script)).arg(browser);
    test.args([scenario, address]).args(extra_args).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut test = test.spawn().expect("failed to spawn browser script");
    let stdout = BufReader::new(test.stdout.take().expect("stdout should be piped"));
    stdout.lines().for_each(|line| on_action(&line.expect("failed to read line")));
    assert!(
        test.wait().expect("failed to wait for browser script").success(),
        "{scenario} failed; see the error above"
    );
}

#[test]
#[ignore = "needs root, browser, chromium"]
fn browser_shows_rescheduling_logs_and_terminal() {
    isolate_network();
    let cluster = Cluster::with_busybox(1, 2);
    // XSS payload that would execute if the UI did not escape it.
    let payload = "<img src=x onerror=alert(1)>";
    let command = format!("busybox sh -c 'while echo \"{payload}\"; do sleep 1; done'");
    let flags = format!("--replicas 3 --label 'note={payload}'");
    cluster
        .shell("m1", &format!("swarmctl service create -d --name logger {flags} {command}"))
        .ok();
    cluster.wait_running("m1", "logger", 3);

    // A routed service with requests and a failed release, for the charts.
    let shop = "swarmctl service create -q --init --name shop --route http://shop.test \
                --limit-memory 64MB --constraint node.hostname==m1 \
                --update-failure-action rollback busybox httpd -f -p 80 -h /etc";
    cluster.shell("m1", shop).ok();
    eventually("the route serves a request", || {
        support::fetch(&cluster.address("m1"), 80, "shop.test/hosts")
    });
    let release = format!("sh -c 'echo \"{payload}\"; exit 3'");
    cluster.ctl("m1", &["service", "update", "-d", "--args", &release, "shop"]).ok();

    let ui = WebUi::spawn(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    run_browser("live-views", &ui.login_link, &[], |action| {
        assert_eq!(action, "partition-w2");
        cluster.lab().disconnect("w2").expect("failed to partition node");
    });
}

#[test]
#[ignore = "needs root, browser, chromium"]
fn browser_deploys_and_drains_with_keyboard_only() {
    isolate_network();
    let cluster = Cluster::with_busybox(1, 1);
    let ui = WebUi::spawn(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    run_browser("deploy", &ui.login_link, &[], |action| panic!("{action}"));
}

#[test]
#[ignore = "needs root, browser, chromium"]
fn browser_deploys_debugs_rolls_back_and_restores_application() {
    isolate_network();
    let cluster = Cluster::with_busybox(1, 0);
    let backups = TempDir::new().expect("failed to create temp directory");
    let ui = WebUi::spawn(&mut cluster.ctl_command("m1", &["ui", "--no-open"]));
    let directory = backups.path().display().to_string();
    let args = [directory.as_str()];
    run_script("application.py", "application", &ui.login_link, &args, |action| panic!("{action}"));
}

#[test]
#[ignore = "needs root, browser, chromium, oathtool"]
fn browser_accepts_invitation_and_signs_in() {
    isolate_network();
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let home = TempDir::new().expect("failed to create temp directory");
    let create = "swarmctl user invite --role viewer reader > reader.link";
    Outcome::run(cluster.shell_command("m1", create).current_dir(home.path())).ok();
    let file = home.path().join("reader.link").display().to_string();
    let address = format!("https://{}:8443/", cluster.address("m1"));
    run_browser("login", &address, &[&file], |command| {
        cluster.ctl("m1", &command.split(' ').collect::<Vec<_>>()).ok();
    });
}
