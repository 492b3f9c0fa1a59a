//! Runs the commands of the tutorials and the how-to guides. The README runs in [`crate::demo`].
//!
//! Starting a cluster is the main cost, so the pages of a topic share one. A page therefore removes
//! its services, and one that changes the cluster's settings runs after those that it would affect.
//! Pages mostly wait for the monitoring period of updates, so those that have no names or ports in
//! common run in parallel.
//!
//! A test supplies only what a page names as a prerequisite, such as a Git repository.

mod page;

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::thread;

use support::{
    Cluster, GitServer, Outcome, Registry, SshHosts, eventually, find_tool, workspace,
    write_vulnerability_database,
};
use swarm_lab::Labs;
use tempfile::TempDir;

use self::page::Page;
use crate::managed_plugins::{Rclone, wait_until_advertised};
use crate::{provision, volume_plugins};

const TUTORIAL_LAB: &str = "tour";

/// Runs a page that has no prerequisites. Returns the commands and their output.
fn run(path: &str, cluster: &Cluster) -> String {
    Page::open(path).run(cluster)
}

/// Runs the README on a cluster that has the demo stack. A lab cannot pull the images of the
/// README's Compose file, so the managers only validate that file.
pub fn run_readme(cluster: &Cluster) {
    let page = Page::open("README.md");
    let backups = page.file("backups");
    fs::create_dir(&backups).unwrap();

    let script = format!(
        "swarmctl backup-target create --local offsite {} && \
         DB_PASSWORD=a DB_ROOT_PASSWORD=b swarmctl stack deploy --dry-run -c {} blog",
        backups.display(),
        page.file("blog.yaml").display(),
    );
    cluster.shell("m1", &script).ok();

    page.run(cluster);
}

#[track_caller]
fn assert_contains(output: &str, expected: &[&str]) {
    for text in expected {
        assert!(output.contains(text), "the output does not contain {text:?}");
    }
}

/// Root directory of the tutorial's lab. The lab is removed on drop, in case the test failed.
struct LabRoot(TempDir);

