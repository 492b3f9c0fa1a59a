//! `init USER@HOST`, `node add`, `node rm --uninstall` and `cluster join-token --cloud-init`, against hosts
//! with a real sshd.

use std::fs;
use std::process::Command;

use support::{Outcome, SshHosts, binary, busybox, eventually, workspace};

/// Lists everything that an installation can leave on a host.
const SNAPSHOT: &str = "find /usr/local /etc/systemd/system /etc/sudoers.d /var/log/swarm* \
     /var/lib/swarm* /usr/bin/swarm* /run/swarmd 2>/dev/null | sort; dpkg-query --show swarmd; \
     ls /proc/sys/net/ipv4/conf; nft list tables; ip rule; ip netns; \
     for pid in $(pgrep --ns $$ --nslist net ^swarm); do readlink /proc/$pid/exe; done; true";

/// Runs after each `swarmctl` command on a host. Once the host has joined, it kills the sshd
/// process of the session.
const DROP_CONNECTION: &str = r#"status=$?
case "$*" in *" join "*)
    if rm /run/drop-connection 2>/dev/null; then
        pid=$$
        until grep -q ^sshd /proc/$pid/comm; do pid=$(ps -o ppid= -p $pid | tr -d ' '); done
        kill -KILL $pid
    fi
esac
exit $status"#;

