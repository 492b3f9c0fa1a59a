//! Names the missing build tools of a node's programs, all in one message.
//!
//! This crate has many dependents, so Cargo runs the script at the start of a build. Otherwise a
//! missing libseccomp would appear as a linker error at its end.

use std::process::{Command, Stdio};

/// A command that succeeds if a requirement is present, and its packages in Debian and Fedora.
const REQUIREMENTS: [(&str, &[&str], &str, &str); 3] = [
    ("make", &["--version"], "make", "make"),
    ("pkg-config", &["--version"], "pkg-config", "pkgconf-pkg-config"),
    ("pkg-config", &["--exists", "libseccomp"], "libseccomp-dev", "libseccomp-devel"),
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    // The caller has provided the library, as for a cross build.
    if std::env::var_os("LIBSECCOMP_LIB_PATH").is_some()
        || std::env::var_os("HOST") != std::env::var_os("TARGET")
    {
        return;
    }

    let missing = REQUIREMENTS.iter().filter(|(program, args, ..)| !succeeds(program, args));
    let (debian, fedora): (Vec<&str>, Vec<&str>) =
        missing.map(|(_, _, debian, fedora)| (debian, fedora)).unzip();
    if !debian.is_empty() {
        println!(
            "cargo::error=building swarmd needs more packages: run 'apt-get install {}' or \
             'dnf install {}'",
            debian.join(" "),
            fedora.join(" ")
        );
    }
}

fn succeeds(program: &str, args: &[&str]) -> bool {
    let status = Command::new(program).args(args).stdout(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}
