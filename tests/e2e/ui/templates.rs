//! Installs templates of a Git repository, with `swarmctl` and in a browser.

use support::{Cluster, GitServer, Outcome, eventually, isolate_network};
use tempfile::TempDir;

use super::run_script;
use crate::docs::run_templates_page;

const SITE: &str = "
services:
  web:
    image: nginx:1.27
    environment: [CLOUD_KEY, 'COPY=${CLOUD_KEY:-none}']
    volumes: ['../files/index.html:/usr/share/nginx/html/index.html:ro']
";
const DEFINITION: &str = r#"
variables = {main_domain = "${domain}", password = "${password:20}"}
config.domains = [{serviceName = "web", port = 80, host = "${main_domain}"}]
config.mounts = [{filePath = "index.html", content = "password ${password}"}]
"#;
const METADATA: &str = r#"{
    "name": "Hostile site",
    "description": "<img src=x onerror=alert(1)>",
    "links": {"website": "javascript:alert(2)"},
    "logo": "logo.svg"
}"#;
const LOGO: &str =
    r#"<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9" onload="alert(3)"/>"#;

/// Writes a template to the working copy of the repository `catalog`.
fn write_template(git: &GitServer, id: &str, compose: &str) {
    git.write(&format!("catalog/blueprints/{id}/docker-compose.yml"), compose);
    git.write(&format!("catalog/blueprints/{id}/template.toml"), DEFINITION);
}

#[test]
#[ignore = "needs root, browser, chromium, curl, git"]
fn templates_are_installed_only_with_consent_to_host_access() {
    isolate_network();
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let git = GitServer::start(&cluster, "m1");
    git.start_public(&cluster, "m1");
    // The page also loads the image.
    run_templates_page(&cluster, &git);

    let hook = "    post_start: [{command: env, environment: [CLOUD_KEY]}]\n";
    write_template(&git, "site", SITE);
    write_template(&git, "curious", &format!("{SITE}{hook}"));
    write_template(&git, "hostile", &format!("{SITE}    cap_add: [NET_ADMIN]\n"));
    let volume =
        "services: {web: {image: busybox, volumes: ['shop_db:/db']}}\nvolumes: {shop_db: {}}";
    write_template(&git, "my", volume);
    git.write("catalog/blueprints/hostile/meta.json", METADATA);
    git.write("catalog/blueprints/hostile/logo.svg", LOGO);
    git.push("catalog", "");

    let url = git.public_url("catalog");
    install_with_swarmctl(&cluster, &url);

    let home = TempDir::new().expect("failed to create temp directory");
    let mut invite =
        cluster.shell_command("m1", "swarmctl user invite --role admin ann > ann.link");
    Outcome::run(invite.current_dir(home.path())).ok();
    let address = format!("https://{}:8443/", cluster.address("m1"));
    let args = [home.path().display().to_string(), url];
    run_script("templates.py", "templates", &address, &[&args[0], &args[1]], |action| {
        panic!("{action}")
    });
    assert_serves_password(&cluster, "hostile");
}

fn install_with_swarmctl(cluster: &Cluster, url: &str) {
    let install = |id: &str, flags: &str| {
        let command =
            format!("swarmctl template install --catalog {url} --insecure --host {id}.test");
        cluster.shell("m1", &format!("CLOUD_KEY=hunter2 {command} {flags} {id} </dev/null"))
    };
    let assert_fails = |outcome: Outcome, expected: &str| {
        assert!(outcome.code == Some(1) && outcome.stderr.contains(expected), "{outcome:#?}");
    };

    assert_fails(install("hostile", "--yes"), "add --allow host-access");
    assert_fails(install("curious", "--yes"), "would read the variable CLOUD_KEY");
    let unconfirmed = install("site", "");
    assert!(unconfirmed.stdout.contains("password ${GENERATED_PASSWORD}"), "{unconfirmed:#?}");
    assert_fails(unconfirmed, "use --yes");
    assert_eq!(cluster.shell("m1", "swarmctl service ls -q").ok(), "");

    let shop = "services: {db: {image: busybox, deploy: {replicas: 0}, volumes: ['db:/db']}}\nvolumes: {db: {}}";
    cluster.shell("m1", &format!("echo \"{shop}\" | swarmctl stack deploy -d -c - my_shop")).ok();
    assert_fails(install("my", "--yes"), "does not belong to stack my");

    install("site", "--yes --detach").ok();
    let service = cluster.shell("m1", "swarmctl service inspect site_web").ok();
    assert!(service.contains("COPY=none") && !service.contains("hunter2"), "{service}");
    assert_serves_password(cluster, "site");
    assert_fails(install("site", "--yes"), "already exists");
}

/// Waits until the stack's route serves the password that the stack has stored.
fn assert_serves_password(cluster: &Cluster, stack: &str) {
    let show = format!("swarmctl stack variables --show GENERATED_PASSWORD {stack}");
    let password = cluster.shell("m1", &show).ok();
    assert_eq!(password.len(), 20, "{password}");

    let resolve = format!("--resolve {stack}.test:443:{}", cluster.address("m1"));
    let curl = format!("curl -sk -m 5 --noproxy '*' {resolve} https://{stack}.test");
    eventually("the route serves the password", || {
        let page = cluster.run_on_host("m1", &curl).stdout;
        if page.trim() == format!("password {password}") { Ok(()) } else { Err(page) }
    });
}
