//! Builds over the BuildKit protocol, using the upstream Docker CLI plugins.

use support::{REGISTRY_ADDR, Registry, eventually, find_on_path};

use super::Docker;

/// Returns a Docker CLI with its plugins enabled.
pub(super) fn start() -> Docker {
    Docker::start().with_plugins(&["cli-plugins/docker-buildx"])
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn supports_stages_secrets_logs_and_incremental_context() {
    let docker = start();
    let dockerfile = "# syntax=docker/dockerfile:1\n\
        FROM busybox AS build\n\
        ARG VERSION=1\n\
        WORKDIR /src\n\
        COPY . .\n\
        RUN --mount=type=secret,id=key ls -A > list; \
            echo \"$VERSION $(cat /run/secrets/key)\" | tee message\n\
        FROM busybox AS unused\n\
        RUN exit 1\n\
        FROM busybox\n\
        COPY --from=build /src /app/\n\
        CMD [\"sh\", \"-c\", \"cat /app/message /app/list | xargs\"]\n";
    let large = "x".repeat(3_000_000);
    docker.write_files(&[
        ("app/Dockerfile", dockerfile),
        ("app/.dockerignore", "# none\n/*.log\n.dockerignore\n"),
        ("app/a.txt", "a"),
        ("app/b.log", "b"),
        ("app/large", &large),
        ("key", "hidden"),
    ]);
    // A file that was written just before a build is sent once more.
    docker.run("touch -d '1 minute ago' app/*").ok();
    let flags = "--progress plain --build-arg VERSION=2 --secret id=key,src=key --iidfile id \
                 --metadata-file about";
    let first = docker.build(flags);
    assert!(first.contains("[build 4/4] RUN") && first.contains("2 hidden"), "{first}");
    assert!(first.contains("transferring context: 3.00MB"), "{first}");
    assert_eq!(docker.run("docker run --rm app").ok(), "2 hidden Dockerfile a.txt large list");
    let id = docker.run("docker inspect -f '{{.Id}}' app").ok();
    assert_eq!(docker.run("cat id").ok(), id);
    assert!(docker.run("cat about").ok().contains("docker.io/library/app:latest"));

    docker.write_files(&[("app/a.txt", "other")]);
    let second = docker.build(flags);
    assert!(second.contains("transferring context: 5B"), "{second}");
    let third = docker.build(flags);
    assert!(third.contains("CACHED") && !third.contains("2 hidden"), "{third}");
    let target =
        docker.run("docker build -q --target build --no-cache --secret id=key,src=key app");
    assert_ne!(target.ok(), id);
    assert!(docker.run("docker buildx du").ok().contains("Total"));
    docker.run("docker builder prune -af").ok();
    assert!(docker.build(flags).contains("2 hidden"));
    assert_eq!(docker.run("docker ps -aq").ok(), "");
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn steps_lock_caches_repeatedly_and_in_any_order() {
    let docker = start();
    let run = |ids: [&str; 3]| {
        let [x, y, z] = ids.map(|id| format!("--mount=type=cache,sharing=locked,id={id}"));
        format!("RUN {x},dst=/x {y},dst=/y {z},dst=/z echo same > /x/f && cp /z/f /out")
    };
    let (first, second) = (run(["a", "b", "a"]), run(["b", "a", "b"]));
    let dockerfile =
        format!("FROM busybox\n{first}\nFROM busybox\n{second}\nCOPY --from=0 /out /first\n");
    docker.write_files(&[("app/Dockerfile", &dockerfile)]);

    docker.build("");
    assert_eq!(docker.run("docker run --rm app cat /first /out").ok(), "same\nsame");
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn build_and_prune_are_audited_once() {
    let docker = start();
    docker.cluster.ctl("m1", &["init"]).ok();
    docker.write_files(&[("app/Dockerfile", "FROM busybox\nLABEL a=b\n")]);
    docker.run("docker build -t app:1 app && docker buildx prune -f").ok();
    let format = "{{.User}}|{{.Action}}|{{.Object}}|{{.Node}}|{{.Outcome}}|{{.Count}}";
    let events = eventually("the prune is recorded", || {
        let events = docker.cluster.ctl("m1", &["audit", "--format", format]).ok();
        if events.contains("prune_build_cache") { Ok(events) } else { Err(events) }
    });
    let builds: Vec<&str> = events.lines().filter(|event| event.contains("build")).collect();
    let expected = [
        "root@m1|build_image|image app:1|m1|done|1",
        "root@m1|prune_build_cache|build cache|m1|done|1",
    ];
    assert_eq!(builds, expected);
}

#[test]
#[ignore = "needs root, cli-plugins, docker, docker-registry"]
fn exports_to_directories_archives_and_registries() {
    let docker = start();
    let dockerfile = "FROM busybox AS build\n\
        RUN mkdir -p /out/deep && echo made > /out/deep/file && ln -s deep/file /out/link\n\
        FROM scratch\n\
        COPY --from=build /out /\n";
    docker.write_files(&[("app/Dockerfile", dockerfile)]);
    docker.run("docker build -o result app").ok();
    assert_eq!(docker.run("cat result/link; ls result").ok(), "made\ndeep\nlink");
    assert_eq!(docker.run("docker build -o - app | tar -xO deep/file").ok(), "made");
    assert_eq!(docker.run("docker images -q app").ok(), "");

    let _registry = Registry::start(&docker.cluster, "m1");
    docker.run(&format!("docker build --push -t {REGISTRY_ADDR}/made app")).ok();

    let cached = format!("{REGISTRY_ADDR}/cached");
    docker.write_files(&[("ci/Dockerfile", "FROM busybox\nRUN head -c 9 /dev/urandom > /id\n")]);
    let build = format!("docker build --cache-from type=registry,ref={cached} -t {cached} ci");
    let layers = format!("docker inspect -f '{{{{.RootFS.Layers}}}}' {cached}");
    docker.run(&format!("{build} --cache-to type=inline --push")).ok();
    let pushed = docker.run(&layers).ok();
    docker.run(&format!("docker rmi {cached} && docker builder prune -af && {build}")).ok();
    assert_eq!(docker.run(&layers).ok(), pushed);

    docker
        .run(&format!("docker rmi {REGISTRY_ADDR}/made && docker pull {REGISTRY_ADDR}/made"))
        .ok();
}

#[test]
#[ignore = "needs root, cli-plugins, docker, docker-registry"]
fn builds_and_exports_multi_platform_images() {
    let docker = start();
    let dockerfile = "FROM scratch AS files\nCOPY Dockerfile /\n\
        FROM scratch\nARG TARGETARCH\nCOPY --from=files Dockerfile /$TARGETARCH\n";
    docker.write_files(&[("app/Dockerfile", dockerfile)]);
    let platforms = "--platform linux/amd64,linux/arm64";
    docker.run(&format!("docker build {platforms} -o out app")).ok();
    let files = "linux_amd64/amd64\nlinux_arm64/arm64";
    assert_eq!(docker.run("cd out; ls -d */*").ok(), files);
    docker.run(&format!("docker build {platforms} -o type=tar,dest=both.tar app")).ok();
    assert_eq!(docker.run("tar -tf both.tar | grep /a").ok(), files);

    for kind in ["oci", "docker"] {
        docker.run(&format!("docker build -o type={kind},dest=one.tar -t one app")).ok();
        assert_eq!(docker.run("docker images -q one").ok(), "");
        assert_eq!(docker.run("docker load -i one.tar").ok(), "Loaded image: one:latest");
        docker.run("docker rmi one").ok();
    }
    let _registry = Registry::start(&docker.cluster, "m1");
    let (image, second) = (format!("{REGISTRY_ADDR}/all:1"), format!("{REGISTRY_ADDR}/all:2"));
    docker.run(&format!("docker build {platforms} --push -t {image} -t {second} app")).ok();
    let inspect = |name: &str| docker.cluster.ctl("m1", &["manifest", "inspect", name]).ok();
    assert!(inspect(&image).contains("\"arm64\""), "{}", inspect(&image));
    assert_eq!(inspect(&second), inspect(&image));
    docker.run(&format!("docker rmi {image} {second} && docker pull {second}")).ok();
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn reports_error_lines_and_rejects_unsupported_options() {
    let docker = start();
    for (dockerfile, flags, reason) in [
        ("FROM busybox\nRUN echo a; exit 3\n", "", "exit code: 3"),
        ("FROM busybox\nRUN echo a; exit 3\n", "", "   2 | >>> RUN echo a"),
        ("FROM busybox\nRUNN x\n", "", "unknown instruction: RUNN"),
        ("FROM busybox\nCOPY ../../../etc/shadow /\n", "", "not found"),
        ("FROM busybox\n", "-f none", "none"),
        ("FROM busybox\n", "--check", "--check is not supported"),
        ("FROM busybox\n", "--provenance=true", "Attestations are not supported"),
        ("FROM busybox\n", "--cache-to type=local,dest=x", "cache type local is not supported"),
    ] {
        docker.write_files(&[("app/Dockerfile", dockerfile)]);
        let output = docker.run(&format!("docker build {flags} -t app app 2>&1 || true")).ok();
        assert!(output.contains(reason), "{dockerfile}: {output}");
    }
    assert_eq!(docker.run("docker ps -aq; docker images -q app").ok(), "");
    docker.write_files(&[("app/Dockerfile", "FROM busybox\nRUN echo started; sleep 1000\n")]);
    let line = "\"$program\" build --progress plain app > output 2>&1 & \
                until grep -q ' started$' output; do sleep 0.1; done; docker ps -aq; kill $!";
    assert_ne!(docker.run(line).ok(), "");
    eventually("the build container is removed", || match docker.run("docker ps -aq").ok() {
        ids if ids.is_empty() => Ok(()),
        remaining => Err(remaining),
    });
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn named_contexts_can_reference_other_builds() {
    let docker = start();
    let dockerfile = "FROM base\nCOPY --from=files more /more\nCMD cat /own /more\n";
    let bake_file = "target \"base\" {\n  context = \"base\"\n}\n\
        target \"app\" {\n  context = \"app\"\n  tags = [\"app\"]\n\
        contexts = { base = \"target:base\", files = \"files\" }\n}\n";
    docker.write_files(&[
        ("base/Dockerfile", "FROM busybox\nENV KEPT=1\nRUN echo own > /own\n"),
        ("app/Dockerfile", dockerfile),
        ("files/more", "more\n"),
        ("docker-bake.hcl", bake_file),
    ]);
    docker.run("docker buildx bake app").ok();
    assert_eq!(docker.run("docker run --rm app").ok(), "own\nmore");
    docker.write_files(&[("one/Dockerfile", "FROM alpine\nCOPY a /\n"), ("one/a", "piped")]);
    let build_flags = "--build-context alpine=docker-image://busybox -t one -";
    docker.run(&format!("tar -C one -c . | docker build {build_flags}")).ok();
    assert_eq!(docker.run("docker run --rm one cat /a").ok(), "piped");
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn compose_builds_services_sharing_one_context() {
    let docker = start();
    let project = "services:\n  \
        one:\n    image: one\n    build: { context: app, args: { WORD: first } }\n  \
        two:\n    image: two\n    build:\n      context: app\n      args: { WORD: second }\n";
    let dockerfile = "FROM busybox\nARG WORD\nRUN echo $WORD > /word\nCMD cat /word\n";
    docker.write_files(&[("compose.yaml", project), ("app/Dockerfile", dockerfile)]);
    docker.run("docker compose build").ok();
    assert_eq!(docker.run("docker run --rm one; docker run --rm two").ok(), "first\nsecond");
    docker.run("docker compose up -d --build && docker compose down --rmi all").ok();
    assert_eq!(docker.run("docker images -q one; docker ps -aq").ok(), "");
}

#[test]
#[ignore = "needs root, cli-plugins, docker, ssh"]
fn run_steps_use_client_ssh_agent() {
    let (docker, ssh_add) = (start(), find_on_path("ssh-add"));
    let dockerfile = "FROM busybox\nCOPY root /\nRUN --mount=type=ssh ssh-add -l && env\n";
    docker.write_files(&[("app/Dockerfile", dockerfile), ("app/root/note", "")]);
    let line = format!(
        "add={} && cp -L --parents $add $(ldd $add | grep -o '/[^ )]*') app/root && \
         eval $(ssh-agent) > /dev/null && ssh-keygen -q -t ed25519 -N '' -f mine && \
         ssh-add -q mine 2> /dev/null && docker build --progress plain --ssh default app 2>&1; \
         kill $SSH_AGENT_PID",
        ssh_add.display()
    );
    let output = docker.run(&line).ok();
    assert!(output.contains("(ED25519)"), "{output}");
    let failure = docker.run("docker build --no-cache app 2>&1 || true").ok();
    assert!(failure.contains("exit code: 2"), "{failure}");
}

#[test]
#[ignore = "needs root, cli-plugins-new, docker"]
fn newest_buildx_builds_from_stdin_and_a_url_and_prunes() {
    let docker = Docker::start().with_plugins(&["cli-plugins-new/buildx/docker-buildx"]);
    let dockerfile = "FROM busybox\nCOPY context.tar /www/\nCMD httpd -f -p 8099 -h /www\n";
    docker.write_files(&[("app/Dockerfile", dockerfile), ("inner/Dockerfile", "FROM busybox\n")]);
    docker.run("tar -cf app/context.tar -C inner . && tar -cC app . | docker build -t app -").ok();

    docker.run("docker run -d --network host app").ok();
    let fetch = "docker run --rm --network host busybox \
                 wget -qO /dev/null http://127.0.0.1:8099/context.tar && echo up || true";
    eventually("the server listens", || {
        let output = docker.run(fetch).ok();
        if output == "up" { Ok(()) } else { Err(output) }
    });
    docker.run("docker build http://127.0.0.1:8099/context.tar").ok();
    docker.run("docker buildx prune -f --max-used-space 10gb").ok();

    docker.write_files(&[("inner/Dockerfile.rego", "package docker\n")]);
    let output = docker.run("tar -cC inner . | docker build - 2>&1 || true").ok();
    assert!(output.contains("source policy is not supported"), "{output}");
}

#[test]
#[ignore = "needs root, cli-plugins-new, docker, git"]
fn git_repositories_are_added_and_built() {
    let docker = Docker::start().with_plugins(&["cli-plugins-new/buildx/docker-buildx"]);
    docker.write_files(&[
        ("source/app/Dockerfile", "FROM busybox\nADD git://127.0.0.1/source#v1:app/more /more\n"),
        ("source/app/more/file", "kept"),
    ]);
    let commit = "cd source && git init -q && git add -A && \
                  git -c user.name=me -c user.email=me@example.com commit -qm first && git tag v1";
    docker.run(commit).ok();
    let dir = docker.dir.path().display();
    let serve = format!(
        "git daemon --detach --export-all --listen=127.0.0.1 --pid-file={dir}/pid \
         --base-path={dir} {dir}"
    );
    docker.cluster.run_on_host("m1", &serve).ok();
    let built = docker.run("docker build -t app git://127.0.0.1/source#v1:app 2>&1");
    docker.cluster.run_on_host("m1", &format!("kill $(cat {dir}/pid)")).ok();
    built.ok();
    assert_eq!(docker.run("docker run --rm app cat /more/file").ok(), "kept");
}
