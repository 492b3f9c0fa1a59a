//! Images that other tools have built, and registries that fail.

use std::fs;
use std::path::Path;

use support::{Cluster, REGISTRY_ADDR, Registry, busybox, find_tool};
use tempfile::TempDir;

/// Writes `image.tar`, an image with 120 layers. Its root has mode 0700, and a layer writes through
/// its own symlink. The capabilities of `/bin/cat` contain a newline byte, and let it read any file.
const WRITE_IMAGE: &str = r#"set -e
mkdir -m 700 root && mkdir -p root/bin root/usr/lib && ln -s usr/lib root/lib
cp /bin/busybox root/bin/sh && cp /bin/busybox root/bin/cat
python3 -c 'import os, struct
os.setxattr("root/bin/cat", "security.capability", struct.pack("<5I", 0x2000001, 10, 0, 0, 0))'
tar --xattrs --xattrs-include='*' -C root -cf 1.tar .
echo secret > root/lib/private && chmod 600 root/lib/private && tar -C root -rf 1.tar lib/private
for n in $(seq 2 120); do echo $n > top && tar -cf $n.tar top; done

list() { for n in $(seq 120); do printf '"%s"\n' "$($1 $n.tar)"; done | paste -sd,; }
digest() { echo sha256:$(sha256sum < $1 | cut -c-64); }
echo "{\"os\": \"linux\", \"rootfs\": {\"type\": \"layers\", \"diff_ids\": [$(list digest)]}}" > config
echo "[{\"Config\": \"config\", \"RepoTags\": [\"odd:1\"], \"Layers\": [$(list echo)]}]" > manifest.json
tar -cf image.tar config manifest.json [0-9]*.tar"#;

fn run_in(cluster: &Cluster, dir: &Path, script: &str) -> String {
    cluster.shell("m1", &format!("cd {} && exec 2>&1\n{script}", dir.display())).ok()
}

#[test]
#[ignore = "needs root, busybox, python3"]
fn unusual_image_is_run_committed_mounted_and_transferred() {
    let cluster = Cluster::with_busybox(1, 1);
    let dir = TempDir::new().unwrap();
    let run = |script: &str| run_in(&cluster, dir.path(), script);
    run(WRITE_IMAGE);
    run("swarmctl image load -i image.tar");

    let read = "/bin/cat /top /usr/lib/private";
    assert_eq!(run(&format!("swarmctl run --name first -u 1000 odd:1 {read}")), "120\nsecret");

    // The copy writes the capabilities to a new layer.
    run("swarmctl run --name copy odd:1 /bin/sh -c 'chmod 555 /bin/cat'");
    run("swarmctl container commit copy odd:2");
    assert_eq!(run(&format!("swarmctl run --rm -u 1000 odd:2 {read}")), "120\nsecret");

    let mount = "--mount type=image,source=odd:1,target=/m";
    assert_eq!(run(&format!("swarmctl run --rm -u 1000 {mount} busybox cat /m/top")), "120");

    run(&format!(
        "swarmctl service create -d --name odd --constraint node.hostname==w1 --userns private \
         --restart-condition none -u 1000 --sysctl 'net.ipv4.ping_group_range=0 2000' \
         odd:1 {read} /proc/sys/net/ipv4/ping_group_range"
    ));
    let logs = cluster.wait_logged("m1", "odd", "2000");
    assert!(logs.contains("120") && logs.contains("secret"), "{logs}");
}

#[test]
#[ignore = "needs root, docker-registry, docker-new"]
fn registry_outage_does_not_change_a_running_service() {
    let cluster = Cluster::with_busybox(1, 0);
    let dir = TempDir::new().unwrap();
    let run = |script: &str| run_in(&cluster, dir.path(), script);
    let registry = Registry::start(&cluster, "m1");

    // The node's tag is older than the registry's.
    let image = format!("{REGISTRY_ADDR}/app:1");
    fs::write(dir.path().join("Dockerfile"), "FROM busybox\nLABEL release=old\n").unwrap();
    run(&format!("swarmctl build -t {image} . && swarmctl image push {image}"));
    registry.push(&busybox(), "app", "1");

    let compose =
        format!("services: {{app: {{image: '{image}', command: sleep 1000, init: true}}}}");
    fs::write(dir.path().join("compose.yaml"), compose).unwrap();
    run("swarmctl stack deploy -c compose.yaml shop");
    let inspect = "swarmctl service inspect shop_app --format \
        '{{.Spec.TaskTemplate.ContainerSpec.Image}} {{json .Spec.TaskTemplate.Placement.Platforms}}'";
    let deployed = run(inspect);
    assert!(deployed.contains("@sha256:"), "{deployed}");

    let socket = cluster.docker_socket("m1");
    let docker = format!("{} -H unix://{}", find_tool("docker-new").display(), socket.display());
    let pinned = deployed.split(' ').next().unwrap();
    let identity = run(&format!("{docker} image inspect -f '{{{{json .Identity}}}}' {pinned}"));
    assert_eq!(identity, format!(r#"{{"Pull":[{{"Repository":"{REGISTRY_ADDR}/app"}}]}}"#));

    // The client sends the same request if only its own lookup has failed.
    run(&format!("{docker} service update -d --no-resolve-image --image {image} shop_app"));
    assert_eq!(run(inspect), deployed);
    drop(registry);

    for (command, remedy) in [
        ("stack deploy -c compose.yaml shop".to_owned(), "--resolve-image changed"),
        (format!("service update -d --image {image} shop_app"), "omit --image"),
        (format!("service create -d --name other {image}"), "--no-resolve-image"),
    ] {
        let output = run(&format!("! swarmctl {command}"));
        assert!(output.contains("failed to look up") && output.contains(remedy), "{output}");
    }
    run("swarmctl stack deploy --resolve-image changed -c compose.yaml shop");
    assert_eq!(run(inspect), deployed);

    for command in [
        format!("{docker} service update -d --image {image} shop_app"),
        format!("{docker} stack deploy -d -c compose.yaml shop"),
    ] {
        let output = run(&format!("! {command}"));
        assert!(output.contains("--resolve-image changed"), "{command}: {output}");
        assert_eq!(run(inspect), deployed, "{command}");
    }
    run(&format!("{docker} stack deploy -d --resolve-image changed -c compose.yaml shop"));
    // Docker's CLI keeps the digest, but not the platforms.
    assert_eq!(run(inspect).split(' ').next(), Some(pinned));
}
