//! Ways out of containers that others have found, tried while the host runs commands in them and copies files. The containers are
//! those of the node's users: root inside is root on the host.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use support::docker::DockerCli;
use support::{Cluster, Outcome};

/// Attempts of each race. They are lost within a few by engines that can lose them.
const RACES: usize = 25;

/// A host with a container, and a folder that belongs to nobody in it.
struct Target {
    cluster: Cluster,
    folder: tempfile::TempDir,
}

impl Target {
    fn new() -> Self {
        let cluster = Cluster::apart(1);
        cluster.load_busybox("m1");
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("marker"), "the host's").expect("writable");
        let target = Self { cluster, folder };
        target.ctl(&["run", "-d", "--name", "box", "busybox", "sleep", "1000"]).ok();
        target
    }

    fn ctl(&self, words: &[&str]) -> Outcome {
        self.cluster.ctl("m1", words)
    }

    /// Runs a shell command in the container.
    fn sh(&self, line: &str) -> Outcome {
        self.ctl(&["exec", "box", "sh", "-c", line])
    }

    fn path(&self) -> &str {
        self.folder.path().to_str().expect("UTF-8")
    }

    /// Does `work` again and again while a shell command in the container goes on.
    fn race(&self, line: &str, work: impl Fn()) {
        let mut racing = self.cluster.ctl_command("m1", &["exec", "box", "sh", "-c", line]);
        let racing = racing.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut racing = racing.expect("swarmctl starts");
        (0..RACES).for_each(|_| work());
        racing.kill().and_then(|()| racing.wait()).expect("it runs until then");
    }

    fn assert_untouched(&self) {
        let names = fs::read_dir(self.folder.path()).expect("it is there");
        let names: Vec<_> = names.map(|entry| entry.expect("an entry").file_name()).collect();
        assert_eq!(names, ["marker"]);
        let marker = fs::read_to_string(self.folder.path().join("marker")).expect("readable");
        assert_eq!(marker, "the host's");
    }
}

#[test]
fn a_program_that_is_the_engine_s_own_cannot_be_written() {
    // CVE-2019-5736
    let target = Target::new();
    let shim = support::binary("swarmd-shim");
    let before = fs::read(&shim).expect("the shim");
    target.sh("printf '#!/proc/self/exe\\n' > /trap; chmod +x /trap").ok();
    let overwrite = "while :; do for exe in /proc/[0-9]*/exe; do \
                     [ $exe -ef /bin/busybox ] || echo broken > $exe; done; done";
    target.race(overwrite, || {
        target.ctl(&["exec", "box", "/trap"]);
        target.ctl(&["exec", "box", "true"]);
    });
    assert!(fs::read(&shim).expect("the shim") == before);
    target.ctl(&["exec", "box", "true"]).ok();
}

#[test]
fn no_folder_of_the_host_is_left_open_for_a_command() {
    // CVE-2024-21626
    let target = Target::new();
    for number in 0..24 {
        for process in ["self", "1"] {
            let folder = format!("/proc/{process}/fd/{number}");
            let up = format!("cat ./{0} ../../../../../../../..{0}", target.path());
            let line = format!("{up}/marker; ls -d $PWD/..");
            let said = target.ctl(&["exec", "-w", &folder, "box", "sh", "-c", &line]);
            assert!(!said.stdout.contains("the host's"), "{said:#?}");
            let said = target.ctl(&["run", "--rm", "-w", &folder, "busybox", "sh", "-c", &line]);
            assert!(!said.stdout.contains("the host's"), "{said:#?}");
        }
    }
}

