//! Dockerfile builds with the Docker CLI and the classic builder. See [`buildkit`] for BuildKit
//! builds.

mod buildkit;
mod entitlements;
mod rebuild;

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, cases, eventually, find_tool};
use tempfile::TempDir;

/// Docker CLI connected to m1, with a temporary working directory.
pub struct Docker {
    pub cluster: Cluster,
    binary: PathBuf,
    dir: TempDir,
    /// Value of `DOCKER_BUILDKIT`.
    buildkit_env: &'static str,
}

impl Docker {
    /// Starts a host and selects the classic builder.
    pub fn start() -> Self {
        let binary = find_tool("docker");
        let cluster = Cluster::unjoined(1);
        cluster.load_busybox("m1");
        let dir = TempDir::new().expect("failed to create temp directory");
        Self { cluster, binary, dir, buildkit_env: "0" }
    }

    /// Selects BuildKit and CLI plugins by their paths in the clients directory, along with their
    /// siblings. The first match for a plugin applies.
    pub fn with_plugins(self, names: &[&str]) -> Self {
        let dir = |name: &&str| find_tool(name).with_file_name("");
        let dirs: Vec<PathBuf> = names.iter().map(dir).collect();
        let config = serde_json::json!({ "cliPluginsExtraDirs": dirs }).to_string();
        self.write_files(&[(".docker/config.json", &config)]);
        Self { buildkit_env: "1", ..self }
    }

    /// Runs a shell command in which `docker` invokes the CLI.
    pub fn run(&self, line: &str) -> Outcome {
        let host = format!("unix://{}", self.cluster.docker_socket("m1").display());
        let line = format!("docker() {{ command \"$program\" \"$@\"; }}\n{line}");
        let mut command = Command::new("sh");
        command.args(["-c", &line]).current_dir(self.dir.path()).env("program", &self.binary);
        command.env("DOCKER_CONFIG", self.dir.path().join(".docker")).env("DOCKER_HOST", host);
        Outcome::run(command.env("DOCKER_BUILDKIT", self.buildkit_env))
    }

    /// Writes `(path, contents)` pairs into the working directory.
    pub fn write_files(&self, files: &[(&str, &str)]) {
        for (path, text) in files {
            let path = self.dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))
                .expect("failed to create directory");
            std::fs::write(path, text).expect("failed to write file");
        }
    }

    /// Builds the `app` directory and returns the combined output.
    pub fn build(&self, flags: &str) -> String {
        self.run(&format!("docker build {flags} -t app app 2>&1")).ok()
    }
}

#[test]
#[ignore = "needs root, docker"]
fn independent_builds_on_one_host() {
    // The first case requires that no image has been built yet.
    cases!(
        Docker::start(),
        [
            errors_report_line_and_leave_no_containers,
            rejects_files_that_layers_cannot_contain,
            onbuild_trigger_copies_from_otherwise_unused_stage,
            client_disconnect_cancels_build,
            builds_are_reproducible_with_source_date_epoch
        ]
    );
}

fn onbuild_trigger_copies_from_otherwise_unused_stage(docker: &Docker) {
    let dockerfile = "FROM busybox AS files\nRUN echo made > /made\n\
        FROM busybox AS base\nONBUILD COPY --from=files /made /taken\nFROM base\n";
    docker.write_files(&[("app/Dockerfile", dockerfile)]);
    docker.build("");
    assert_eq!(docker.run("docker run --rm app cat /taken").ok(), "made");
}

#[test]
#[ignore = "needs root, docker"]
fn multi_stage_build_caches_unchanged_steps() {
    let docker = Docker::start();
    let dockerfile = "ARG BASE=busybox\n\
        FROM $BASE AS build\n\
        ARG VERSION=1\n\
        WORKDIR /src\n\
        COPY . .\n\
        RUN ls -A > list; echo \"$VERSION\" > version; ln -s version link\n\
        FROM $BASE\n\
        ENV GREETING=\"hello you\"\n\
        COPY --from=build --chown=7:8 /src /app/\n\
        LABEL kind=demo\n\
        USER 7\n\
        CMD [\"sh\", \"-c\", \"echo $GREETING $(cat /app/link) $(cat /app/list)\"]\n";
    docker.write_files(&[
        ("app/Dockerfile", dockerfile),
        ("app/.dockerignore", "*.log\n.dockerignore\n"),
        ("app/a.txt", "a"),
        ("app/b.log", "b"),
    ]);
    let first = docker.build("--build-arg VERSION=2 --label owner=me");
    assert!(first.contains("Successfully tagged app:latest"), "{first}");
    assert!(!first.contains("Using cache") && first.contains("Step 11/11 : CMD"), "{first}");
    assert_eq!(docker.run("docker run --rm app").ok(), "hello you 2 Dockerfile a.txt list");
    let inspect = "docker inspect -f '{{.Config.User}} {{.Config.Labels}}' app";
    assert_eq!(docker.run(inspect).ok(), "7 map[kind:demo owner:me]");
    assert_eq!(docker.run("docker run --rm app stat -c %u:%g /app/a.txt").ok(), "7:8");

    let id = |name: &str| docker.run(&format!("docker inspect -f '{{{{.Id}}}}' {name}")).ok();
    let before = id("app");
    let second = docker.build("--build-arg VERSION=2 --label owner=me");
    assert_eq!(second.matches("Using cache").count(), 9, "{second}");
    assert_eq!(id("app"), before);
    docker.write_files(&[("app/a.txt", "changed")]);
    let changed = docker.build("--build-arg VERSION=2");
    assert!(changed.contains("Running in"), "{changed}");

    let target = docker.run("docker build -q --target build -t build app").ok();
    assert_eq!(target, id("build"));
    assert!(docker.run("docker system df").ok().contains("Build Cache"));
    docker.run("docker builder prune -af").ok();
    assert!(docker.build("--build-arg VERSION=2").contains("Running in"));
    assert_eq!(docker.run("docker ps -aq").ok(), "");
}

