//! The `repositories` suite: real apt and dnf install from the site that `cargo xtask release`
//! writes. The site is served in a private network namespace, and each client has a temporary root
//! directory.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use support::{Outcome, binary, isolate_network};
use swarm_release::{Format, SignedManifest, TrustedKeys, Version};
use tempfile::TempDir;

use super::{create_small_binaries, run_script};

/// Shell functions. `serve` makes a site available at the URL with which it was built.
const FUNCTIONS: &str = include_str!("repositories.sh");
const SETTINGS: &str = "--site-url http://127.0.0.1 --security-contact mailto:security@example.com";
const OLD_VERSION: &str = "1.1.0";
const NEW_VERSION: &str = "1.2.0";

/// Runs a script in a PID namespace, so that the web server and the agents of gpg end with it.
fn run(staging: &TempDir, script: &str) -> Outcome {
    let xtask = std::env::var_os("SWARM_XTASK").map_or_else(|| binary("xtask"), PathBuf::from);
    let mut shell = Command::new("unshare");
    shell.args(["--pid", "--fork", "--mount-proc", "sh", "-ec"]);
    shell.arg(format!("{FUNCTIONS}\n{script}")).current_dir(staging.path());
    shell.env("XTASK", xtask).env("SETTINGS", SETTINGS).env("no_proxy", "127.0.0.1");
    shell.env("CARGO_MANIFEST_DIR", support::workspace().join("xtask"));
    Outcome::run(&mut shell)
}

#[track_caller]
fn assert_fails(staging: &TempDir, script: &str, message: &str) {
    let outcome = run(staging, script);
    assert_ne!(outcome.code, Some(0), "{outcome:#?}");
    assert!(outcome.stderr.contains(message), "expected {message:?}: {}", outcome.stderr);
}

