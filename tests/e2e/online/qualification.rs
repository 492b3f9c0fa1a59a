//! The suites `online` and `online-stand-ins`. They differ only in what answers the node's requests.

use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use support::{
    BackgroundProcess, Cluster, Outcome, Registry, busybox, databases, eventually, isolate_network,
    workspace,
};
use tempfile::TempDir;

use super::uplink::{FORWARDING, Uplink};
use super::{Authority, MARIADB_IMAGE, POSTGRES_IMAGE, SHELL_IMAGES, run_cases};
use crate::http::certificates::servers::{ADDRESS, SECRET, Servers};

/// Set by `cargo xtask qualify online`, so that no test filter contacts the internet by accident.
const CONSENT_VAR: &str = "SWARM_ONLINE";
/// A domain whose port 80 reaches this machine.
const DOMAIN_VAR: &str = "SWARM_ONLINE_DOMAIN";

/// The host that serves the images of `docker.io`.
const DOCKER_HUB_API: &str = "registry-1.docker.io";
/// The full name of the image in the volume guide.
const WORDPRESS_IMAGE: &str = "docker.io/library/wordpress:latest";

#[test]
#[ignore = "needs root, curl"]
fn internet() {
    let has_consent = env::var_os(CONSENT_VAR).is_some();
    assert!(has_consent, "this test contacts the internet: run cargo xtask qualify online");

    let cluster = Cluster::on_lan(1, 0);
    let uplink = Uplink::connect(&cluster, &find_name_server().to_string());

    let authority = env::var(DOMAIN_VAR).ok().map(|domain| Authority {
        domain,
        flags: "--directory letsencrypt-staging".to_owned(),
        issuer: "(STAGING)",
    });
    if authority.is_some() {
        uplink.forward_http(&cluster);
    }
    run_cases(&cluster, authority.as_ref());
}

#[test]
#[ignore = "needs root, curl, databases, docker-registry, knot, pebble, postgresql"]
fn stand_ins() {
    isolate_network();
    fs::write(FORWARDING, "1").unwrap();

    let dir = TempDir::new_in("/var/tmp").unwrap();
    let flags = format!("--registry-certs {}", dir.path().display());
    let cluster = Cluster::on_lan_with_flags(1, 0, &flags);

    // As on the internet, the domain points at the machine, not at the node.
    let servers = Servers::start(&cluster, &cluster.lab().machine_address().to_string());
    let uplink = Uplink::connect(&cluster, ADDRESS);
    uplink.forward_http(&cluster);

    let registry = Registry::start(&cluster, "m1");
    push_stand_ins(&registry, dir.path());
    let _endpoint = serve_as_public_registries(&cluster, &registry, dir.path());

    let (ca_file, key_file) = (servers.path("pebble.pem"), servers.path("secret"));
    fs::write(&key_file, SECRET).unwrap();
    let flags = format!(
        "--directory https://{ADDRESS}:14000/dir --ca-file {ca_file} \
         --eab-id customer --eab-key-file {key_file}"
    );
    let authority = Authority { domain: "web.example.com".to_owned(), flags, issuer: "Pebble" };
    run_cases(&cluster, Some(&authority));
}

/// Returns a name server of this machine that the node can reach, unlike the stub of systemd.
fn find_name_server() -> Ipv4Addr {
    for path in ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"] {
        for line in fs::read_to_string(path).unwrap_or_default().lines() {
            if let Some(address) = line.strip_prefix("nameserver")
                && let Ok(address) = address.trim().parse::<Ipv4Addr>()
                && !address.is_loopback()
            {
                return address;
            }
        }
    }
    panic!("found no name server: add one with an IPv4 address to /etc/resolv.conf");
}

/// Pushes a stand-in under the repository and the tag of each official image.
fn push_stand_ins(registry: &Registry<'_>, dir: &Path) {
    let mut build = Command::new("sh");
    build.arg(workspace().join("tests/images/stand-ins.sh"));
    Outcome::run(build.arg(busybox()).arg(databases()).arg(dir)).ok();

    let mut images = vec![
        (POSTGRES_IMAGE, "postgres.tar"),
        (MARIADB_IMAGE, "mariadb.tar"),
        (WORDPRESS_IMAGE, "wordpress.tar"),
    ];
    images.extend(SHELL_IMAGES.map(|image| (image, "shell.tar")));

    for (image, archive) in images {
        let (_, path) = image.split_once('/').unwrap();
        let (repository, tag) = path.split_once(':').unwrap();
        registry.push(&dir.join(archive), repository, tag);
    }
}

/// Serves the images of `registry` over HTTPS under the name of each public registry. Writes the
/// certificate where a daemon with `--registry-certs DIR` trusts it.
fn serve_as_public_registries(
    cluster: &Cluster,
    registry: &Registry<'_>,
    dir: &Path,
) -> BackgroundProcess {
    let mut hosts = vec![DOCKER_HUB_API.to_owned()];
    hosts.extend(SHELL_IMAGES.map(|image| image.split_once('/').unwrap().0.to_owned()));

    let identity = rcgen::generate_simple_self_signed(hosts.clone()).unwrap();
    fs::write(dir.join("tls.crt"), identity.cert.pem()).unwrap();
    fs::write(dir.join("tls.key"), identity.signing_key.serialize_pem()).unwrap();

    let hosts_file = cluster.lab().dir().join("m1/etc/hosts");
    let mut hosts_file = fs::File::options().append(true).open(hosts_file).unwrap();
    for host in &hosts {
        writeln!(hosts_file, "{ADDRESS} {host}").unwrap();
        fs::create_dir(dir.join(host)).unwrap();
        fs::write(dir.join(host).join("ca.crt"), identity.cert.pem()).unwrap();
    }

    let data_dir = registry.data_dir();
    let storage = data_dir.ancestors().nth(3).unwrap().display();
    let config = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {storage}}}}}\n\
         http: {{addr: '{ADDRESS}:443', tls: {{certificate: tls.crt, key: tls.key}}}}\n"
    );
    fs::write(dir.join("registry.yml"), config).unwrap();

    let mut command = Command::new("docker-registry");
    let server = BackgroundProcess::start(command.args(["serve", "registry.yml"]).current_dir(dir));
    eventually("the registry listens", || {
        TcpStream::connect((ADDRESS, 443)).map(drop).map_err(|error| error.to_string())
    });
    server
}
