//! Instructions for installing packages on a machine without apt.

use crate::process;

/// A package manager, with the package names that differ from Debian's.
struct PackageManager {
    program: &'static str,
    install_args: &'static str,
    renamed: &'static [(&'static str, &'static str)],
}

const DNF: PackageManager = PackageManager {
    program: "dnf",
    install_args: "install",
    renamed: &[
        ("busybox-static", "busybox"),
        ("iproute2", "iproute"),
        ("libc6-dev", "glibc-devel"),
        ("libseccomp-dev", "libseccomp-devel"),
        ("pkg-config", "pkgconf-pkg-config"),
        ("redis-server", "redis"),
    ],
};

const ZYPPER: PackageManager = PackageManager {
    program: "zypper",
    install_args: "install",
    renamed: &[
        ("busybox-static", "busybox"),
        ("libc6-dev", "glibc-devel"),
        ("libseccomp-dev", "libseccomp-devel"),
        ("redis-server", "redis"),
    ],
};

const PACMAN: PackageManager = PackageManager {
    program: "pacman",
    install_args: "-S",
    renamed: &[
        ("busybox-static", "busybox"),
        ("libc6-dev", "glibc"),
        ("libseccomp-dev", "libseccomp"),
        ("pkg-config", "pkgconf"),
        ("redis-server", "valkey"),
    ],
};

/// Returns an instruction to install the equivalents of Debian packages. The names are translated
/// only for the packages of the quickstart, because the other commands require Debian.
pub fn instruction(packages: &[&str]) -> String {
    match [DNF, ZYPPER, PACMAN].iter().find(|manager| process::is_installed(manager.program)) {
        Some(manager) => format!("run {}", manager.command(packages)),
        None => format!("install the equivalents of Debian's {}", packages.join(", ")),
    }
}

impl PackageManager {
    fn command(&self, packages: &[&str]) -> String {
        let mut words = vec![self.program, self.install_args];
        for package in packages {
            let renamed = self.renamed.iter().find(|(debian, _)| debian == package);
            words.push(renamed.map_or(package, |(_, name)| name));
        }
        words.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translates_package_names() {
        let packages = ["make", "libseccomp-dev", "iproute2"];
        assert_eq!(DNF.command(&packages), "dnf install make libseccomp-devel iproute");
        assert_eq!(PACMAN.command(&packages), "pacman -S make libseccomp iproute2");
    }
}