#[test]
#[ignore = "needs root, docker"]
fn supports_modern_dockerfile_instructions() {
    let docker = Docker::start();
    let dockerfile = "# syntax=docker/dockerfile:1\n\
        FROM busybox AS tools\n\
        RUN <<EOF\necho one > /one\necho two > /two\nEOF\n\
        ONBUILD RUN echo triggered > /triggered\n\
        FROM tools\n\
        SHELL [\"/bin/sh\", \"-ec\"]\n\
        RUN cat <<A > /both && cat <<'B' >> /both\n$0\nA\n$0\nB\n\
        COPY --chmod=755 <<EOF /bin/greet\n#!/bin/sh\necho greeted\nEOF\n\
        ADD files.tar.gz /unpacked/\n\
        COPY --parents src/./deep/*.txt /parents/\n\
        COPY --exclude=*.md --link src /rest/\n\
        RUN --mount=type=cache,target=/cache date >> /cache/runs; wc -l < /cache/runs > /runs\n\
        RUN --mount=type=bind,target=/context --mount=type=tmpfs,target=/fast \
            cp /context/src/top.txt /fast/ && cp /fast/top.txt /bound\n\
        RUN --mount=type=bind,from=tools,source=/one,target=/seen cat /seen > /from\n\
        RUN --network=none ls /sys/class/net > /links\n\
        VOLUME /data\n\
        EXPOSE 80 53/udp\n\
        HEALTHCHECK --interval=5m CMD greet\n\
        STOPSIGNAL SIGINT\n\
        ENTRYPOINT [\"greet\"]\n";
    docker.write_files(&[
        ("app/Dockerfile", dockerfile),
        ("app/src/deep/x.txt", "x"),
        ("app/src/top.txt", "top"),
        ("app/src/no.md", "no"),
    ]);
    docker.run("tar -C app/src -czf app/files.tar.gz deep top.txt").ok();
    docker.build("");
    assert_eq!(docker.run("docker run --rm app").ok(), "greeted");
    let run_in_image = |command: &str| {
        docker.run(&format!("docker run --rm --entrypoint sh app -c '{command}'")).ok()
    };
    assert_eq!(run_in_image("cat /one /two /triggered /both"), "one\ntwo\ntriggered\n/bin/sh\n$0");
    assert_eq!(
        run_in_image("ls -A /unpacked /parents/deep /rest | xargs"),
        "/parents/deep: x.txt /rest: deep top.txt /unpacked: deep top.txt"
    );
    assert_eq!(
        run_in_image("cat /bound /from /links; ls -d /cache /context /fast /seen 2>&1 | wc -l"),
        "topone\nlo\n4"
    );
    assert_eq!(run_in_image("cat /runs"), "1");
    docker.build("--no-cache");
    assert_eq!(run_in_image("cat /runs"), "2");
    let inspect = "docker inspect -f '{{.Config.StopSignal}} {{.Config.Healthcheck.Interval}} \
                 {{len .Config.ExposedPorts}} {{len .Config.Volumes}}' app";
    assert_eq!(docker.run(inspect).ok(), "SIGINT 5m0s 2 1");
}

fn rejects_files_that_layers_cannot_contain(docker: &Docker) {
    for (command, reason) in [
        ("touch /.wh.bin", "/.wh.bin: file names starting with .wh. are not allowed"),
        // A fully sparse file.
        (
            "dd if=/dev/zero of=/hole bs=1M count=0 seek=5000000",
            "/hole: file size of 5242880000000 bytes",
        ),
    ] {
        docker.write_files(&[("app/Dockerfile", &format!("FROM busybox\nRUN {command}\n"))]);
        let output = docker.run("docker build -t app app 2>&1 || true").ok();
        assert!(output.contains(reason), "{output}");
    }
}

