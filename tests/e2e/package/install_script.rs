//! The install script of a release.

use swarm_release::{Format, SignedManifest, TrustedKeys};
use tempfile::TempDir;

use super::run_script;

/// Serves the release in a private network namespace, and pipes the script into a shell on a
/// hardened host.
pub fn installs_archive_from_url(staging: &TempDir) {
    let script = r#"
        unshare --net --mount --pid --fork sh -ec '
            ip link set lo up
            busybox httpd -p 127.0.0.1:80 -h out
            mkdir noexec && mount -n -t tmpfs -o noexec tmp noexec
            export TMPDIR=$PWD/noexec
            umask 077
            export no_proxy=127.0.0.1 DESTDIR=$PWD/host PREFIX=/opt/swarm
            cat out/install.sh | sh -s http://127.0.0.1/'
        test -x host/opt/swarm/bin/docker
        test "$(stat -c %a host/opt/swarm/bin)" = 755
        host/opt/swarm/bin/swarmctl --version
        cat host/etc/systemd/system/swarmd.service"#;
    let output = run_script(staging, script).ok();
    assert!(output.contains("verified swarm-1.2.3-"), "{output}");
    assert!(output.contains("ExecStart=/opt/swarm/bin/swarmd"), "{output}");

    // The installed node can verify the next release, although xtask does not use that library.
    let keys = TrustedKeys::for_installation(&staging.path().join("host/opt/swarm/bin"));
    let signed = SignedManifest::read(&staging.path().join("out")).expect("no manifest");
    let manifest = signed.verify(&keys.expect("no keys")).expect("invalid manifest");
    assert!(manifest.package(std::env::consts::ARCH, Format::Tar).is_some());
}

pub fn accepts_spare_key(staging: &TempDir) {
    let script = "mkdir spare; ln out/*.tar.gz out/manifest.json spare
        openssl dgst -sha256 -sign keys/spare-key.pem -out spare/manifest.json.sig out/manifest.json
        DESTDIR=$PWD/spare-host out/install.sh spare";
    let output = run_script(staging, script).ok();
    assert!(output.contains("verified the signature of release 1.2.3"), "{output}");
}

pub fn rejects_invalid_releases(staging: &TempDir) {
    // In `modified` and `forged`, the checksums match the attacker's archive.
    let prepare = r#"
        archive=swarm-1.2.3-$(uname -m).tar.gz
        sign() { openssl dgst -sha256 -sign $2 -out $1/manifest.json.sig $1/manifest.json; }
        for dir in corrupt incomplete duplicate modified forged unsigned older; do
            mkdir $dir; cp out/manifest.json* out/SHA256SUMS out/install.sh $dir
            echo other > $dir/$archive
        done
        rm incomplete/$archive unsigned/manifest.json.sig

        sum=$(sha256sum < corrupt/$archive | cut -c-64)
        sed -i "/$archive/s/[0-9a-f]\{64\}/$sum/" modified/manifest.json modified/SHA256SUMS
        cp modified/* forged
        openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out other.key
        openssl pkey -in other.key -pubout -out other.pem
        sign forged other.key

        sed -i '/"tar"/{p; s/1.2.3/1.2.4/}' duplicate/manifest.json
        sign duplicate keys/spare-key.pem
        sed -i 's/^"version":"1.2.3"/"version":"1.2.2"/' older/manifest.json
        sign older keys/spare-key.pem"#;
    run_script(staging, prepare).ok();
    for (args, message) in [
        ("corrupt", "checksum mismatch for swarm-1.2.3-"),
        ("incomplete", ".tar.gz not found"),
        ("duplicate", "lists several tar files"),
        ("modified", "does not match any trusted key"),
        ("forged", "does not match any trusted key"),
        ("--keys other.pem", "does not match any trusted key"),
        ("--keys other.key", "expected a file with public keys"),
        ("unsigned", "manifest.json.sig not found"),
        ("small", "small/manifest.json not found"),
        ("missing", "missing is not a directory"),
        ("ftp://localhost", "unsupported URL"),
        ("--format client", "has no client file"),
        ("--format zip", "expected deb, rpm, tar, client or image"),
        ("--format rpm", "require --format tar or client"),
    ] {
        let script = format!("DESTDIR=$PWD/rejected out/install.sh {args}");
        let error = run_script(staging, &script).failure();
        assert!(error.contains(message), "{args}: {error}");
    }

    let error = run_script(staging, "DESTDIR=$PWD/rejected older/install.sh").failure();
    assert!(error.contains("contains version 1.2.2: expected 1.2.3"), "{error}");

    // The script in the repository has no keys, like that of an unsigned build.
    let without_keys = support::workspace().join("deploy/release/install.sh");
    for (source, message) in
        [("corrupt", "checksum mismatch"), ("https://127.0.0.1:1", "requires a signed release")]
    {
        let script = format!("DESTDIR=$PWD/rejected sh {} {source}", without_keys.display());
        let error = run_script(staging, &script).failure();
        assert!(error.contains(message), "{source}: {error}");
    }

    let without_curl = "mkdir tools; ln -s /usr/bin/* tools; rm -f tools/curl
        PATH=$PWD/tools DESTDIR=$PWD/rejected out/install.sh https://127.0.0.1:1";
    let error = run_script(staging, without_curl).failure();
    assert!(error.contains("downloading requires curl"), "{error}");
    assert!(!staging.path().join("rejected").exists(), "nothing should have been installed");
}
