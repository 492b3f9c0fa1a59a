//! Detects how the daemon was installed, and installs a package in the same way.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FlockOperation, fcntl_lock};
use swarm_release::{Artifact, Format, Manifest, TrustedKeys};

use super::{NodeError, command};

/// The list of paths that `deploy/install.sh` has installed, relative to the prefix.
const FILE_LIST: &str = "share/swarm/installed-files";
/// An entry of that list, without the prefix.
const LISTED_SCRIPT: &str = "/share/swarm/install.sh";
const DEB_PACKAGE: &str = "swarmd";

/// An installed daemon.
#[derive(Debug)]
pub(super) struct Installation {
    pub program: PathBuf,
    method: Method,
}

#[derive(Debug, PartialEq, Eq)]
enum Method {
    Deb,
    Rpm,
    /// With the values of `DESTDIR` and `PREFIX`. The first is empty except in a lab or a chroot.
    Tar {
        root: String,
        prefix: String,
    },
}

impl Installation {
    /// Detects the installation to which `program`, the path of `swarmd`, belongs.
    pub fn detect(program: &Path) -> Result<Self, NodeError> {
        let method = if let Some(method) = detect_archive(program) {
            method
        } else if is_in_deb(program) {
            Method::Deb
        } else if is_in_rpm(program) {
            Method::Rpm
        } else {
            return Err(NodeError::UnknownInstallation(program.to_owned()));
        };
        Ok(Self { program: program.to_owned(), method })
    }

    pub fn bin_dir(&self) -> &Path {
        self.program.parent().unwrap_or(&self.program)
    }

    /// Reads the keys on this host's disk.
    pub fn trusted_keys(&self) -> Result<TrustedKeys, NodeError> {
        Ok(TrustedKeys::for_installation(self.bin_dir())?)
    }

    /// Returns the package of `release` that can replace this installation.
    pub fn select<'m>(&self, release: &'m Manifest) -> Result<&'m Artifact, NodeError> {
        let (format, name) = match self.method {
            Method::Deb => (Format::Deb, "deb"),
            Method::Rpm => (Format::Rpm, "rpm"),
            Method::Tar { .. } => (Format::Tar, "tar"),
        };
        let package = release.package(std::env::consts::ARCH, format);
        package
            .ok_or_else(|| NodeError::NoPackage { version: release.version.clone(), format: name })
    }

    /// Returns the path to pass to [`Self::install`]. An archive is extracted into `dir` for that.
    pub fn unpack(&self, package: &Path, dir: &Path) -> Result<PathBuf, NodeError> {
        if !matches!(self.method, Method::Tar { .. }) {
            return Ok(package.to_owned());
        }

        extract(package, dir)?;
        Ok(dir.to_owned())
    }

    /// Returns whether another process holds the lock of the package manager.
    pub fn is_locked(&self) -> bool {
        let path = match self.method {
            Method::Deb => "/var/lib/dpkg/lock-frontend",
            Method::Rpm => "/var/lib/rpm/.rpm.lock",
            Method::Tar { .. } => return false,
        };

        // Closing the file releases the lock again.
        let Ok(file) = File::options().write(true).open(path) else { return false };
        fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_err()
    }

    /// Returns whether the package is excluded from `apt upgrade`. [`Self::install`] ends that.
    pub fn is_held(&self) -> Result<bool, NodeError> {
        if self.method != Method::Deb {
            return Ok(false);
        }

        let mut query = Command::new("dpkg-query");
        query.args(["--show", "--showformat=${db:Status-Want}\n", DEB_PACKAGE]);
        Ok(command::run(&mut query)?.lines().any(|line| line == "hold"))
    }

    /// Excludes the package from `apt upgrade`.
    pub fn hold(&self) -> Result<(), NodeError> {
        // Unlike apt-mark, this does not load the package lists.
        let script = format!("echo {DEB_PACKAGE} hold | dpkg --set-selections");
        command::run(Command::new("sh").args(["-c", &script])).map(drop)
    }

    /// Installs an unpacked package, whether it is older or newer, and repairs an interrupted
    /// installation. The scripts of a deb or rpm package restart the daemon under systemd.
    pub fn install(&self, unpacked: &Path) -> Result<(), NodeError> {
        let mut installer;
        match &self.method {
            // Not apt or dnf: they need the network, and apt refuses to run after a power failure.
            Method::Deb => {
                installer = Command::new("dpkg");
                installer.args(["--force-confdef", "--force-confold", "--install"]).arg(unpacked);
                installer.env("DEBIAN_FRONTEND", "noninteractive");
            }
            Method::Rpm => {
                installer = Command::new("rpm");
                installer.args(["--upgrade", "--oldpackage", "--replacepkgs", "--replacefiles"]);
                // Unlike dpkg, rpm does not sync by default.
                installer.args(["--define", "_flush_io 1"]).arg(unpacked);
            }
            Method::Tar { root, prefix } => {
                installer = Command::new("sh");
                installer
                    .arg(unpacked.join("install.sh"))
                    .env("DESTDIR", root)
                    .env("PREFIX", prefix);
            }
        }
        command::run(&mut installer).map(drop)
    }

    /// Makes the installed files durable.
    pub fn sync(&self) -> Result<(), NodeError> {
        // The package managers have synced their files. Syncing the whole filesystem instead would
        // wait for the writes of all containers.
        let Method::Tar { root, prefix } = &self.method else { return Ok(()) };

        let list = PathBuf::from(format!("{root}{prefix}/{FILE_LIST}"));
        let listed = fs::read_to_string(&list).map_err(NodeError::io("read", &list))?;
        let entries = listed.lines().filter(|line| !line.is_empty());
        let paths = entries.map(|line| PathBuf::from(format!("{root}{line}")));
        for path in paths.chain([self.bin_dir().to_owned()]) {
            // The list also has the files that the admin has deleted.
            let Ok(file) = File::open(&path) else { continue };
            file.sync_all().map_err(NodeError::io("sync", &path))?;
        }
        Ok(())
    }
}