impl Drop for LabRoot {
    fn drop(&mut self) {
        let labs = Labs::with_root(self.0.path());
        if labs.open(TUTORIAL_LAB).is_ok()
            && let Err(error) = labs.remove(TUTORIAL_LAB, &|_| {})
        {
            eprintln!("lab {TUTORIAL_LAB}: {error}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn first_tutorial_creates_and_removes_lab() {
    let root = LabRoot(TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").unwrap());
    let page = Page::open("docs/tutorials/first-cluster.md");
    let mut shell = page.shell("");
    shell.current_dir(workspace());
    shell.env("SWARM_LAB_ROOT", root.0.path()).env("SWARM_LAB", TUTORIAL_LAB);

    page.run_shell(&mut shell);

    assert!(Labs::with_root(root.0.path()).open(TUTORIAL_LAB).is_err(), "lab should be removed");
}

#[test]
#[ignore = "needs root, curl, flask, gunicorn, openssl, postgresql, psycopg2"]
fn web_application_tutorial() {
    let cluster = Cluster::unjoined(4);
    let page = Page::open("docs/tutorials/web-application.md");
    for dir in ["deploy", "tests"] {
        symlink(workspace().join(dir), page.file(dir)).unwrap();
    }

    page.run_without_stand_ins(&cluster);
}

#[test]
#[ignore = "needs root, fish, ps, ssh, sshd, sudo"]
fn installation_page() {
    let hosts = SshHosts::new(3);
    provision::build_packages(&hosts);
    let page = Page::open("docs/how-to/real-hosts.md");
    page.add_program(&hosts.path("bin/ssh"));
    symlink(hosts.path("release"), page.file("release")).unwrap();

    page.run_shell(&mut page.shell(""));
}

#[test]
#[ignore = "needs root, runsc"]
fn runtimes_page() {
    let (_config, cluster) = crate::runtimes::node_with_gvisor();

    run("docs/how-to/runtimes.md", &cluster);
}

#[test]
#[ignore = "needs root, sops"]
fn service_pages() {
    let cluster = Cluster::with_busybox(1, 1);
    let secrets = Page::open("docs/how-to/secrets.md");
    secrets.add_tool("sops");

    thread::scope(|scope| {
        scope.spawn(|| run("docs/how-to/services.md", &cluster));
        scope.spawn(|| run("docs/how-to/containers.md", &cluster));
        scope.spawn(|| run("docs/how-to/logs.md", &cluster));

        secrets.run(&cluster);
    });

    run("docs/how-to/placement.md", &cluster);
}

#[test]
#[ignore = "needs root, docker, git"]
fn stack_pages() {
    let cluster = Cluster::with_busybox(1, 1);

    thread::scope(|scope| {
        scope.spawn(|| run("docs/how-to/stacks.md", &cluster));
        scope.spawn(|| run("docs/how-to/single-host-files.md", &cluster));
        scope.spawn(|| run("docs/how-to/compose-projects.md", &cluster));
        scope.spawn(|| run("docs/how-to/generated-values.md", &cluster));
        scope.spawn(|| run("docs/how-to/checks.md", &cluster));
        scope.spawn(|| run("docs/how-to/postgres-ha.md", &cluster));
        run("docs/how-to/lifecycle.md", &cluster);
    });

    thread::scope(|scope| {
        scope.spawn(|| run("docs/how-to/undo.md", &cluster));
        scope.spawn(|| run("docs/how-to/previews.md", &cluster));
        scope.spawn(|| run_migration_page(&cluster));
        scope.spawn(|| run_gitops_page(&cluster));
    });
}

fn run_migration_page(cluster: &Cluster) {
    let page = Page::open("docs/how-to/from-docker-swarm.md");
    page.add_tool("docker");
    cluster.ctl("m1", &["image", "tag", "busybox", "app:1"]).ok();

    page.run(cluster);
}

/// Commits the page's template to the public repository `catalog`, and runs the page.
pub fn run_templates_page(cluster: &Cluster, git: &GitServer) {
    let mut page = Page::open("docs/how-to/templates.md");
    for name in ["docker-compose.yml", "template.toml"] {
        let text = fs::read_to_string(page.file(name)).unwrap();
        git.write(&format!("catalog/blueprints/hello/{name}"), &text);
    }
    git.push("catalog", "");

    page.set_variable("CATALOG", &git.public_url("catalog"));
    // Unlike the reader's server, this one has no TLS.
    page.replace("--catalog", "--insecure --catalog");
    page.run(cluster);
}

fn run_gitops_page(cluster: &Cluster) {
    let mut page = Page::open("docs/how-to/gitops.md");
    let git = GitServer::start(cluster, "m1");
    git.push("website", &fs::read_to_string(page.file("compose.yaml")).unwrap());

    // The commands run in a clone of the repository.
    fs::remove_file(page.file("compose.yaml")).unwrap();
    let mut clone = Command::new("git");
    clone.args(["clone", "-c", "user.name=test", "-c", "user.email=test@example.com"]);
    Outcome::run(clone.arg(git.path("website.git")).arg(page.file(""))).ok();

    page.set_variable("GIT_CONFIG_GLOBAL", "/dev/null");
    page.set_variable("REPOSITORY", &git.http_url("website"));
    // Unlike the reader's server, this one has no TLS.
    page.replace("swarmctl stack follow", "swarmctl stack follow --insecure");
    fs::write(page.file("token.txt"), GitServer::CREDENTIALS).unwrap();

    page.run(cluster);
}

#[test]
#[ignore = "needs root, curl, openssl"]
fn http_pages() {
    let cluster = Cluster::with_busybox(1, 1);

    thread::scope(|scope| {
        scope.spawn(|| run("docs/how-to/certificates.md", &cluster));
        scope.spawn(|| run("docs/how-to/scale-to-zero.md", &cluster));
        run("docs/how-to/http-routes.md", &cluster);
    });

    thread::scope(|scope| {
        scope.spawn(|| run("docs/how-to/canary.md", &cluster));
        run("docs/how-to/http-middleware.md", &cluster);
    });

    run("docs/how-to/traefik-labels.md", &cluster);
    run("docs/how-to/http-operations.md", &cluster);
}

#[test]
#[ignore = "needs root, docker-registry, grype, python3, syft"]
fn image_pages() {
    let cluster = Cluster::with_busybox(1, 1);
    thread::scope(|scope| {
        scope.spawn(|| run("docs/how-to/images.md", &cluster));
        scope.spawn(|| run("docs/how-to/builds.md", &cluster));
    });

    // The other pages use the registry that this one creates.
    run("docs/how-to/registry.md", &cluster);
    run("docs/how-to/registry-retention.md", &cluster);
    run("docs/how-to/image-signing.md", &cluster);
    run("docs/how-to/image-policy.md", &cluster);

    // Once the scanners are set up, they would scan the registry's image too.
    cluster.ctl("m1", &["registry", "destroy"]).ok();
    run_scanning_pages(&cluster);
}

fn run_scanning_pages(cluster: &Cluster) {
    const VULNERABILITY: &str = "CVE-2024-3094";

    let mut scanning = Page::open("docs/how-to/image-scanning.md");
    for tool in ["syft", "grype"] {
        symlink(find_tool(tool), scanning.file(tool)).unwrap();
    }
    write_vulnerability_database(
        &scanning.file("vulnerability.db"),
        "liblzma5",
        "5.6.1+really5.4.5-1",
        &[(VULNERABILITY, "critical")],
    );
    scanning.set_variable("DATABASE", "vulnerability.db");
    build_image_with_vulnerable_xz(cluster, "shop/web:1.0");
    scanning.run(cluster);

    let create = "swarmctl service create --init --name shop_web shop/web:1.0 sleep 1000";
    cluster.shell("m1", create).ok();
    eventually("the service is scanned", || {
        let services = cluster.ctl("m1", &["scan", "-q", "--cve", VULNERABILITY]);
        if services.stdout.contains("shop_web") { Ok(()) } else { Err(services.stderr) }
    });
    run("docs/how-to/vulnerabilities.md", cluster);
}

/// Builds an image whose package database lists a version of xz that has CVE-2024-3094.
fn build_image_with_vulnerable_xz(cluster: &Cluster, name: &str) {
    const STATUS: &str = "Package: liblzma5\nStatus: install ok installed\nVersion: 5.6.0-0.2\n";
    const DOCKERFILE: &str = "FROM busybox\nCOPY status /var/lib/dpkg/\nCOPY os-release /etc/\n";

    let context = TempDir::new().unwrap();
    fs::write(context.path().join("status"), STATUS).unwrap();
    fs::write(context.path().join("os-release"), "ID=debian\nVERSION_ID=\"12\"\n").unwrap();
    fs::write(context.path().join("Dockerfile"), DOCKERFILE).unwrap();

    cluster.ctl("m1", &["build", "-t", name, &context.path().display().to_string()]).ok();
}

#[test]
#[ignore = "needs root, docker-registry, fusermount3, rclone"]
fn storage_pages() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.load_busybox("w1");
    run("docs/how-to/volumes.md", &cluster);
    run("docs/how-to/backups.md", &cluster);
    run("docs/how-to/stack-backups.md", &cluster);

    // Each node pulls the plugin from a registry on its own loopback interface.
    let plugin = Rclone::build();
    let registries = ["m1", "w1"].map(|node| Registry::start(&cluster, node));
    let mut managed = Page::open("docs/how-to/managed-plugins.md");
    for registry in &registries {
        managed.set_variable("PLUGIN", &registry.push_plugin(&plugin.dir(), "rclone"));
    }
    managed.run(&cluster);
    wait_until_advertised(&cluster, "w1", "rclone:latest", false);

    let _rclone = volume_plugins::start_rclone(&cluster, "m1");
    run("docs/how-to/volume-plugins.md", &cluster);

    run("docs/how-to/standby.md", &cluster);
}

#[test]
#[ignore = "needs root, curl"]
fn network_pages() {
    let cluster = Cluster::on_lan(1, 1);
    run("docs/how-to/firewalls.md", &cluster);

    thread::scope(|scope| {
        scope.spawn(|| run("docs/how-to/networks.md", &cluster));
        scope.spawn(|| run("docs/how-to/local-networks.md", &cluster));
        scope.spawn(|| run("docs/how-to/network-policy.md", &cluster));
        run("docs/how-to/lan-networks.md", &cluster);
    });
    run("docs/how-to/fast-path.md", &cluster);
}

#[test]
#[ignore = "needs root, docker"]
fn client_and_access_pages() {
    let cluster = Cluster::with_busybox(1, 1);
    run("docs/how-to/reboot.md", &cluster);
    let docker_api = Page::open("docs/how-to/docker-api.md");
    docker_api.add_tool("docker");
    docker_api.run(&cluster);
    cluster.ctl("m1", &["client", "revoke", "laptop"]).ok();

    run("docs/how-to/remote.md", &cluster);
    run("docs/how-to/stack-policy.md", &cluster);

    // Audit events are committed in batches, at most once per second.
    eventually("the audit log has the client that was created", || {
        let events = cluster.ctl("m1", &["audit", "--object", "ci"]).ok();
        if events.contains("create_api_client") { Ok(()) } else { Err(events) }
    });
    run("docs/how-to/audit.md", &cluster);

    assert_contains(&run("docs/how-to/web-ui.md", &cluster), &["http://"]);
    run("docs/how-to/sign-in.md", &cluster);
    run("docs/how-to/single-sign-on.md", &cluster);
    run("docs/how-to/protect-a-site.md", &cluster);
    run("docs/how-to/configuration.md", &cluster);
    run("docs/how-to/upgrade.md", &cluster);
    run("docs/how-to/notifications.md", &cluster);
    run("docs/how-to/security.md", &cluster);

    run("docs/how-to/command-line.md", &cluster);
    run("docs/how-to/monitoring.md", &cluster);
}

#[test]
#[ignore = "needs root"]
fn recovery_pages() {
    let cluster = Cluster::new(3, 1);
    run("docs/how-to/troubleshooting.md", &cluster);
    run("docs/how-to/recovery.md", &cluster);
}
