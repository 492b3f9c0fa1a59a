//! `swarmctl.exe` under Wine, which `cargo xtask qualify clients` builds. Wine does not have the
//! access control lists, the console host or the OpenSSH of Windows.

mod wine;

use std::fs::{self, File};

use support::{Cluster, Outcome, SshHosts, Terminal, eventually, isolate_network};

use self::wine::Windows;
use crate::provision::build_packages;
use crate::ui::WebUi;

const DOCKERFILE: &str = "FROM busybox
COPY . /app
RUN /app/bin/greet.sh \\
    > /greeting
";
const COMPOSE_FILE: &str = r#"include: [parts/worker.yaml]
services:
  web:
    build: app
    command: [sh, -c, 'echo "<$$(cat /greeting) $$FROM_DOTENV $$FROM_FILE>"; exec sleep 1000']
    environment: ["FROM_DOTENV=${WORD}"]
    env_file: parts\web.env
    volumes: ["/etc/passwd:/host/passwd:ro"]
    stop_signal: KILL
"#;
const INCLUDED_FILE: &str = "services:
  worker:
    image: busybox
    volumes: [/etc/group:/host/group:ro]
    deploy: {replicas: 0}
";

#[test]
#[ignore = "needs root, wine"]
fn client_manages_a_cluster() {
    isolate_network();
    let cluster = Cluster::with_busybox(1, 0);
    let windows = Windows::start();

    host_commands_are_rejected(&windows);
    imports_context(&cluster, &windows);
    keys_stay_in_the_profile(&windows);
    deploys_stack_with_build(&cluster, &windows);
    rebuild_detects_changed_file(&windows);
    executes_commands(&windows);
    copies_files(&windows);
    serves_web_ui(&windows);
}

fn assert_fails(windows: &Windows, line: &str, expected: &str) {
    let error = windows.ctl(line).failure();
    assert!(error.contains(expected), "{line}: {error}");
}

fn host_commands_are_rejected(windows: &Windows) {
    let help = windows.ctl("lab --help").ok();
    assert!(help.contains("down") && !help.contains("partition"), "{help}");

    assert_fails(windows, "lab up", "requires Linux: use --driver docker");
    assert_fails(windows, "lab up --driver docker", "command \"docker\" not found");
    assert_fails(windows, "init", "Unix sockets are not supported on Windows");
    assert_fails(windows, "cluster recover --from a --advertise-addr b", "on a Linux host");
}

fn imports_context(cluster: &Cluster, windows: &Windows) {
    cluster.ctl("m1", &["cluster", "update", "--remote-api", "on"]).ok();
    let mut create = cluster.shell_command("m1", "swarmctl client create --role admin laptop");
    Outcome::run(create.current_dir(windows.path(""))).ok();

    windows.ctl(r"context import prod .\laptop.dockercontext").ok();
    windows.ctl("context use prod").ok();
    assert!(windows.path(".config/swarmctl/contexts/prod").is_dir());

    eventually("the client is authorized", || {
        let outcome = windows.ctl("node ls --format {{.Hostname}}");
        if outcome.stdout == "m1\n" { Ok(()) } else { Err(outcome.stderr) }
    });
}

fn keys_stay_in_the_profile(windows: &Windows) {
    let shared = windows.drive().join("shared");
    fs::create_dir(&shared).expect("failed to create directory");
    for line in [
        r"context export prod C:\shared\prod.dockercontext",
        r"client create --role viewer --output C:\shared\keys viewer",
        r"cluster snapshot save C:\shared\snapshot",
    ] {
        assert_fails(windows, line, "%USERPROFILE%");
    }
    assert_eq!(fs::read_dir(&shared).expect("failed to list directory").count(), 0);

    fs::create_dir(windows.path("keys")).expect("failed to create directory");
    windows.ctl("client create --role viewer --output keys viewer").ok();
    assert!(windows.path("keys/key.pem").is_file());
    windows.ctl("cluster snapshot save snapshot").ok();
    assert!(windows.path("snapshot").is_file());
}

/// Writes a script that has no execute bit. A shell does not accept the line endings of Windows.
fn write_script(windows: &Windows, word: &str) {
    let script = format!("#!/bin/sh\necho {word}\n");
    fs::write(windows.path("shop/app/bin/greet.sh"), script).expect("failed to write file");
}