fn errors_report_line_and_leave_no_containers(docker: &Docker) {
    for (dockerfile, reason) in [
        ("FROM busybox\n\nRUN echo before && \\\n  exit 3\n", "returned a non-zero code: 3"),
        ("FROM busybox\n\nRUN echo before && \\\n  exit 3\n", "   3 | >>> RUN echo before"),
        ("FROM busybox\nRUNN x\n", "on line 2: unknown instruction: RUNN"),
        ("FROM busybox\nCOPY none /\n", "line 2 of the Dockerfile: \"none\": not found"),
        ("FROM busybox\nCOPY ../../../../etc/shadow /\n", "not found"),
        ("FROM busybox\nRUN --security=insecure true\n", "--security=insecure is not supported"),
        ("FROM 127.0.0.1:1/none\n", "line 1 of the Dockerfile: "),
        ("FROM busybox\nUSER none\nRUN true\n", "none"),
    ] {
        docker.write_files(&[("app/Dockerfile", dockerfile)]);
        let output = docker.run("docker build --force-rm -t app app 2>&1 || true").ok();
        assert!(output.contains(reason), "{dockerfile}: {output}");
        assert!(!output.contains("Successfully"), "{output}");
    }
    let output = docker.run("docker build --platform foobar app 2>&1 || true").ok();
    assert!(output.contains("unknown operating system"), "{output}");
    assert_eq!(docker.run("docker ps -aq; docker images -q app").ok(), "");
}

fn client_disconnect_cancels_build(docker: &Docker) {
    docker.write_files(&[("app/Dockerfile", "FROM busybox\nRUN echo started; sleep 1000\n")]);
    // Bypass the shell function; otherwise `kill` would only hit the CLI's parent subshell.
    let line = "\"$program\" build app > output 2>&1 & until grep -qx started output; do sleep \
                0.1; done; docker ps -aq; kill $!";
    assert_ne!(docker.run(line).ok(), "");
    eventually("the build container is removed", || match docker.run("docker ps -aq").ok() {
        ids if ids.is_empty() => Ok(()),
        remaining => Err(remaining),
    });
}

fn builds_are_reproducible_with_source_date_epoch(docker: &Docker) {
    let dockerfile = "FROM busybox\nWORKDIR /made\nCOPY . .\nRUN date > /dev/null; echo x > y\n";
    docker.write_files(&[("app/Dockerfile", dockerfile), ("app/file", "text")]);
    let flags = "--no-cache --build-arg SOURCE_DATE_EPOCH=1700000000";
    let build_and_inspect = || {
        docker.run("touch app/file").ok();
        docker.build(flags);
        docker.run("docker inspect -f '{{.Id}} {{.Created}}' app").ok()
    };
    let first = build_and_inspect();
    assert!(first.ends_with("2023-11-14T22:13:20Z"), "{first}");
    assert_eq!(build_and_inspect(), first);
}

#[test]
#[ignore = "needs root, docker"]
fn build_that_is_canceled_at_any_time_leaves_nothing() {
    let docker = Docker::start();
    // These steps spend nearly all their time in the creation, start and removal of containers.
    let dockerfile = format!("FROM busybox\n{}RUN sleep 1000\n", "RUN true\n".repeat(20));
    docker.write_files(&[("app/Dockerfile", &dockerfile)]);

    for delay_ms in (0..100).step_by(4) {
        let line = format!(
            ": >output; \"$program\" build --no-cache app >output 2>&1 & \
             timeout 60 sh -c 'until grep -q RUN output; do sleep 0.01; done' && \
             sleep 0.{delay_ms:03} && kill -9 $!"
        );
        docker.run(&line).ok();
    }

    let containers = docker.cluster.state_dir("m1").join("containers");
    let list = format!("find {} /run/swarmd/net/net/sandbox -mindepth 1", containers.display());
    eventually("the containers and their namespaces are removed", || {
        let found = docker.cluster.run_on_host("m1", &list);
        if found.code == Some(0) && found.stdout.is_empty() {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

#[test]
#[ignore = "needs root, docker"]
fn swarmctl_build_keeps_secrets_out_of_image() {
    let docker = Docker::start();
    let dockerfile = "FROM busybox\n\
        RUN --mount=type=secret,id=key,required sha256sum < /run/secrets/key > /sum\n\
        COPY . /files\n\
        CMD cat /sum\n";
    docker.write_files(&[
        ("own.dockerfile", dockerfile),
        ("app/a", "a"),
        ("app/b.log", "b"),
        ("key", "k"),
    ]);
    docker.write_files(&[("app/.dockerignore", "*.log")]);
    let path = |name: &str| docker.dir.path().join(name).display().to_string();
    let (file, secret) = (path("own.dockerfile"), format!("id=key,src={}", path("key")));
    let build = ["build", "-t", "app", "-f", &file, "--secret", &secret, &path("app")];
    let output = docker.cluster.ctl("m1", &build).ok();
    assert!(output.contains("Successfully tagged app:latest"), "{output}");
    let sum = docker.run("docker run --rm app").ok();
    assert!(
        sum.starts_with("8254c329a92850f6d539dd376f4816ee2764517da5e0235514af433164480d7a"),
        "{sum}"
    );
    let list = "docker run --rm app sh -c 'ls -A /files; ls /run/secrets 2>/dev/null; true'";
    assert_eq!(docker.run(list).ok(), ".dockerignore\na");
    let outcome = docker.cluster.ctl("m1", &["build", "--no-cache", "-f", &file, &path("app")]);
    assert!(outcome.failure().contains("secret key not found"));
}
