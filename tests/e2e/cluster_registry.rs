//! The built-in cluster registry. Managers use it without configuration; other machines need its
//! credentials.

use std::fs;
use std::process::Command;

use support::{Cluster, Outcome, eventually, find_on_path};
use tempfile::TempDir;

/// Joins a host to m1's cluster as a manager.
fn join(cluster: &Cluster, node: &str) {
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "manager"]).ok();
    let manager = format!("{}:2377", cluster.address("m1"));
    cluster.ctl(node, &["join", "--token", &token, &manager]).ok();
}

/// Returns the registry digest that `node` has recorded for `image`.
fn digest(cluster: &Cluster, node: &str, image: &str) -> String {
    let format = "{{json .RepoDigests}}";
    let output = cluster.ctl(node, &["image", "inspect", "--format", format, image]).ok();
    let names: Vec<String> = serde_json::from_str(&output).expect(&output);
    let entry = names.iter().find(|name| name.starts_with("localhost:5000/"));
    entry.and_then(|name| name.split_once('@')).expect(&output).1.to_owned()
}

/// Runs skopeo on m1. It accesses the registry directly, without the node's credentials.
fn skopeo(cluster: &Cluster, args: &[&str]) -> Outcome {
    let mut command = cluster.lab().command("m1", "skopeo").expect("host should be up");
    Outcome::run(command.args(args).env("TMPDIR", "/var/tmp"))
}

/// Checks access through `host` with a `certificate` that was installed before that manager joined.
fn external_clients_need_credentials(
    cluster: &Cluster,
    host: &str,
    certificate: &str,
    password: &str,
) {
    let image = "localhost:5000/tools/busybox:1";
    let certificates = TempDir::new().expect("failed to create temp directory");
    fs::write(certificates.path().join("ca.crt"), certificate).expect("failed to write ca.crt");
    let certificates = certificates.path().display().to_string();
    let (name, credentials) =
        (format!("docker://{host}/tools/busybox:1"), format!("swarm:{password}"));
    let inspect_args = ["inspect", "--format", "{{.Digest}}", &name];
    let anonymous = skopeo(cluster, &[&inspect_args[..], &["--cert-dir", &certificates]].concat());
    assert!(anonymous.stderr.contains("authentication required"), "{anonymous:?}");
    let untrusted = skopeo(cluster, &[&inspect_args[..], &["--creds", &credentials]].concat());
    assert!(untrusted.stderr.contains("certificate"), "{untrusted:?}");
    let authorized =
        [&inspect_args[..], &["--cert-dir", &certificates, "--creds", &credentials]].concat();
    assert_eq!(skopeo(cluster, &authorized).ok(), digest(cluster, "m2", image));

    // Images pushed by external clients keep their digest on the nodes.
    let copy = "docker://localhost:5000/copied:2";
    let flags = ["--preserve-digests", "--src-creds", &credentials, "--dest-creds", &credentials];
    let cert_args =
        ["--src-cert-dir", &certificates, "--dest-cert-dir", &certificates, &name, copy];
    skopeo(cluster, &[&["copy"][..], &flags, &cert_args].concat()).ok();
    cluster.ctl("m1", &["pull", "localhost:5000/copied:2"]).ok();
    assert_eq!(digest(cluster, "m1", "localhost:5000/copied:2"), digest(cluster, "m2", image));
}