fn deploys_stack_with_build(cluster: &Cluster, windows: &Windows) {
    windows.write("shop/compose.yaml", COMPOSE_FILE);
    windows.write("shop/.env", "WORD=dotenv\n");
    windows.write("shop/parts/worker.yaml", INCLUDED_FILE);
    windows.write("shop/parts/web.env", "FROM_FILE=file\n");
    windows.write("shop/app/Dockerfile", DOCKERFILE);
    windows.write("shop/app/.dockerignore", "bin/*.key\n");
    windows.write("shop/app/bin/private.key", "secret");
    write_script(windows, "hello");

    windows.ctl(r"stack deploy -c shop\compose.yaml shop").ok();
    cluster.wait_running("m1", "shop_web", 1);
    eventually("the task has logged", || {
        let logs = windows.ctl("service logs shop_web").ok();
        if logs.contains("<hello dotenv file>") { Ok(()) } else { Err(logs) }
    });
    assert_eq!(windows.ctl("exec shop_web ls /app/bin").ok(), "greet.sh");

    let format = "{{range .Spec.TaskTemplate.ContainerSpec.Mounts}}{{.Source}}{{end}}";
    let inspect = ["service", "inspect", "--format", format, "shop_web", "shop_worker"];
    assert_eq!(cluster.ctl("m1", &inspect).ok(), "/etc/passwd\n/etc/group");
    let rendered = windows.ctl(r"stack config -c shop\compose.yaml").ok();
    assert!(rendered.contains("source: /etc/group"), "{rendered}");

    windows.write("relative.yaml", "services: {web: {image: busybox, volumes: [./shop:/shop]}}");
    assert_fails(windows, "stack deploy -c relative.yaml relative", "must be absolute");
}

/// Changes a file, but not its size or modification time.
fn rebuild_detects_changed_file(windows: &Windows) {
    let script = windows.path("shop/app/bin/greet.sh");
    let modified = script.metadata().and_then(|file| file.modified()).expect("failed to read time");
    write_script(windows, "howdy");
    File::open(&script).and_then(|file| file.set_modified(modified)).expect("failed to set time");

    windows.ctl(r"build -t app C:\users\user\shop\app").ok();
    assert_eq!(windows.ctl("run --rm app cat /greeting").ok(), "howdy");
}

fn executes_commands(windows: &Windows) {
    assert_eq!(Outcome::run(windows.command("exec shop_web sh -c").arg("exit 7")).code, Some(7));

    let bytes = Vec::from_iter(0..=u8::MAX);
    fs::write(windows.path("bytes"), &bytes).expect("failed to write file");
    let input = File::open(windows.path("bytes")).expect("failed to open file");
    let output = windows.command("exec -i shop_web cat").stdin(input).output();
    assert_eq!(output.expect("failed to start Wine").stdout, bytes);

    let mut terminal = Terminal::run(&windows.command("exec -it shop_web sh"));
    terminal.wait_for("#");
    terminal.type_keys("echo $((6 * 7))x; exit 3\r");
    terminal.wait_for("42x");
    assert_eq!(terminal.wait(), Some(3));
}

fn copies_files(windows: &Windows) {
    windows.ctl(r"cp C:\users\user\shop\app shop_web:/copy").ok();
    windows.ctl(r"cp shop_web:/copy C:\users\user\returned").ok();
    let returned = fs::read_to_string(windows.path("returned/bin/private.key"));
    assert_eq!(returned.expect("failed to read file"), "secret");

    for (index, name) in [r"..\escaped", "C:escaped", "nul.txt"].into_iter().enumerate() {
        let script = format!("mkdir /bad{index} && touch '/bad{index}/{name}'");
        Outcome::run(windows.command("exec shop_web sh -c").arg(script)).ok();
        assert_fails(windows, &format!("cp shop_web:/bad{index} ."), "not a valid path on Windows");
    }
    assert!(!windows.path("escaped").exists());
}

fn serves_web_ui(windows: &Windows) {
    let ui = WebUi::spawn_and_login(&mut windows.command("ui --no-open"));
    eventually("the page lists the service", || {
        let page = ui.get("/services");
        if page.contains("shop_web") { Ok(()) } else { Err(page) }
    });
    assert_eq!(ui.post_action("/service/shop_worker/remove", ""), Ok("Removed shop_worker".into()));

    // The file is valid, but nothing would limit the resources of its conversion.
    let form = "stack=a&name=compose.yaml&kind=compose&text=services:+{web:+{image:+busybox}}";
    assert_eq!(ui.post_action("/stacks/preview", form), Err("422".into()));
}

#[test]
#[ignore = "needs root, ps, ssh, sshd, sudo, wine"]
fn client_adds_a_node_over_ssh() {
    isolate_network();
    let hosts = SshHosts::new(2);
    build_packages(&hosts);
    let windows = Windows::start();
    windows.install_ssh(&hosts.path("bin/ssh"));
    fs::copy(hosts.path("swarm.tar"), windows.path("swarm.tar")).expect("failed to copy package");

    windows.ctl(r"init --package .\swarm.tar root@m1").ok();
    windows.ctl(r"node add --package C:\users\user\swarm.tar trusted@m2").ok();

    let nodes = windows.ctl("node ls --format {{.Hostname}}:{{.Status}}:{{.Availability}}").ok();
    assert_eq!(nodes, "m1:Ready:Active\nm2:Ready:Active");
}