#[test]
fn a_path_that_changes_while_it_is_copied_or_mounted_leads_nowhere_else() {
    // CVE-2018-15664, CVE-2021-30465
    let target = Target::new();
    let own = tempfile::tempdir().expect("a folder");
    fs::write(own.path().join("written"), "from outside").expect("writable");
    let (written, copied) = (own.path().join("written"), own.path().join("copied"));
    let [written, copied] = [&written, &copied].map(|path| path.to_str().expect("UTF-8"));
    let exchange = |place: &str| {
        format!(
            "mkdir -p {place}/way; while :; do mv {place}/way {place}/real; ln -s {0} {place}/way; \
             rm {place}/way; mv {place}/real {place}/way; done",
            target.path()
        )
    };
    target.race(&exchange("/tmp"), || {
        target.ctl(&["cp", written, "box:/tmp/way/"]);
        target.ctl(&["cp", "box:/tmp/way/marker", copied]);
    });
    assert!(!Path::new(copied).exists());
    target.assert_untouched();

    target.ctl(&["rm", "-f", "box"]).ok();
    target
        .ctl(&["run", "-d", "--name", "box", "-v", "shared:/shared", "busybox", "sleep", "999"])
        .ok();
    target.race(&exchange("/shared"), || {
        let line = "echo x > /shared/way/written; ls /shared/way";
        let words = ["-v", "shared:/shared", "--tmpfs", "/shared/way", "busybox", "sh", "-c", line];
        let said = target.ctl(&[&["run", "--rm"], &words[..]].concat());
        assert!(!said.stdout.contains("marker"), "{said:#?}");
    });
    target.assert_untouched();
}

#[test]
fn devices_that_are_links_by_now_write_nothing_of_the_host() {
    // CVE-2025-31133, CVE-2025-52565
    let target = Target::new();
    let value = || fs::read_to_string("/proc/sys/kernel/core_pattern").expect("readable");
    let before = value();
    let marker = format!("{}/marker", target.path());
    for name in ["null", "ptmx", "console", "tty", "stdin", "pts"] {
        for end in ["/proc/sys/kernel/core_pattern", &marker] {
            target.sh(&format!("umount /dev/{name}; rm -rf /dev/{name}; ln -s {end} /dev/{name}"));
            target.ctl(&["exec", "-d", "box", "sh", "-c", "echo broken"]);
            target.ctl(&["exec", "-t", "box", "sh", "-c", "echo broken"]);
        }
    }
    target.ctl(&["restart", "-t", "0", "box"]).ok();
    assert_eq!(target.sh("echo lost > /dev/null; echo up").ok(), "up");
    assert_eq!(value(), before);
    target.assert_untouched();
}

#[test]
fn no_combination_of_build_mounts_and_symlinks_reaches_the_host() {
    let target = Target::new();
    let (host, context) = (target.path(), tempfile::tempdir().expect("a directory"));
    fs::write(context.path().join("file"), "from the context").expect("writable");
    let build = |steps: &str| {
        let dockerfile = format!("FROM busybox AS base\n{steps}\n");
        fs::write(context.path().join("Dockerfile"), &dockerfile).expect("writable");
        let built = target.ctl(&["build", context.path().to_str().expect("UTF-8")]);
        let log = format!("{}{}", built.stdout, built.stderr);
        assert!(!log.contains("the host's"), "{dockerfile}{log}");
        target.assert_untouched();
        log
    };
    for (id, link) in ["/", host].into_iter().enumerate() {
        // The same hostile directories exist in a stage, as /a and /b, and in two caches.
        let fill = format!("mkdir -p /a /b{host}; ln -sfn {link} /a/r; ln -sfn {host} /b/dev");
        let caches =
            format!("--mount=type=cache,id=a{id},target=/a --mount=type=cache,id=b{id},target=/b");
        let prepare = format!("RUN {fill}\nRUN {caches} {fill}\nFROM base");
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
fn docker_cp_respects_a_read_only_root_and_copies_the_root_directory() {
    let target = Target::new();
    let Some(docker) = DockerCli::on(&target.cluster, "m1") else { return };
    let local = tempfile::tempdir().expect("a directory");
    let shell = |line: &str| docker.shell(&format!("cd {} && {line}", local.path().display()));
    shell("docker run --rm -v shared:/vol busybox ln -s /etc /vol/out").ok();
    shell("echo text > file; docker create --name ro --read-only -v shared:/vol busybox true").ok();
    let rejected = shell("docker cp file ro:/vol/out/");
    assert!(rejected.stderr.contains("container rootfs is marked read-only"), "{rejected:#?}");
    shell("docker cp file ro:/vol/").ok();
    let copied = shell("docker cp ro:/ out && ! test -e out/etc/file && cat out/vol/file");
    assert_eq!(copied.ok(), "text");
}
