//! Image management with the Docker CLI: import, commit, push, pull and removal.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use support::{Cluster, Outcome, REGISTRY_ADDR, Registry, busybox, find_tool};
use tempfile::TempDir;

/// Docker CLI connected to m1, with a temporary home directory.
struct Docker<'a> {
    cluster: &'a Cluster,
    binary: PathBuf,
    home: TempDir,
}

impl<'a> Docker<'a> {
    fn for_cluster(cluster: &'a Cluster) -> Self {
        let home = TempDir::new().expect("failed to create temp directory");
        Self { cluster, binary: find_tool("docker"), home }
    }

    /// Runs a shell command in which `docker` invokes the CLI.
    fn run(&self, line: &str) -> Outcome {
        let host = format!("unix://{}", self.cluster.docker_socket("m1").display());
        let line = format!("docker() {{ command \"$program\" \"$@\"; }}\n{line}");
        let mut command = Command::new("sh");
        command.args(["-c", &line]).current_dir(self.home.path()).env("program", &self.binary);
        Outcome::run(command.env("DOCKER_CONFIG", self.home.path()).env("DOCKER_HOST", host))
    }

    fn images(&self) -> Vec<String> {
        let output = self.run("docker images --format '{{.Repository}}:{{.Tag}}' | sort").ok();
        output.lines().map(str::to_owned).collect()
    }

    /// Creates `root.tar`, a root filesystem archive.
    fn create_rootfs(&self) {
        let archive = busybox();
        let unpack = format!(
            "mkdir image && tar -C image -xf {} && mv image/*.tar root.tar 2>/dev/null || \
             mv $(find image -name '*.tar' | head -n 1) root.tar",
            archive.display()
        );
        self.run(&unpack).ok();
    }
}

#[test]
#[ignore = "needs root, docker"]
fn image_lifecycle_from_import_to_removal() {
    let cluster = Cluster::unjoined(1);
    let docker = Docker::for_cluster(&cluster);
    docker.create_rootfs();
    let change = "-c 'CMD [\"echo\", \"imported\"]' -c 'ENV WORD=\"a b\"'";
    docker.run(&format!("docker import -m made {change} - box:1 < root.tar")).ok();
    assert_eq!(docker.run("docker run --rm box:1").ok(), "imported");
    let inspect = "docker inspect -f '{{.Comment}} {{index .Config.Env 0}}' box:1";
    assert_eq!(docker.run(inspect).ok(), "made WORD=a b");

    docker.run("docker tag box:1 team/box:2 && docker save -o saved team/box:2 box:1").ok();
    let list = "docker images --format '{{.Repository}}:{{.Tag}}' team/box";
    assert_eq!(docker.run(list).ok(), "team/box:2", "other tags of the image should not be listed");
    docker.run("docker rmi team/box:2 box:1").ok();
    assert_eq!(docker.images(), Vec::<String>::new());
    let loaded = docker.run("docker load < saved").ok();
    assert_eq!(loaded, "Loaded image: box:1\nLoaded image: team/box:2");

    docker.run("docker run --name one box:1 sh -c 'echo kept > /file; rm /etc/passwd'").ok();
    let commit = "docker commit -a me -c 'CMD cat /file; ls /etc/passwd || echo gone' one made:1";
    docker.run(commit).ok();
    let output = docker.run("docker run --rm made:1 2>/dev/null").ok();
    assert_eq!(output, "kept\ngone");
    let inspect = "docker inspect -f '{{.Author}} {{index .Config.Env 0}}' made:1";
    assert_eq!(docker.run(inspect).ok(), "me WORD=a b");

    docker.run("docker rmi team/box:2").ok();
    let error = docker.run("docker rmi box:1").failure();
    assert!(error.contains("is using its referenced image"), "{error}");
    docker.run("docker tag made:1 box:1 && docker rm one").ok();
    let pruned = docker.run("docker image prune -f").ok();
    assert!(pruned.contains("deleted: sha256:"), "{pruned}");
    assert_eq!(docker.images(), ["box:1", "made:1"]);
    docker.run("docker image prune -af").ok();
    assert_eq!(docker.images(), Vec::<String>::new());
}