/// Builds the packages from the real installation scripts. The padding makes an upload longer than
/// an SSH handshake.
const BUILD_PACKAGES: &str = r#"set -e
mkdir -p release tree/share/swarm tree/lib/systemd deb/DEBIAN deb/usr
cp -r "$1/systemd" tree/lib/systemd/system
cp "$1/docker-stub" tree/share/swarm/
head -c 5000000 /dev/urandom > tree/share/swarm/padding
cp -r tree/* deb/usr/
cp "$1/install.sh" tree/
cp "$1"/debian/* deb/DEBIAN/
chmod 755 deb/DEBIAN deb/DEBIAN/p*
printf 'Package: swarmd\nVersion: 1\nArchitecture: all\nMaintainer: a\nDescription: b\n' \
    > deb/DEBIAN/control
dpkg-deb -Znone --build deb "release/swarmd_1_$(dpkg --print-architecture).deb"
tar -cf swarm.tar tree
[ "$(uname -m)" = x86_64 ] && other=aarch64 || other=x86_64
mkdir foreign && ln swarm.tar "foreign/swarm-1-$other.tar"
cd release && sha256sum swarmd* > SHA256SUMS"#;

/// Creates small packages, whose binaries are scripts that run the binaries under test.
pub fn build_packages(hosts: &SshHosts) {
    let swarmd = format!("exec {} \"$@\"", binary("swarmd").display());
    hosts.write_script("tree/bin/swarmd", &swarmd);
    hosts.write_script("local/swarmd", &swarmd);
    fs::copy(binary("swarmctl"), hosts.path("local/swarmctl")).expect("failed to copy swarmctl");
    let swarmctl = format!("{} \"$@\"\n{DROP_CONNECTION}", binary("swarmctl").display());
    hosts.write_script("tree/bin/swarmctl", &swarmctl);
    let mut build = Command::new("sh");
    build.args(["-c", BUILD_PACKAGES, "build"]).arg(workspace().join("deploy"));
    Outcome::run(build.current_dir(hosts.path(""))).ok();
}

fn assert_fails(outcome: &Outcome, expected: &[&str]) {
    assert_eq!(outcome.code, Some(1), "{outcome:#?}");
    for text in expected {
        assert!(outcome.stderr.contains(text), "missing {text:?} in {outcome:#?}");
    }
}

fn assert_unchanged(hosts: &SshHosts, host: &str, expected: &str) {
    eventually(&format!("{host} is in its initial state"), || {
        let actual = hosts.run_on_host(host, SNAPSHOT).ok();
        let is_new = |line: &&str| !expected.lines().any(|old| old == *line);
        let added: Vec<&str> = actual.lines().filter(is_new).collect();
        if actual == expected { Ok(()) } else { Err(format!("added: {added:?}")) }
    });
}

fn list_nodes(hosts: &SshHosts) -> String {
    hosts
        .ctl("node ls --format {{.Hostname}}:{{.Status}}:{{.Availability}}:{{.ManagerStatus}}")
        .ok()
}

#[test]
#[ignore = "needs root, fish, ps, ssh, sshd, sudo"]
fn hosts_are_added_and_removed_over_ssh() {
    let hosts = SshHosts::new(3);
    build_packages(&hosts);
    let initial = hosts.run_on_host("m2", SNAPSHOT).ok();
    init_installs_local_binaries_with_sudo(&hosts);
    failed_hosts_are_left_unchanged(&hosts, &initial);
    rerun_adds_hosts_once(&hosts);

    hosts.run_on_host("m2", "swarmctl network create --driver bridge private").ok();
    leave_copy_of_removed_volume(&hosts, "m3");
    let removal = hosts.ctl("node rm --uninstall m2 root@m3");
    assert!(removal.stderr.contains("root@m3: /var/lib/swarmd contains volumes"), "{removal:?}");
    removal.ok();
    assert_eq!(list_nodes(&hosts), "m1:Ready:Active:Leader");
    assert_unchanged(&hosts, "m2", &initial);

    let delete_copy = "find /var/lib/swarmd -name precious | grep . && rm -r /var/lib/swarmd";
    hosts.run_on_host("m3", delete_copy).ok();
    assert_unchanged(&hosts, "m3", &initial);
    user_data_joins_with_single_use_token(&hosts);
}

/// Writes the file `precious` to a volume on `host`, and removes the volume. The node keeps a copy,
/// which `volume ls` does not show.
fn leave_copy_of_removed_volume(hosts: &SshHosts, host: &str) {
    hosts.run_on_host(host, &format!("swarmctl image load -i {}", busybox().display())).ok();
    let flags = format!("--constraint node.hostname=={host} --mount src=data,dst=/data");
    hosts.ctl(&format!("service create --name writer {flags} busybox sleep 1000")).ok();
    hosts.ctl("exec writer touch /data/precious").ok();

    hosts.ctl("service rm writer").ok();
    eventually("the volume is removed", || match hosts.ctl("volume rm data") {
        outcome if outcome.code == Some(0) => Ok(()),
        outcome => Err(outcome.stderr),
    });
    eventually("the node has retired its copy", || {
        let names = hosts.run_on_host(host, "swarmctl volume ls --local --quiet").ok();
        if names.is_empty() { Ok(()) } else { Err(names) }
    });
}

fn init_installs_local_binaries_with_sudo(hosts: &SshHosts) {
    let init = |flags: &str| hosts.run(&hosts.path("local/swarmctl"), &format!("init {flags}"));
    fs::write(hosts.path("password"), SshHosts::PASSWORD).expect("failed to write file");
    assert_fails(&init("secured@m1"), &["sudo requires a password"]);
    assert_fails(&init("--sudo-password-file password secured@m1"), &["--grant-access"]);

    let flags = "--sudo-password-file password --grant-access --autolock secured@m1";
    let output = init(flags).ok();
    assert!(output.contains("m1 is now a manager"), "{output}");
    assert!(output.contains("swarmctl node add USER@HOST..."), "{output}");
    assert_eq!(hosts.ctl("context show").ok(), "m1");

    let key = hosts.ctl("cluster unlock-key -q").ok();
    assert!(output.contains(&key), "{output}");
    let new_key = hosts.ctl("cluster unlock-key --rotate -q").ok();
    assert_eq!(hosts.ctl("cluster unlock-key -q").ok(), new_key);
    hosts.ctl("cluster update --autolock=false").ok();

    let repeated = init(flags);
    assert!(repeated.stderr.contains("the cluster options were not applied"), "{repeated:?}");
    assert!(repeated.ok().contains("m1 is already a manager"));

    let output = init(&format!("--package release {flags}")).ok();
    assert!(output.contains("swarmctl node add --package release USER@HOST..."), "{output}");
}

fn failed_hosts_are_left_unchanged(hosts: &SshHosts, initial: &str) {
    let outcome = hosts.ctl(
        "node add --package foreign --sudo-password-file password root@m2:2222 unprivileged@m2 \
         root@m3",
    );
    let expected = [
        "root@m2:2222: failed to connect: ssh: connect to host",
        "unprivileged@m2: failed to obtain root privileges: unprivileged is not in the sudoers",
        "root@m3: the host's architecture is",
    ];
    assert_fails(&outcome, &expected);

    // The connection to m2 ends during the upload, and the one to m3 after the host has joined.
    let config = fs::read_to_string(hosts.path("config")).expect("failed to read file");
    let proxy = "ProxyCommand sh -c 'dd bs=4096 count=400 2>/dev/null | busybox nc %h %p'";
    fs::write(hosts.path("config"), format!("Host m2-lossy\n{proxy}\n{config}"))
        .expect("failed to write file");
    hosts.run_on_host("m3", "touch /run/drop-connection").ok();
    let outcome = hosts.ctl("node add --package swarm.tar root@m2-lossy root@m3");
    let expected = [
        "root@m2-lossy: failed to upload the package: the connection was lost",
        "root@m3: failed to join the cluster: the connection was lost",
    ];
    assert_fails(&outcome, &expected);
    assert_eq!(list_nodes(hosts), "m1:Ready:Active:Leader");
    assert_unchanged(hosts, "m2", initial);
    assert_unchanged(hosts, "m3", initial);
}

fn rerun_adds_hosts_once(hosts: &SshHosts) {
    let output = hosts.ctl("node add --package release trusted@m2 ssh://root@m3:22").ok();
    assert!(
        output.contains("uploading swarmd_1_") && output.contains("is now a worker"),
        "{output}"
    );
    assert!(!output.contains("SWMTKN") && !output.contains("warning: no"), "{output}");
    let output = hosts.ctl("node add trusted@m2").ok();
    assert!(output.contains("is already a worker"), "{output}");
    hosts.ctl("node add --role manager trusted@m2").ok();
    let expected = "m1:Ready:Active:Leader\nm2:Ready:Active:Reachable\nm3:Ready:Active:";
    assert_eq!(list_nodes(hosts), expected);
    let audit = hosts.ctl("audit").ok();
    assert!(audit.contains("join token") && !audit.contains("SWMTKN"), "{audit}");
}

fn user_data_joins_with_single_use_token(hosts: &SshHosts) {
    let user_data = hosts.ctl("cluster join-token --cloud-init --single-use worker").ok();
    let script: Vec<&str> = user_data.lines().filter_map(|l| l.strip_prefix("      ")).collect();
    fs::write(hosts.path("join.sh"), script.join("\n")).expect("failed to write file");
    let boot = format!("cd {} && tree/install.sh && sh join.sh", hosts.path("").display());
    hosts.run_on_host("m2", &boot).ok();
    assert_fails(&hosts.run_on_host("m3", &boot), &["expired or already been used"]);
    assert_eq!(list_nodes(hosts), "m1:Ready:Active:Leader\nm2:Ready:Active:");
}
