//! The RPM package, installed in a root directory that has only busybox.

use tempfile::TempDir;

use super::run_script;

/// Prepares the root directory, and builds a package that owns `/usr/bin/docker`.
const SETUP: &str = r#"
    mkdir -p rpm-root/bin rpm-root/dev rpm-root/var/lib/swarmd
    cp /bin/busybox rpm-root/bin/
    for name in sh cat cp grep head rm; do ln -s busybox rpm-root/bin/$name; done
    printf '%s\n' 'Name: cli' 'Version: 1' 'Release: 1' 'Summary: a' 'License: b' '%description' \
        '%install' 'install -D /etc/passwd %{buildroot}/usr/bin/docker' \
        '%files' /usr/bin/docker > cli.spec
    rpmbuild -bb --quiet -D "_topdir $PWD/cli-rpm" -D "_rpmdir $PWD" -D '_rpmfilename cli.rpm' \
        cli.spec"#;

pub fn rpm_installs_upgrades_and_uninstalls(staging: &TempDir) {
    run_script(staging, SETUP).ok();
    let rpm = |args: &str| run_script(staging, &format!("rpm --root $PWD/rpm-root {args}")).ok();
    let path = |name: &str| staging.path().join("rpm-root/usr").join(name);
    let read = |name: &str| std::fs::read_to_string(path(name)).unwrap_or_default();

    let output = rpm("--install --nodeps out/*.rpm");
    assert!(output.contains("start the daemon with /usr/bin/swarmd"), "{output}");
    assert!(rpm("--query --requires swarmd").contains("libc.so.6(GLIBC_"));
    assert!(read("lib/systemd/system/swarmd.service").contains("ExecStart=/usr/bin/swarmd"));
    assert!(path("share/man/man1/swarmctl-service-create.1").exists());
    assert!(read("bin/docker").contains("dial-stdio"));

    rpm("--install --nodeps cli.rpm");
    rpm("--upgrade --replacepkgs --nodeps out/*.rpm");
    assert!(read("bin/docker").contains("root:"), "the Docker CLI should be kept");
    rpm("--erase cli");
    assert!(read("bin/docker").contains("dial-stdio"), "the stub should be restored");

    let output = rpm("--erase swarmd");
    assert!(output.contains("containers keep running"), "{output}");
    assert!(!path("bin/docker").exists() && !path("bin/swarmd").exists());
}