#[test]
#[ignore = "needs root, docker"]
fn invalid_image_operations_fail_without_leftovers() {
    let cluster = Cluster::unjoined(1);
    let docker = Docker::for_cluster(&cluster);
    docker.create_rootfs();
    docker.run("head -c 9000000 /dev/urandom > junk; head -c 300000 root.tar > half").ok();
    docker.run(&format!("head -c 300000 {} > half-image", busybox().display())).ok();
    for (line, reason) in [
        ("docker load < junk", "not a valid tar archive"),
        ("docker load < half-image", "unexpected end of archive"),
        ("docker load < root.tar", "use import instead of load"),
        ("docker import - box:1 < junk", "not a valid tar archive"),
        ("docker import - box:1 < half", "unexpected end of archive"),
        ("docker import -c 'RUN x' - box:1 < root.tar", "invalid change \"RUN x\""),
        ("docker import --platform foobar - box:1 < root.tar", "unknown operating system"),
        ("docker import http://127.0.0.1:1/root.tar box:1", "failed to download"),
        ("docker save box", "No such image: box"),
        ("docker tag box other", "No such image: box"),
        ("docker rmi Box", "lowercase"),
        ("docker commit box", "No such container: box"),
        ("docker pull --platform foobar 127.0.0.1:1/box", "unknown operating system"),
        ("docker pull 127.0.0.1:1/box", "unreachable"),
        ("docker pull -a 127.0.0.1:1/box", "unreachable"),
        ("docker push box", "does not exist locally"),
    ] {
        let error = docker.run(line).failure();
        assert!(error.contains(reason), "{line}: {error}");
    }
    assert_eq!(docker.images(), Vec::<String>::new());
}

/// Writes a `config.json` with credentials for `registry`.
fn write_credentials(home: &Path, registry: &str) {
    // Base64 of "user:pass".
    let config = json!({ "auths": { registry: { "auth": "dXNlcjpwYXNz" } } });
    std::fs::write(home.join("config.json"), config.to_string())
        .expect("failed to write config.json");
}

#[test]
#[ignore = "needs root, docker, docker-registry"]
fn push_and_pull_preserve_digest() {
    let certificates = TempDir::new().expect("failed to create temp directory");
    let flags = format!("--registry-certs {}", certificates.path().display());
    let cluster = Cluster::with_flags(1, 0, &flags);
    let docker = Docker::for_cluster(&cluster);
    let registry = Registry::start(&cluster, "m1");
    let auth_registry = registry.start_auth_endpoint();
    let cert_dir = certificates.path().join(&auth_registry.address);
    std::fs::create_dir_all(&cert_dir).expect("failed to create certificate directory");
    std::fs::write(cert_dir.join("own.crt"), &auth_registry.certificate_pem)
        .expect("failed to write certificate");
    cluster.load_busybox("m1");

    let (public, private) =
        (format!("{REGISTRY_ADDR}/team/box:1"), format!("{}/box:1", auth_registry.address));
    docker.run(&format!("docker tag busybox {public}; docker tag busybox {private}")).ok();
    let error = docker.run(&format!("docker push -q {private}")).failure();
    assert!(error.contains("not authorized"), "{error}");
    write_credentials(docker.home.path(), &auth_registry.address);
    for image in [&public, &private] {
        let pushed = docker.run(&format!("docker push {image}")).ok();
        let (_, digest) = pushed.split_once("1: digest: ").expect(&pushed);
        let digest = digest.split(' ').next().expect("output should contain a digest");
        docker.run(&format!("docker rmi {image}")).ok();
        let pulled = docker.run(&format!("docker pull {image}")).ok();
        assert!(pulled.contains(&format!("Digest: {digest}")), "{pushed}\n{pulled}");
        let again = docker.run(&format!("docker pull {image}")).ok();
        assert!(again.contains(&format!("Status: Image is up to date for {image}")), "{again}");
    }
    docker.run("docker image prune -af").ok();
    let output = docker.run(&format!("docker run --rm --pull always {public} echo ran")).ok();
    assert!(output.ends_with("ran"), "{output}");
    let missing = docker.run(&format!("docker pull {REGISTRY_ADDR}/team/box:none")).failure();
    assert!(missing.contains("not found"), "{missing}");
}
