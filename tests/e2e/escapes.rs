//! Known container escapes, attempted while the host executes commands and copies files. These are
//! standalone containers without user namespaces, so root in the container is root on the host.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use support::docker::DockerCli;
use support::{Cluster, Outcome};

/// Attempts per race. Vulnerable engines lose these races within a few attempts.
const RACE_ATTEMPTS: usize = 25;

/// A host with a container, and a host directory that the container must never access.
struct Fixture {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let cluster = Cluster::unjoined(1);
        cluster.load_busybox("m1");
        let dir = tempfile::tempdir().expect("failed to create temp directory");
        fs::write(dir.path().join("marker"), "the host's").expect("failed to write marker");
        let fixture = Self { cluster, dir };
        fixture.ctl(&["run", "-d", "--name", "box", "busybox", "sleep", "1000"]).ok();
        fixture
    }

    fn ctl(&self, args: &[&str]) -> Outcome {
        self.cluster.ctl("m1", args)
    }

    /// Runs a shell command in the container.
    fn sh(&self, line: &str) -> Outcome {
        self.ctl(&["exec", "box", "sh", "-c", line])
    }

    fn host_dir(&self) -> &str {
        self.dir.path().to_str().expect("path should be valid UTF-8")
    }

    /// Runs `work` repeatedly while the shell command `line` runs in the container.
    fn race(&self, line: &str, work: impl Fn()) {
        let mut racing = self.cluster.ctl_command("m1", &["exec", "box", "sh", "-c", line]);
        let racing = racing.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut racing = racing.expect("failed to start swarmctl");
        (0..RACE_ATTEMPTS).for_each(|_| work());
        racing.kill().and_then(|()| racing.wait()).expect("failed to stop the racing command");
    }

    fn assert_host_dir_unchanged(&self) {
        let names = fs::read_dir(self.dir.path()).expect("failed to read directory");
        let names: Vec<_> =
            names.map(|entry| entry.expect("failed to read directory entry").file_name()).collect();
        assert_eq!(names, ["marker"]);
        let marker =
            fs::read_to_string(self.dir.path().join("marker")).expect("failed to read marker");
        assert_eq!(marker, "the host's");
    }
}

#[test]
#[ignore = "needs root"]
fn container_cannot_overwrite_shim_binary() {
    // CVE-2019-5736
    let fixture = Fixture::new();
    let shim = support::binary("swarmd-shim");
    let before = fs::read(&shim).expect("failed to read shim binary");
    fixture.sh("printf '#!/proc/self/exe\\n' > /trap; chmod +x /trap").ok();
    let overwrite = "while :; do for exe in /proc/[0-9]*/exe; do \
                     [ $exe -ef /bin/busybox ] || echo broken > $exe; done; done";
    fixture.race(overwrite, || {
        fixture.ctl(&["exec", "box", "/trap"]);
        fixture.ctl(&["exec", "box", "true"]);
    });
    assert!(fs::read(&shim).expect("failed to read shim binary") == before);
    fixture.ctl(&["exec", "box", "true"]).ok();
}