#[test]
#[ignore = "needs root, docker-registry, skopeo"]
fn registry_access_requires_manager_role_or_credentials() {
    find_on_path("docker-registry");
    find_on_path("skopeo");
    let cluster = Cluster::unjoined(3);
    cluster.ctl("m1", &["init"]).ok();
    join(&cluster, "m2");
    let error = cluster.ctl("m1", &["registry", "create", "--replicas", "2"]).failure();
    assert!(error.contains("--volume"), "{error}");
    let output =
        cluster.ctl("m1", &["registry", "create", "--constraint", "node.hostname==m1"]).ok();
    assert!(output.ends_with("available as localhost:5000 on every node."), "{output}");
    let error = cluster.ctl("m1", &["registry", "create"]).failure();
    assert!(error.contains("the swarm already has a registry"), "{error}");

    cluster.load_busybox("m2");
    let image = "localhost:5000/tools/busybox:1";
    cluster.ctl("m2", &["image", "tag", "busybox", image]).ok();
    cluster.ctl("m2", &["push", image]).ok();
    let inspect = |field: &str| {
        cluster.ctl("m1", &["registry", "inspect", "--format", &format!("{{{{.{field}}}}}")]).ok()
    };
    let certificate = inspect("Certificate");
    join(&cluster, "m3");
    let new_host = format!("{}:5000", cluster.address("m3"));
    eventually("the certificate is replaced for the new manager", || {
        // The number of secrets is the same before the rotation, so check that it has started
        // first.
        let has_started = inspect("Hosts").contains(&new_host);
        let secrets = cluster.ctl("m1", &["secret", "ls", "-q"]).ok();
        let is_done = has_started && secrets.lines().count() == 3;
        if is_done { Ok(()) } else { Err(secrets) }
    });
    // Pull by tag, because an image that is requested by digest could be fetched from a peer
    // instead.
    eventually("the new node pulls from the registry", || {
        let pulled = cluster.ctl("m3", &["pull", image]);
        if pulled.code == Some(0) { Ok(()) } else { Err(pulled.stderr) }
    });
    assert_eq!(digest(&cluster, "m3", image), digest(&cluster, "m2", image));

    external_clients_need_credentials(&cluster, &new_host, &certificate, &inspect("Password"));

    cluster.ctl("m1", &["node", "demote", "m2"]).ok();
    eventually("the demoted manager cannot push", || {
        let pushed = cluster.ctl("m2", &["push", image]);
        if pushed.stderr.contains("workers cannot push") { Ok(()) } else { Err(pushed.stderr) }
    });

    cluster.ctl("m1", &["registry", "destroy"]).ok();
    assert_eq!(cluster.ctl("m1", &["registry", "status", "-q"]).ok(), "");
    assert_eq!(cluster.ctl("m1", &["secret", "ls", "-q"]).ok(), "");
    let error = eventually("the registry has stopped", || {
        let pull = cluster.ctl("m3", &["pull", "localhost:5000/copied:2"]);
        if pull.code == Some(0) { Err(pull.stdout) } else { Ok(pull.failure()) }
    });
    assert!(error.contains("localhost:5000"), "{error}");
}

#[test]
#[ignore = "needs root, docker-registry"]
fn stack_builds_run_with_and_without_registry() {
    let cluster = Cluster::with_busybox(1, 1);
    let dir = TempDir::new().expect("failed to create temp directory");
    let write = |name: &str, text: &str| {
        fs::write(dir.path().join(name), text).expect("failed to write file");
    };
    write(
        "Dockerfile",
        "FROM busybox\nARG TEXT\nRUN echo \"$TEXT\" > /message\nCMD cat /message; sleep 1000\n",
    );
    let compose_file = |message: &str| {
        let service = format!("build: {{context: ., args: {{TEXT: {message}}}}}");
        format!("services:\n  web:\n    {service}\n    init: true\n    deploy: {{mode: global}}\n")
    };
    let deploy = || {
        let file = dir.path().join("compose.yaml").display().to_string();
        cluster.ctl("m1", &["stack", "deploy", "-c", &file, "shop"]).ok()
    };
    let image = || {
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        cluster.ctl("m1", &["service", "inspect", "--format", format, "shop_web"]).ok()
    };
    write("compose.yaml", &compose_file("first"));
    let output = deploy();
    assert!(output.contains("Building image shop-web"), "{output}");
    assert!(image().starts_with("shop-web:latest@sha256:"), "{}", image());
    cluster.wait_running("m1", "shop_web", 2);
    cluster.wait_logged("m1", "shop_web", "first");
    let output = deploy();
    assert!(output.contains("Service shop_web is unchanged"), "{output}");

    find_on_path("docker-registry");
    cluster.ctl("m1", &["registry", "create", "--port", "5001"]).ok();
    write("compose.yaml", &compose_file("second"));
    deploy();
    assert!(image().starts_with("localhost:5001/shop-web:latest@sha256:"), "{}", image());
    cluster.wait_running("m1", "shop_web", 2);
    cluster.wait_logged("m1", "shop_web", "second");

    let path = dir.path().display().to_string();
    let build = ["build", "--push", "-t", "tools/message:1", "--build-arg", "TEXT=x", &path];
    let mut command: Command = cluster.ctl_command("m1", &build);
    let output = Outcome::run(&mut command).ok();
    assert!(output.contains("localhost:5001/tools/message"), "{output}");
    cluster.ctl("m1", &["pull", "localhost:5001/tools/message:1"]).ok();
}