#[test]
#[ignore = "needs root, apt-ftparchive, createrepo_c, curl, dnf, gpg, openssl, rpmbuild, syft"]
fn package_managers_install_only_signed_releases() {
    let staging = TempDir::with_prefix_in("swarm-site-", "/var/tmp").unwrap();
    create_small_binaries(&staging.path().join("small"));
    let swarmd = binary("swarmd");
    let real = swarmd.parent().unwrap().display();

    // Only the latest release needs the real binaries. The others are not executable, like the
    // artifacts of a CI job, so signing would fail if it ran them.
    let build = format!(
        "$XTASK release keys publisher
        $XTASK release keys attacker
        $XTASK release build --bin-dir small --output stubs
        $XTASK release build --bin-dir {real} --output real
        chmod a-x stubs/*/swarm*
        release --bin-dir stubs/* --version {OLD_VERSION} --format deb --format rpm
        release --bin-dir real/* --version {NEW_VERSION}
        release --bin-dir stubs/* --version 1.3.0-rc.1 --format deb"
    );
    run(&staging, &build).ok();

    isolate_network();
    manifest_verifies_with_installed_keys(&staging);
    sbom_lists_only_linked_components(&staging);
    published_releases_cannot_change(&staging);
    signing_does_not_follow_links_of_a_build(&staging);
    install_script_downloads_latest_release(&staging);
    apt_upgrades_and_rolls_back(&staging);
    apt_rejects_modifications(&staging);
    dnf_upgrades_and_rolls_back(&staging);
    dnf_rejects_modifications(&staging);
}

/// xtask and the nodes have separate implementations of the manifest.
fn manifest_verifies_with_installed_keys(staging: &TempDir) {
    let dir = staging.path().join("site/releases").join(NEW_VERSION);
    run_script(staging, &format!("dpkg-deb --extract {}/*.deb extracted", dir.display())).ok();
    let keys = TrustedKeys::for_installation(&staging.path().join("extracted/usr/bin"));
    let keys = keys.expect("the package should have keys");

    let signed = SignedManifest::read(&dir).expect("failed to read the manifest");
    let manifest = signed.verify(&keys).expect("the signature should be valid");

    assert_eq!(manifest.version.to_string(), NEW_VERSION);
    assert_eq!(manifest.oldest_compatible_version, Version::new(1, 1, 0));
    for format in [Format::Deb, Format::Rpm, Format::Tar] {
        assert!(manifest.package(std::env::consts::ARCH, format).is_some(), "{format:?}");
    }
    for file in &manifest.files {
        file.verify_file(&dir.join(&file.name)).expect("the file should match its entry");
    }
}

fn sbom_lists_only_linked_components(staging: &TempDir) {
    let text =
        run_script(staging, &format!("cat site/releases/{NEW_VERSION}/sbom-*.cdx.json")).ok();
    let sbom: Value = serde_json::from_str(&text).expect("the SBOM should be JSON");
    let components = sbom["components"].as_array().expect("the SBOM should have components");
    let has = |name: &str| components.iter().any(|component| component["name"] == name);

    assert!(["openraft", "tikv-jemalloc-sys", "@xterm/xterm"].into_iter().all(has));
    assert!(!["proptest", "protox", "xtask"].into_iter().any(has));
    for component in components {
        assert!(component["licenses"][0]["expression"].is_string(), "{component}");
    }
}

fn published_releases_cannot_change(staging: &TempDir) {
    let again = format!("release --bin-dir stubs/* --version {OLD_VERSION}");
    assert_fails(staging, &again, "a published release must not change");

    let index = "$XTASK release index --keys publisher/keys.pem --output modified";
    let script = format!("copy_site; corrupt modified/releases/{OLD_VERSION}/*.deb; {index}");
    assert_fails(staging, &script, "does not match its manifest");
    assert_fails(staging, &format!("forge_site; {index}"), "is not signed by a trusted key");
}

fn signing_does_not_follow_links_of_a_build(staging: &TempDir) {
    let script = "cp -a --link stubs/* hostile
        ln -s $PWD/publisher/keys.pem hostile/manual/swarmctl-keys.1
        release --bin-dir hostile --version 1.4.0";
    assert_fails(staging, script, "swarmctl-keys.1 is not a regular file");
}

fn install_script_downloads_latest_release(staging: &TempDir) {
    let script = "serve site
        curl -fsS http://127.0.0.1/.well-known/security.txt
        curl -fsS http://127.0.0.1/install.sh | DESTDIR=$PWD/script-root sh
        script-root/usr/local/bin/swarmd --version";
    let output = run(staging, script).ok();

    assert!(output.contains("Contact: mailto:security@example.com"), "{output}");
    assert!(
        output.contains(&format!("verified the signature of release {NEW_VERSION}")),
        "{output}"
    );
}

fn apt_upgrades_and_rolls_back(staging: &TempDir) {
    let script = format!(
        "serve site; create_apt_root
        apt_get update
        apt_get install swarmd={OLD_VERSION}; apt_version
        apt_get upgrade; apt_version
        apt-root/usr/bin/swarmd --version >&2
        apt_get update
        apt_get install --allow-downgrades swarmd={OLD_VERSION}; apt_version"
    );
    let versions = run(staging, &script).ok();

    assert_eq!(Vec::from_iter(versions.lines()), [OLD_VERSION, NEW_VERSION, OLD_VERSION]);
}

fn apt_rejects_modifications(staging: &TempDir) {
    let corrupt = format!("copy_site; corrupt modified/releases/{OLD_VERSION}/*.deb");
    let edit_index = "copy_site; corrupt modified/dists/stable/main/binary-$(dpkg --print-architecture)/Packages";

    for (prepare, message) in [
        (corrupt.as_str(), "Hash Sum mismatch"),
        (edit_index, "Hash Sum mismatch"),
        ("forge_site", "NO_PUBKEY"),
    ] {
        let script = format!(
            "{prepare}; serve modified; create_apt_root
            apt_get update; apt_get install swarmd={OLD_VERSION}"
        );
        assert_fails(staging, &script, message);
        assert!(!staging.path().join("apt-root/usr/bin/swarmd").exists());
    }
}

fn dnf_upgrades_and_rolls_back(staging: &TempDir) {
    let script = format!(
        "serve site; create_dnf_root
        run_dnf install swarmd-{OLD_VERSION}; dnf_version
        run_dnf upgrade; dnf_version
        dnf-root/usr/bin/swarmd --version >&2
        run_dnf downgrade swarmd; dnf_version"
    );
    let versions = run(staging, &script).ok();

    assert_eq!(Vec::from_iter(versions.lines()), [OLD_VERSION, NEW_VERSION, OLD_VERSION]);
}

fn dnf_rejects_modifications(staging: &TempDir) {
    let corrupt = format!("copy_site; corrupt modified/releases/{OLD_VERSION}/*.rpm");

    for (prepare, option, message) in [
        (corrupt.as_str(), "", "checksum doesn't match"),
        ("forge_site", "", "repomd.xml GPG signature verification error"),
        // The package has its own signature, for mirrors that generate a new index.
        ("forge_site", "--setopt=swarm.repo_gpgcheck=0", "GPG check FAILED"),
    ] {
        let script = format!(
            "{prepare}; serve modified; create_dnf_root
            run_dnf {option} install swarmd-{OLD_VERSION}"
        );
        assert_fails(staging, &script, message);
        assert!(!staging.path().join("dnf-root/usr/bin/swarmd").exists());
    }
}
