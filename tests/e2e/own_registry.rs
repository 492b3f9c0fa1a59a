//! The registry that a cluster runs for itself: managers use it without configuration, and other machines with its login.

use std::fs;
use std::process::Command;

use support::{Cluster, Outcome, eventually, program};
use tempfile::TempDir;

/// Joins a host to the cluster of m1 as a manager.
fn join(cluster: &Cluster, node: &str) {
    let token = cluster.ctl("m1", &["join-token", "-q", "manager"]).ok();
    let manager = format!("{}:2377", cluster.address("m1"));
    cluster.ctl(node, &["join", "--token", &token, &manager]).ok();
}

/// The digest by which a node knows an image in the registry.
fn digest(cluster: &Cluster, node: &str, image: &str) -> String {
    let format = "{{json .RepoDigests}}";
    let known = cluster.ctl(node, &["image", "inspect", "--format", format, image]).ok();
    let names: Vec<String> = serde_json::from_str(&known).expect(&known);
    let own = names.iter().find(|name| name.starts_with("localhost:5000/"));
    own.and_then(|name| name.split_once('@')).expect(&known).1.to_owned()
}

/// Runs skopeo on a host of the lab, which is no client of the node.
fn skopeo(cluster: &Cluster, args: &[&str]) -> Outcome {
    let mut command = cluster.lab().command("m1", "skopeo").expect("the host is up");
    Outcome::of(command.args(args).env("TMPDIR", "/var/tmp"))
}

#[test]
fn managers_pull_and_push_until_demoted_and_other_machines_need_the_login() {
    if program("docker-registry").is_none() || program("skopeo").is_none() {
        return;
    }
    let cluster = Cluster::apart(3);
    cluster.ctl("m1", &["init"]).ok();
    join(&cluster, "m2");
    let refused = cluster.ctl("m1", &["registry", "create", "--replicas", "2"]).refused();
    assert!(refused.contains("--volume"), "{refused}");
    let made = cluster.ctl("m1", &["registry", "create", "--constraint", "node.hostname==m1"]).ok();
    assert!(made.ends_with("localhost:5000/"), "{made}");
    let refused = cluster.ctl("m1", &["registry", "create"]).refused();
    assert!(refused.contains("the swarm has a registry already"), "{refused}");

    cluster.load_busybox("m2");
    let image = "localhost:5000/tools/busybox:1";
    cluster.ctl("m2", &["image", "tag", "busybox", image]).ok();
    cluster.ctl("m2", &["push", image]).ok();
    join(&cluster, "m3");
    // Without other nodes' help: it is not named by its digest.
    eventually("the new node pulls from the registry", || {
        let pulled = cluster.ctl("m3", &["pull", image]);
        if pulled.code == Some(0) { Ok(()) } else { Err(pulled.stderr) }
    });
    assert_eq!(digest(&cluster, "m3", image), digest(&cluster, "m2", image));

    // Whoever is no node needs the certificate and the login, and sees the same images.
    let inspect = |field: &str| {
        cluster.ctl("m1", &["registry", "inspect", "--format", &format!("{{{{.{field}}}}}")]).ok()
    };
    let certificates = TempDir::new().expect("a folder");
    fs::write(certificates.path().join("ca.crt"), inspect("Certificate")).expect("writable");
    let certificates = certificates.path().display().to_string();
    let (name, login) = (format!("docker://{image}"), format!("swarm:{}", inspect("Password")));
    let look = ["inspect", "--format", "{{.Digest}}", &name];
    let anonymous = skopeo(&cluster, &[&look[..], &["--cert-dir", &certificates]].concat());
    assert!(anonymous.stderr.contains("authentication required"), "{anonymous:?}");
    let stranger = skopeo(&cluster, &[&look[..], &["--creds", &login]].concat());
    assert!(stranger.stderr.contains("certificate"), "{stranger:?}");
    let known = [&look[..], &["--cert-dir", &certificates, "--creds", &login]].concat();
    assert_eq!(skopeo(&cluster, &known).ok(), digest(&cluster, "m2", image));

    // And what they push has the same digest on the nodes.
    let copy = "docker://localhost:5000/copied:2";
    let flags = ["--preserve-digests", "--src-creds", &login, "--dest-creds", &login];
    let places = ["--src-cert-dir", &certificates, "--dest-cert-dir", &certificates, &name, copy];
    skopeo(&cluster, &[&["copy"][..], &flags, &places].concat()).ok();
    cluster.ctl("m1", &["pull", "localhost:5000/copied:2"]).ok();
    assert_eq!(digest(&cluster, "m1", "localhost:5000/copied:2"), digest(&cluster, "m2", image));

    cluster.ctl("m1", &["node", "demote", "m2"]).ok();
    eventually("the demoted manager cannot push", || {
        let pushed = cluster.ctl("m2", &["push", image]);
        if pushed.stderr.contains("workers cannot push") { Ok(()) } else { Err(pushed.stderr) }
    });

    cluster.ctl("m1", &["registry", "rm"]).ok();
    assert_eq!(cluster.ctl("m1", &["registry", "ls", "-q"]).ok(), "");
    assert_eq!(cluster.ctl("m1", &["secret", "ls", "-q"]).ok(), "");
    let refused = cluster.ctl("m3", &["pull", "localhost:5000/copied:2"]).refused();
    assert!(refused.contains("localhost:5000"), "{refused}");
}

#[test]
fn images_of_a_stack_are_built_and_run_on_all_nodes_with_and_without_a_registry() {
    let cluster = Cluster::with_busybox(1, 1);
    let folder = TempDir::new().expect("a folder");
    let write = |name: &str, text: &str| {
        fs::write(folder.path().join(name), text).expect("writable");
    };
    write(
        "Dockerfile",
        "FROM busybox\nARG SAY\nRUN echo \"$SAY\" > /said\nCMD cat /said; sleep 1000\n",
    );
    let file = |said: &str| {
        let service = format!("build: {{context: ., args: {{SAY: {said}}}}}");
        format!("services:\n  web:\n    {service}\n    init: true\n    deploy: {{mode: global}}\n")
    };
    let deploy = || {
        let file = folder.path().join("compose.yaml").display().to_string();
        cluster.ctl("m1", &["stack", "deploy", "-c", &file, "shop"]).ok()
    };
    let image = || {
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        cluster.ctl("m1", &["service", "inspect", "--format", format, "shop_web"]).ok()
    };
    write("compose.yaml", &file("first"));
    let told = deploy();
    assert!(told.contains("Building image shop-web"), "{told}");
    assert!(image().starts_with("shop-web:latest@sha256:"), "{}", image());
    cluster.wait_running("m1", "shop_web", 2);
    cluster.wait_logged("m1", "shop_web", "first");
    let told = deploy();
    assert!(told.contains("Service shop_web is unchanged"), "{told}");

    if program("docker-registry").is_none() {
        return;
    }
    cluster.ctl("m1", &["registry", "create", "--port", "5001"]).ok();
    write("compose.yaml", &file("second"));
    deploy();
    assert!(image().starts_with("localhost:5001/shop-web:latest@sha256:"), "{}", image());
    cluster.wait_running("m1", "shop_web", 2);
    cluster.wait_logged("m1", "shop_web", "second");

    let path = folder.path().display().to_string();
    let build = ["build", "--push", "-t", "tools/said:1", "--build-arg", "SAY=x", &path];
    let mut command: Command = cluster.ctl_command("m1", &build);
    let told = Outcome::of(&mut command).ok();
    assert!(told.contains("localhost:5001/tools/said"), "{told}");
    cluster.ctl("m1", &["pull", "localhost:5001/tools/said:1"]).ok();
}
