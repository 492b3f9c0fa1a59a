//! Lab tests against the real kernel. They use a fake `swarmd` that spawns a child process, like
//! the real daemon spawns shims, and then sleeps.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::labs::{LabOptions, Labs};
use crate::process::{is_alive, namespace_inode};
use crate::record::Role;

const PORT: u16 = 7000;

/// Connect timeout. Must tolerate a loaded machine while keeping expected failures fast.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Fake daemon, invoked as `swarmd --state-dir S … --cgroup-parent P --marker`. Like a container,
/// its child runs in separate namespaces and, on cgroup v1, separate cgroups.
const FAKE_SWARMD: &str = r#"#!/bin/sh
unshare --net --mount sleep 1000 &
parent=$(echo "$@" | sed -n 's/.* --cgroup-parent \([^ ]*\).*/\1/p')
for hierarchy in memory pids; do
    box=/sys/fs/cgroup/$hierarchy/${parent:?}/box
    [ ! -d /sys/fs/cgroup/$hierarchy ] || { mkdir -p $box && echo $! > $box/cgroup.procs; }
done
echo $! > "$2/child"
echo "$@"
exec sleep 1001
"#;

/// Temporary lab root with a fake daemon. Removes all labs on drop.
struct Fixture {
    dir: tempfile::TempDir,
    labs: Labs,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for name in self.labs.list().unwrap_or_default() {
            let _ = self.labs.remove(&name, &|_| ());
        }
    }
}

