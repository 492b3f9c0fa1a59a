//! Mounts, volumes and `docker cp` of standalone containers.

use support::cases;
use support::docker::DockerCli;

use super::start_host;

#[test]
#[ignore = "needs root, docker"]
fn mounts_and_copies_behave_as_in_docker() {
    let (cluster, _) = start_host();
    cases!(
        DockerCli::for_node(&cluster, "m1"),
        [
            subpath_stays_beneath_volume,
            image_is_mounted_read_only,
            volumes_from_replaces_and_removes_anonymous_volumes,
            tmpfs_flags_apply_in_order,
            submounts_can_stay_writable,
            copy_checks_types_and_accepts_compressed_archives,
            large_copy_can_be_piped_into_same_container,
        ]
    );
}

const RUN: &str = "docker run --network none";

fn subpath_stays_beneath_volume(cli: &DockerCli) {
    let fill = "mkdir /v/dir; echo text > /v/dir/file; ln -s dir /v/good; ln -s .. /v/bad";
    cli.shell(&format!("{RUN} --rm -v parts:/v busybox sh -c '{fill}'")).ok();
    let read = |subpath: &str| {
        let mount = format!("type=volume,src=parts,dst=/file,volume-subpath={subpath}");
        cli.shell(&format!("{RUN} --rm --mount {mount} busybox cat /file"))
    };
    assert_eq!(read("good/file").ok(), "text");
    assert!(read("bad/volume.json").stderr.contains("escapes the base directory"));
    assert!(read("missing").stderr.contains("cannot access path"));
    let mount = "type=volume,src=parts,dst=/file,volume-subpath=missing";
    cli.shell(&format!("docker create --name failed --mount {mount} busybox true")).ok();
    cli.shell("! docker start failed && timeout 10 docker logs -f failed").ok();
}

fn image_is_mounted_read_only(cli: &DockerCli) {
    let script = "test -x /image/bin/busybox && ! touch /image/new";
    let mount = "type=image,src=busybox,dst=/image";
    cli.shell(&format!("{RUN} --rm --mount {mount} busybox sh -c '{script}'")).ok();
}

fn volumes_from_replaces_and_removes_anonymous_volumes(cli: &DockerCli) {
    cli.shell(&format!("{RUN} --name parent -v /data/ busybox touch /data/file")).ok();
    cli.shell(&format!("{RUN} --name child --volumes-from parent -v /data busybox cat /data/file"))
        .ok();
    let mount =
        cli.shell("docker inspect -f '{{range .Mounts}}{{.Destination}} {{.Name}}{{end}}' child");
    let mount = mount.ok();
    let name = mount.strip_prefix("/data ").expect("the destination should be cleaned");
    assert!(cli.shell(&format!("docker volume rm {name}")).stderr.contains("volume is in use"));
    cli.shell("docker rm parent && docker rm -v child").ok();
    assert!(!cli.shell("docker volume ls -q").ok().contains(name));
}

fn tmpfs_flags_apply_in_order(cli: &DockerCli) {
    let mounts = "--tmpfs /a:size=8m,noexec,exec,size=4m,shared --mount type=tmpfs,dst=/b,readonly";
    let table = cli.shell(&format!("{RUN} --rm {mounts} busybox cat /proc/self/mountinfo")).ok();
    let line = |target: &str| table.lines().find(|line| line.contains(target)).unwrap_or_default();
    let first = line(" /a ");
    assert!(first.contains("size=4096k") && first.contains("shared:"), "{table}");
    assert!(!first.contains("noexec") && line(" /b ").contains(" ro,"), "{table}");
}

fn submounts_can_stay_writable(cli: &DockerCli) {
    for (option, expected) in [("writable", "rw"), ("readonly", "ro")] {
        let mount = "type=bind,src=/dev,dst=/d,readonly,bind-propagation=rprivate,bind-recursive";
        let line = format!("{RUN} --rm --mount {mount}={option} busybox cat /proc/self/mountinfo");
        let table = cli.shell(&line).ok();
        assert!(table.contains(" /d ro,"), "{table}");
        assert!(table.contains(&format!(" /d/pts {expected},")), "{table}");
    }
}

fn copy_checks_types_and_accepts_compressed_archives(cli: &DockerCli) {
    let script = "mkdir -p /a/dir /b; echo text > /a/file; touch /b/dir; ln -s ../a/file /b/link";
    cli.shell(&format!("{RUN} --name files busybox sh -c '{script}'")).ok();
    cli.shell("docker cp files:/a/file - | gzip | docker cp - files:/b").ok();
    for source in ["files:/b/file", "-L files:/b/link"] {
        assert_eq!(cli.shell(&format!("docker cp {source} - | tar -xO")).ok(), "text");
    }
    let error = cli.shell("docker cp files:/b/dir - | docker cp - files:/a").stderr;
    assert!(error.contains("cannot overwrite directory"), "{error}");
    assert!(cli.shell("docker cp files:/a/file/ -").stderr.contains("not a directory"));
}

fn large_copy_can_be_piped_into_same_container(cli: &DockerCli) {
    let script = "mkdir /b; head -c 16000000 /dev/urandom > /large; md5sum < /large";
    let checksum = cli.shell(&format!("{RUN} --name piped busybox sh -c '{script}'")).ok();

    cli.shell("docker cp piped:/large - | docker cp - piped:/b").ok();

    assert_eq!(cli.shell("docker cp piped:/b/large - | tar -xO | md5sum").ok(), checksum);
}