/// Extracts the top-level directory of a verified archive as `dir`.
fn extract(archive: &Path, dir: &Path) -> Result<(), NodeError> {
    swarm_disk::remove_tree(dir).map_err(NodeError::io("remove", dir))?;
    fs::create_dir_all(dir).map_err(NodeError::io("create", dir))?;

    let mut tar = Command::new("tar");
    tar.args(["--strip-components=1", "-xf"]).arg(archive).arg("-C").arg(dir);
    command::run(&mut tar).map(drop)
}

fn is_in_deb(program: &Path) -> bool {
    // `--search` would read the file lists of all installed packages.
    let files = command::run(Command::new("dpkg-query").args(["--listfiles", DEB_PACKAGE]));
    files.is_ok_and(|files| files.lines().any(|file| Path::new(file) == program))
}

fn is_in_rpm(program: &Path) -> bool {
    command::run(Command::new("rpm").arg("-qf").arg(program)).is_ok()
}

fn detect_archive(program: &Path) -> Option<Method> {
    let dir = program.parent()?.parent()?;
    let list = fs::read_to_string(dir.join(FILE_LIST)).ok()?;

    // The listed paths lack `DESTDIR`. If the prefix has a symbolic link, they do not match `dir`.
    let prefix = list.lines().find_map(|line| line.strip_suffix(LISTED_SCRIPT))?;
    let is_same_dir = fs::canonicalize(prefix).is_ok_and(|resolved| resolved == dir);
    let root = if is_same_dir { "" } else { dir.to_str()?.strip_suffix(prefix)? };
    Some(Method::Tar { root: root.to_owned(), prefix: prefix.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovers_the_root_and_prefix_of_an_archive() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().canonicalize().unwrap().display().to_string();
        let dir = PathBuf::from(format!("{root}/opt"));
        fs::create_dir_all(dir.join("share/swarm")).unwrap();
        let program = dir.join("bin/swarmd");
        assert_eq!(detect_archive(&program), None);

        fs::write(dir.join(FILE_LIST), format!("/opt/\n/opt{LISTED_SCRIPT}\n")).unwrap();
        let expected = Method::Tar { root: root.clone(), prefix: "/opt".into() };
        assert_eq!(detect_archive(&program), Some(expected));

        fs::write(dir.join(FILE_LIST), format!("{root}/opt{LISTED_SCRIPT}\n")).unwrap();
        let expected = Method::Tar { root: String::new(), prefix: format!("{root}/opt") };
        assert_eq!(detect_archive(&program), Some(expected));
    }
}