fn fixture() -> Fixture {
    assert!(nix::unistd::geteuid().is_root(), "this test requires root");
    for tool in ["ip", "nft", "nsenter", "unshare"] {
        let is_installed = Command::new(tool).arg("--version").output().is_ok();
        assert!(is_installed, "{tool} is not installed: run cargo xtask setup");
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("swarmd");
    fs::write(&path, FAKE_SWARMD).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    let labs = Labs::with_root(&dir.path().join("labs"));
    Fixture { dir, labs }
}

impl Fixture {
    fn options(&self, name: &str, managers: u8, workers: u8) -> LabOptions {
        LabOptions {
            name: name.into(),
            managers,
            workers,
            swarmd: self.dir.path().join("swarmd"),
            archive: None,
            arguments: vec!["--marker".into()],
            swarmctl: PathBuf::new(),
            sites: Vec::new(),
            disk_size_mib: None,
        }
    }

    fn up(&self, name: &str, managers: u8, workers: u8) -> Lab {
        self.labs.create(&self.options(name, managers, workers), &|_| ()).unwrap()
    }
}

impl Lab {
    fn daemon_pid(&self, host: &str) -> i32 {
        match self.host_state(host) {
            HostState::Running(pid) => pid,
            other => panic!("{host} is {other:?}"),
        }
    }

    /// Returns the PID of the daemon's child, waiting for the PID file if necessary.
    fn child_pid(&self, host: &str) -> i32 {
        let path = self.layout.state_dir(host).join("child");
        let mut pid = None;
        crate::process::wait_until(Duration::from_secs(20), || {
            pid = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
            pid.is_some()
        });
        pid.unwrap()
    }

    fn listen(&self, host: &str) -> TcpListener {
        let address = self.local_address(host).unwrap();
        self.run_in_netns(host, || TcpListener::bind((address, PORT)).unwrap()).unwrap()
    }

    /// Retries until `to` is reachable. Address resolution can take a second after a link is
    /// restored.
    fn eventually_reaches(&self, from: &str, to: &str) -> bool {
        crate::process::wait_until(Duration::from_secs(20), || self.reaches(from, to))
    }

    fn reaches(&self, from: &str, to: &str) -> bool {
        let to = SocketAddr::from((self.address(to).unwrap(), PORT));
        self.run_in_netns(from, || TcpStream::connect_timeout(&to, CONNECT_TIMEOUT).is_ok())
            .unwrap()
    }

    fn machine_reaches(&self, host: &str) -> bool {
        let to = SocketAddr::from((self.record.host(host).unwrap().address, PORT));
        TcpStream::connect_timeout(&to, CONNECT_TIMEOUT).is_ok()
    }

    /// Returns all resources on the machine that belong to the lab.
    fn leftovers(&self) -> Vec<String> {
        let link = Path::new("/sys/class/net").join(self.layout.machine_link());
        let cgroups = ["", "unified", "systemd", "pids", "memory"]
            .map(|h| Path::new("/sys/fs/cgroup").join(h).join(self.layout.cgroup()));
        let paths = [link, self.layout.dir.clone()].into_iter().chain(cgroups);
        let mut leftovers: Vec<String> =
            paths.filter(|p| p.exists()).map(|p| p.display().to_string()).collect();
        let mounts = mounts::list_under(&self.layout.dir).unwrap();
        leftovers.extend(mounts.iter().map(|mount| mount.display().to_string()));
        leftovers
    }
}

#[test]
#[ignore = "needs root"]
fn starts_all_daemons_and_cleans_up() {
    let fixture = fixture();
    let lab = fixture.up("whole", 2, 1);
    let status = lab.status().unwrap();
    let names: Vec<_> = status.iter().map(|s| (s.host.name.as_str(), s.host.role)).collect();
    assert_eq!(names, [("m1", Role::Manager), ("m2", Role::Manager), ("w1", Role::Worker)]);
    assert!(status.iter().all(|s| matches!(s.state, HostState::Running(_)) && !s.is_link_down));
    let pids: Vec<i32> = ["m1", "m2", "w1"]
        .iter()
        .flat_map(|host| [lab.daemon_pid(host), lab.child_pid(host)])
        .collect();
    assert_eq!(pids.iter().collect::<BTreeSet<_>>().len(), 6);

    let log = fs::read_to_string(lab.log_path("m2").unwrap()).unwrap();
    assert!(!log.contains("-addr"), "{log}");
    for part in [
        "--run-dir /run/swarmd".to_owned(),
        "--host unix:///run/swarmd/swarmd.sock --hostname m2 --cgroup-parent swarm-lab/".to_owned(),
        "/m2 --marker".to_owned(),
    ] {
        assert!(log.contains(&part), "{part:?} not found in {log}");
    }

    lab.down(&|_| ()).unwrap();
    assert_eq!(lab.leftovers(), Vec::<String>::new());
    assert!(pids.iter().all(|pid| !is_alive(*pid)));
    assert!(matches!(fixture.labs.open("whole"), Err(LabError::NoSuchLab(_))));
    assert!(fixture.labs.list().unwrap().is_empty());
}

#[test]
#[ignore = "needs root"]
fn host_has_private_hostname_run_dir_and_resolver() {
    let fixture = fixture();
    let lab = fixture.up("inside", 1, 1);
    let run = |argv: &[&str]| {
        let output = lab.exec("m1", argv).unwrap();
        assert!(output.status.success(), "{argv:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(run(&["cat", "/proc/sys/kernel/hostname"]), "m1\n");
    run(&["touch", "/run/only-in-m1"]);
    assert!(!Path::new("/run/only-in-m1").exists());
    assert!(!run(&["cat", "/etc/resolv.conf"]).contains("nameserver"));
    let worker = lab.hosts()[1].address.to_string();
    assert!(run(&["getent", "hosts", "w1"]).starts_with(&worker));
    assert_eq!(run(&["ls", "/sys/fs/cgroup"]), {
        let output = Command::new("ls").arg("/sys/fs/cgroup").output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    });
    assert_eq!(run(&["sh", "-c", "echo $SWARM_HOST"]), "unix:///run/swarmd/swarmd.sock\n");
    assert!(
        !run(&["cat", "/proc/self/mountinfo"]).contains(" nsfs "),
        "namespace pins of other hosts should be unmounted"
    );

    run(&["touch", "/run/swarmd/swarmd.sock"]);
    let url = lab.socket_url("m1").unwrap();
    assert!(Path::new(url.strip_prefix("unix://").unwrap()).exists(), "{url}");
    let error = lab.exec("m9", &["true"]).unwrap_err().to_string();
    assert!(
        error.contains("host \"m9\" not found in lab \"inside\" (available hosts: m1, w1)"),
        "{error}"
    );
}

#[test]
#[ignore = "needs root"]
fn restart_preserves_mounts_and_child_processes() {
    let fixture = fixture();
    let lab = fixture.up("again", 1, 0);
    let (first, child) = (lab.daemon_pid("m1"), lab.child_pid("m1"));
    let namespaces = |pid| ["mnt", "net", "uts"].map(|kind| namespace_inode(pid, kind));
    let before = namespaces(first);
    let mounted = lab.exec("m1", &["mount", "-t", "tmpfs", "kept", "/mnt"]).unwrap();
    assert!(mounted.status.success());

    lab.kill("m1").unwrap();
    assert_eq!(lab.host_state("m1"), HostState::Stopped);
    assert!(is_alive(child), "child should survive killing the daemon");
    let second = lab.spawn("m1").unwrap();
    assert_ne!(second, first);
    assert_eq!(namespaces(second), before);
    let table = fs::read_to_string(format!("/proc/{second}/mountinfo")).unwrap();
    assert!(table.contains("kept"), "{table}");
    assert_eq!(lab.spawn("m1").unwrap(), second, "running daemon should not be restarted");

    lab.stop("m1").unwrap();
    assert!(!is_alive(second) && is_alive(child));
    lab.stop("m1").unwrap();
    lab.down(&|_| ()).unwrap();
    assert!(!is_alive(child));
}

#[test]
#[ignore = "needs root"]
fn disconnected_host_is_unreachable_until_reconnected() {
    let fixture = fixture();
    let lab = fixture.up("cut", 2, 1);
    let _listeners = ["m1", "m2", "w1"].map(|host| lab.listen(host));
    assert!(lab.machine_reaches("m1") && lab.reaches("m1", "m2") && lab.reaches("w1", "m1"));

    lab.disconnect("m1").unwrap();
    assert!(lab.status().unwrap()[0].is_link_down);
    assert!(!lab.reaches("m2", "m1") && !lab.reaches("m1", "m2") && !lab.machine_reaches("m1"));
    assert!(lab.reaches("m2", "w1"));

    lab.reconnect("m1").unwrap();
    assert!(lab.eventually_reaches("m2", "m1") && lab.eventually_reaches("m1", "m2"));
}

#[test]
#[ignore = "needs root"]
fn partition_isolates_groups_but_not_machine() {
    let fixture = fixture();
    let lab = fixture.up("parts", 3, 1);
    let _listeners = ["m1", "m2", "m3", "w1"].map(|host| lab.listen(host));
    let names = |list: &[&str]| list.iter().map(ToString::to_string).collect::<Vec<_>>();

    lab.partition(&[names(&["m1", "w1"]), names(&["m2", "m3"])]).unwrap();
    assert!(lab.reaches("m1", "w1") && lab.reaches("m3", "m2"));
    assert!(!lab.reaches("m1", "m2") && !lab.reaches("m3", "w1"));
    assert!(lab.machine_reaches("m1") && lab.machine_reaches("m2"));

    lab.partition(&[names(&["m3"])]).unwrap();
    assert!(lab.eventually_reaches("m1", "m2"));
    assert!(!lab.reaches("m3", "m1") && !lab.reaches("w1", "m3"));

    lab.heal_all().unwrap();
    assert!(lab.eventually_reaches("m1", "m3") && lab.eventually_reaches("m3", "w1"));

    let error = lab.partition(&[names(&["m1"]), names(&["m1"])]).unwrap_err().to_string();
    assert_eq!(error, "host m1 is listed more than once in the partition");
    let error = lab.partition(&[]).unwrap_err().to_string();
    assert_eq!(error, "a partition requires at least two groups of hosts");
}

#[test]
#[ignore = "needs root"]
fn concurrent_labs_are_isolated() {
    let fixture = fixture();
    let (one, two) = std::thread::scope(|scope| {
        let one = scope.spawn(|| fixture.up("one", 1, 1));
        let two = scope.spawn(|| fixture.up("two", 1, 0));
        (one.join().unwrap(), two.join().unwrap())
    });
    assert_ne!(one.subnet(), two.subnet());
    assert_eq!(fixture.labs.list().unwrap(), ["one", "two"]);
    let listener = two.listen("m1");
    let address = listener.local_addr().unwrap();
    let reached =
        one.run_in_netns("m1", || TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok());
    assert!(!reached.unwrap());

    one.down(&|_| ()).unwrap();
    assert!(two.machine_reaches("m1"));
    assert!(is_alive(two.daemon_pid("m1")));
    two.down(&|_| ()).unwrap();
    assert_eq!((one.leftovers(), two.leftovers()), (Vec::new(), Vec::new()));
}

#[test]
#[ignore = "needs root"]
fn concurrent_create_is_idempotent_and_can_add_hosts() {
    let fixture = fixture();
    let pids = std::thread::scope(|scope| {
        let handles = [(); 2].map(|()| scope.spawn(|| fixture.up("same", 2, 0)));
        handles.map(|handle| {
            let lab = handle.join().unwrap();
            (lab.subnet(), lab.daemon_pid("m1"), lab.daemon_pid("m2"))
        })
    });
    assert_eq!(pids[0], pids[1]);

    let lab = fixture.up("same", 2, 1);
    assert_eq!((lab.subnet(), lab.daemon_pid("m1"), lab.daemon_pid("m2")), pids[0]);
    let _listener = lab.listen("w1");
    assert!(lab.reaches("m1", "w1"));
    let hosts = lab.exec("m1", &["getent", "hosts", "w1"]).unwrap();
    assert!(hosts.status.success(), "m1 should resolve the new host");
    let error = fixture.labs.create(&fixture.options("same", 1, 1), &|_| ()).unwrap_err();
    assert!(error.to_string().contains("already has 2 managers"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn power_off_resets_only_one_host() {
    let fixture = fixture();
    let lab = fixture.up("power", 1, 1);
    let (other, child) = (lab.daemon_pid("m1"), lab.child_pid("w1"));
    let mac = || lab.exec("w1", &["ip", "-br", "link", "show", "eth0"]).unwrap().stdout;
    let mac = || String::from_utf8(mac()).unwrap().split_whitespace().nth(2).unwrap().to_owned();
    let (mac_before, stale) = (mac(), lab.layout.run_dir("w1").join("stale"));
    fs::write(&stale, "").unwrap();
    lab.power_off("w1").unwrap();
    assert_eq!(lab.host_state("w1"), HostState::Down);
    assert!(!is_alive(child) && !stale.exists());
    lab.up(&|_| ()).unwrap();
    assert_eq!((lab.daemon_pid("m1"), mac()), (other, mac_before));
    let _listener = lab.listen("w1");
    assert!(lab.eventually_reaches("m1", "w1"));
}

#[test]
#[ignore = "needs root"]
fn up_recovers_after_reboot() {
    let fixture = fixture();
    let lab = fixture.up("phoenix", 1, 1);
    // Simulate a reboot, which preserves only the files.
    crate::process::kill_matching(
        &crate::process::ProcessFilter::new(&lab.layout.cgroup(), &[]),
        Duration::from_secs(20),
    );
    network::remove_machine_link(&lab.layout).unwrap();
    assert!(mounts::unmount_under(lab.dir()).unwrap().is_empty());
    assert!(lab.status().unwrap().iter().all(|s| s.state == HostState::Down && s.is_link_down));
    let error = lab.start("m1").unwrap_err().to_string();
    assert_eq!(error, "host m1 in lab \"phoenix\" is down: start the lab again");

    lab.up(&|_| ()).unwrap();
    let _listener = lab.listen("w1");
    assert!(lab.reaches("m1", "w1") && lab.machine_reaches("w1"));
    lab.daemon_pid("m1");
}

#[test]
#[ignore = "needs root"]
fn removes_corrupt_lab_and_reports_missing_lab() {
    let fixture = fixture();
    let lab = fixture.up("wreck", 1, 1);
    let pids =
        [lab.daemon_pid("m1"), lab.child_pid("m1"), lab.daemon_pid("w1"), lab.child_pid("w1")];
    lab.kill("m1").unwrap();
    lab.exec("w1", &["mount", "-t", "tmpfs", "busy", "/mnt"]).unwrap();
    let mut sleeper = lab.command("w1", "sleep").unwrap();
    let mut sleeper = sleeper.arg("1002").spawn().unwrap();
    fs::write(lab.dir().join("lab.json"), "{").unwrap();
    fs::remove_file(lab.layout.ready_marker("w1")).unwrap();
    assert!(matches!(fixture.labs.open("wreck"), Err(LabError::Record { .. })));

    fixture.labs.remove("wreck", &|_| ()).unwrap();
    sleeper.wait().unwrap();
    assert_eq!(lab.leftovers(), Vec::<String>::new());
    assert!(pids.iter().all(|pid| !is_alive(*pid)));
    assert!(matches!(fixture.labs.remove("wreck", &|_| ()), Err(LabError::NoSuchLab(_))));
}

/// The proxy of a daemon that was started over SSH is such a process.
#[test]
#[ignore = "needs root"]
fn removal_kills_a_process_with_its_own_mounts_and_network() {
    let fixture = fixture();
    let lab = fixture.up("stray", 1, 0);
    let script = "sleep 120 >/dev/null 2>&1 & echo $!";
    let mut unshare = lab.command("m1", "unshare").unwrap();
    let output = unshare.args(["--mount", "--net", "sh", "-c", script]).output().unwrap();
    let pid = String::from_utf8(output.stdout).unwrap().trim().parse().unwrap();
    assert!(is_alive(pid));

    fixture.labs.remove("stray", &|_| ()).unwrap();
    assert!(!is_alive(pid));
}

#[test]
#[ignore = "needs root"]
fn startup_failure_includes_log_tail() {
    let fixture = fixture();
    fs::write(fixture.dir.path().join("swarmd"), "#!/bin/sh\necho no such flag >&2\nexit 1\n")
        .unwrap();
    let lab = fixture.up("dies", 1, 0);
    let error = lab.wait_ready("m1", Duration::from_secs(20)).unwrap_err().to_string();
    assert!(error.starts_with("swarmd on host m1 is not running"), "{error}");
    assert!(error.ends_with("no such flag"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn rejects_invalid_options_without_side_effects() {
    let fixture = fixture();
    let mut options = fixture.options("never", 1, 0);
    options.swarmd = "/nowhere/swarmd".into();
    let error = fixture.labs.create(&options, &|_| ()).unwrap_err().to_string();
    assert_eq!(
        error,
        "invalid swarmd path /nowhere/swarmd: expected an absolute path to an executable"
    );
    let error =
        fixture.labs.create(&fixture.options("none", 0, 0), &|_| ()).unwrap_err().to_string();
    assert_eq!(error, "a lab requires at least one host");
    let deep = Labs::with_root(&fixture.dir.path().join("x".repeat(90)));
    let error = deep.create(&fixture.options("deep", 1, 0), &|_| ()).unwrap_err().to_string();
    assert!(error.contains("maximum 107"), "{error}");
    assert!(fixture.labs.list().unwrap().is_empty());
}

impl Fixture {
    fn with_sites(&self, managers: u8, workers: u8, sites: &[&str]) -> Lab {
        let sites = sites.iter().map(|site| site.parse().unwrap()).collect();
        let options = LabOptions { sites, ..self.options("sites", managers, workers) };
        self.labs.create(&options, &|_| ()).unwrap()
    }
}

#[test]
#[ignore = "needs root"]
fn routers_translate_addresses_and_masquerading_accepts_no_connections() {
    let fixture = fixture();
    let sites = ["m1:nat", "w1:masquerade,subnet=192.168.1.0/24,mtu=1400", "w2:ipv6-only"];
    let mut lab = fixture.with_sites(2, 2, &sites);
    assert_eq!(lab.local_address("m1").unwrap(), lab.local_address("w1").unwrap());
    assert!(lab.local_address("w2").unwrap().is_ipv6());
    let [m1, _w1, _w2] = ["m1", "w1", "w2"].map(|host| lab.listen(host));

    assert!(lab.eventually_reaches("w1", "m1"));
    assert_eq!(m1.accept().unwrap().1.ip(), lab.public_address("w1").unwrap());
    assert!(!lab.reaches("m2", "w1"));
    for host in ["m1", "w1", "w2"] {
        TcpStream::connect((lab.address(host).unwrap(), PORT)).unwrap();
    }

    let previous = lab.public_address("m1").unwrap();
    assert_ne!(lab.renumber("m1").unwrap(), previous);
    assert!(lab.eventually_reaches("m2", "m1") && lab.eventually_reaches("m1", "m1"));

    lab.renumber_private("m1").unwrap();
    let _renumbered = lab.listen("m1");
    assert!(lab.eventually_reaches("w1", "m1"));
}

#[test]
#[ignore = "needs root"]
fn network_faults_affect_only_their_hosts_and_direction() {
    let fixture = fixture();
    let lab = fixture.with_sites(2, 2, &["m1:nat", "w1,w2:masquerade"]);
    let _listeners = ["m1", "m2"].map(|host| lab.listen(host));
    let inject = |text: &str| lab.inject(&text.parse().unwrap()).unwrap();

    inject("partition w2");
    inject(&format!("block-port m2 tcp/{PORT}"));
    assert!(lab.eventually_reaches("w1", "m1") && lab.eventually_reaches("m2", "m1"));
    assert!(!lab.reaches("w2", "m1") && !lab.reaches("m1", "m2") && !lab.reaches("w1", "m2"));

    inject("loss m2,w2 1");
    lab.heal_hosts(&["m2".into()]).unwrap();
    assert!(lab.eventually_reaches("m1", "m2"));
    assert!(!lab.reaches("w2", "m2"));
    assert_eq!(lab.faults().unwrap(), ["partition w2".parse().unwrap()]);

    inject("loss w1 100");
    assert!(!lab.reaches("w1", "m1"));
    lab.heal_all().unwrap();
    assert!(lab.eventually_reaches("w1", "m1") && lab.eventually_reaches("w2", "m1"));
    assert!(lab.faults().unwrap().is_empty());
}

#[test]
#[ignore = "needs root"]
fn pause_freezes_containers_and_impossible_faults_are_rejected() {
    let fixture = fixture();
    let lab = fixture.up("frozen", 2, 0);
    let pids = [lab.child_pid("m1"), lab.daemon_pid("m1"), lab.daemon_pid("m2")];
    let becomes = |expected: [bool; 3]| {
        let stopped = || pids.map(crate::process::is_stopped);
        crate::process::wait_until(Duration::from_secs(20), || stopped() == expected)
    };

    lab.inject(&Fault::new(FaultKind::Pause, "m1")).unwrap();
    assert!(becomes([true, true, false]));
    lab.heal_all().unwrap();
    assert!(becomes([false; 3]));

    let error = lab.inject(&"hang m1 swarmd-dns".parse().unwrap()).unwrap_err();
    assert_eq!(error.to_string(), "no swarmd-dns process runs on host m1");
    let error = lab.inject(&Fault::new(FaultKind::FullDisk, "m1")).unwrap_err();
    assert!(error.to_string().ends_with("--disk-size"), "{error}");
    assert!(lab.faults().unwrap().is_empty());
}