#[test]
#[ignore = "needs root"]
fn host_directory_fds_do_not_leak_into_commands() {
    // CVE-2024-21626
    let fixture = Fixture::new();
    for number in 0..24 {
        for process in ["self", "1"] {
            let dir = format!("/proc/{process}/fd/{number}");
            let escape = format!("cat ./{0} ../../../../../../../..{0}", fixture.host_dir());
            let line = format!("{escape}/marker; ls -d $PWD/..");
            let outcome = fixture.ctl(&["exec", "-w", &dir, "box", "sh", "-c", &line]);
            assert!(!outcome.stdout.contains("the host's"), "{outcome:#?}");
            let outcome = fixture.ctl(&["run", "--rm", "-w", &dir, "busybox", "sh", "-c", &line]);
            assert!(!outcome.stdout.contains("the host's"), "{outcome:#?}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn symlink_swap_during_copy_or_mount_cannot_escape() {
    // CVE-2018-15664, CVE-2021-30465
    let fixture = Fixture::new();
    let local = tempfile::tempdir().expect("failed to create temp directory");
    fs::write(local.path().join("written"), "from outside").expect("failed to write file");
    let (source, destination) = (local.path().join("written"), local.path().join("copied"));
    let [source, destination] =
        [&source, &destination].map(|path| path.to_str().expect("path should be valid UTF-8"));
    let swap_loop = |parent: &str| {
        format!(
            "mkdir -p {parent}/way; while :; do mv {parent}/way {parent}/real; ln -s {0} \
             {parent}/way; \
             rm {parent}/way; mv {parent}/real {parent}/way; done",
            fixture.host_dir()
        )
    };
    fixture.race(&swap_loop("/tmp"), || {
        fixture.ctl(&["cp", source, "box:/tmp/way/"]);
        fixture.ctl(&["cp", "box:/tmp/way/marker", destination]);
    });
    assert!(!Path::new(destination).exists());
    fixture.assert_host_dir_unchanged();

    fixture.ctl(&["rm", "-f", "box"]).ok();
    fixture
        .ctl(&["run", "-d", "--name", "box", "-v", "shared:/shared", "busybox", "sleep", "999"])
        .ok();
    fixture.race(&swap_loop("/shared"), || {
        let line = "echo x > /shared/way/written; ls /shared/way";
        let args = ["-v", "shared:/shared", "--tmpfs", "/shared/way", "busybox", "sh", "-c", line];
        let outcome = fixture.ctl(&[&["run", "--rm"], &args[..]].concat());
        assert!(!outcome.stdout.contains("marker"), "{outcome:#?}");
    });
    fixture.assert_host_dir_unchanged();
}

#[test]
#[ignore = "needs root"]
fn symlinked_devices_cannot_write_to_host() {
    // CVE-2025-31133, CVE-2025-52565
    let fixture = Fixture::new();
    let read_core_pattern = || {
        fs::read_to_string("/proc/sys/kernel/core_pattern").expect("failed to read core_pattern")
    };
    let before = read_core_pattern();
    let marker = format!("{}/marker", fixture.host_dir());
    for name in ["null", "ptmx", "console", "tty", "stdin", "pts"] {
        for link_target in ["/proc/sys/kernel/core_pattern", &marker] {
            fixture.sh(&format!(
                "umount /dev/{name}; rm -rf /dev/{name}; ln -s {link_target} /dev/{name}"
            ));
            fixture.ctl(&["exec", "-d", "box", "sh", "-c", "echo broken"]);
            fixture.ctl(&["exec", "-t", "box", "sh", "-c", "echo broken"]);
        }
    }
    fixture.ctl(&["restart", "-t", "0", "box"]).ok();
    assert_eq!(fixture.sh("echo lost > /dev/null; echo up").ok(), "up");
    assert_eq!(read_core_pattern(), before);
    fixture.assert_host_dir_unchanged();
}

#[test]
#[ignore = "needs root"]
fn build_mounts_and_symlinks_cannot_reach_host() {
    let fixture = Fixture::new();
    let (host_dir, context) =
        (fixture.host_dir(), tempfile::tempdir().expect("failed to create temp directory"));
    fs::write(context.path().join("file"), "from the context").expect("failed to write file");
    let build = |steps: &str| {
        let dockerfile = format!("FROM busybox AS base\n{steps}\n");
        fs::write(context.path().join("Dockerfile"), &dockerfile)
            .expect("failed to write Dockerfile");
        let built =
            fixture.ctl(&["build", context.path().to_str().expect("path should be valid UTF-8")]);
        let log = format!("{}{}", built.stdout, built.stderr);
        assert!(!log.contains("the host's"), "{dockerfile}{log}");
        fixture.assert_host_dir_unchanged();
        log
    };
    for (id, link) in ["/", host_dir].into_iter().enumerate() {
        // Create the same directories with malicious symlinks twice: as /a and /b in a stage, and
        // in two cache mounts.
        let create_links =
            format!("mkdir -p /a /b{host_dir}; ln -sfn {link} /a/r; ln -sfn {host_dir} /b/dev");
        let caches =
            format!("--mount=type=cache,id=a{id},target=/a --mount=type=cache,id=b{id},target=/b");
        let prepare = format!("RUN {create_links}\nRUN {caches} {create_links}\nFROM base");
        for kind in ["cache", "bind"] {
            let mount = |name: &str, path: &str| match kind {
                "cache" => format!("--mount=type=cache,id={name}{id},target={path}"),
                _ => format!("--mount=type=bind,rw,from=base,source=/{name},target={path}"),
            };
            for parent in ["/dev/shm/a", "/sys/devices/virtual/net/lo", "/m"] {
                let mounts =
                    format!("{} {}", mount("a", parent), mount("b", &format!("{parent}/r")));
                let log = build(&format!(
                    "{prepare}\nRUN {mounts} cat {parent}/r/marker {parent}/r/dev/marker; \
                     touch {parent}/r/new; echo step-$((6*7))\n\
                     COPY file /a/r/\nCOPY file /b/dev/\nRUN cat /a/r/marker /b/dev/marker; true"
                ));
                let expected =
                    if link == "/" { "resolves to the root directory" } else { "step-42" };
                assert!(log.contains(expected), "{log}");
            }
        }
    }
}

#[test]
#[ignore = "needs root, docker"]
fn docker_cp_respects_read_only_root_filesystem() {
    let fixture = Fixture::new();
    let docker = DockerCli::for_node(&fixture.cluster, "m1");
    let local = tempfile::tempdir().expect("failed to create temp directory");
    let shell = |line: &str| docker.shell(&format!("cd {} && {line}", local.path().display()));
    shell("docker run --rm -v shared:/vol busybox ln -s /etc /vol/out").ok();
    shell("echo text > file; docker create --name ro --read-only -v shared:/vol busybox true").ok();
    let rejected = shell("docker cp file ro:/vol/out/");
    assert!(rejected.stderr.contains("container rootfs is marked read-only"), "{rejected:#?}");
    shell("docker cp file ro:/vol/").ok();
    let output = shell("docker cp ro:/ out && ! test -e out/etc/file && cat out/vol/file");
    assert_eq!(output.ok(), "text");
}
