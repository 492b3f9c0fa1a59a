//! Finds the available packages and selects one for a host, by the architecture and format in its
//! file name.

mod file;
mod installation;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_release::{ReleaseError, TrustedKeys};
use tokio::sync::OnceCell;

use crate::error::PackageError;
use crate::facts::Facts;
pub use file::{Format, PackageFile};

/// Supported architectures: the kernel's name and Debian's name.
const ARCHITECTURES: [[&str; 2]; 2] = [["x86_64", "amd64"], ["aarch64", "arm64"]];

/// The packages to select from.
pub struct Packages {
    candidates: Vec<Package>,
    /// Location of the packages, for messages.
    origin: String,
}

/// A package that has not necessarily been read yet.
pub struct Package {
    source: Source,
    format: Format,
    /// `None` if the file name does not include it. The installation then fails on a host with
    /// another architecture.
    architecture: Option<&'static str>,
    /// The keys that must have signed a file, if any.
    keys: Option<Arc<TrustedKeys>>,
    file: OnceCell<PackageFile>,
}

#[derive(Clone)]
enum Source {
    File(PathBuf),
    /// Directory with the binaries of the local installation.
    Installation(PathBuf),
}

impl Packages {
    /// Lists the packages at `path`, which is a package or a release directory.
    pub fn find(path: &Path) -> Result<Self, PackageError> {
        let metadata = path.metadata().map_err(PackageError::read(path))?;
        let candidates = if metadata.is_dir() {
            list_directory(path)?
        } else {
            Package::from_path(path.to_owned()).into_iter().collect()
        };
        if candidates.is_empty() {
            return Err(PackageError::NotFound);
        }

        Ok(Self { candidates, origin: path.display().to_string() })
    }

    /// Offers the binaries in `dir`, and the packages in it for other architectures. There may be
    /// none, which suffices for hosts that already have swarmd.
    pub fn from_installation(dir: &Path) -> Self {
        let mut candidates = list_directory(dir).unwrap_or_default();

        if dir.join("swarmd").is_file() {
            let architecture = Some(std::env::consts::ARCH);
            candidates.retain(|package| package.architecture != architecture);
            candidates.push(Package {
                source: Source::Installation(dir.to_owned()),
                format: Format::Tar,
                architecture,
                keys: None,
                file: OnceCell::new(),
            });
        }

        Self { candidates, origin: dir.display().to_string() }
    }

    /// Requires that package files are signed by a key which the installation in `bin_dir` trusts.
    /// An installation that was built from source has no keys, and checks only `SHA256SUMS`.
    pub fn require_signature(&mut self, bin_dir: &Path) -> Result<(), PackageError> {
        let keys = match TrustedKeys::for_installation(bin_dir) {
            Err(ReleaseError::NoKeys) => return Ok(()),
            keys => Arc::new(keys?),
        };

        for package in &mut self.candidates {
            package.keys = Some(keys.clone());
        }
        Ok(())
    }

    /// Returns the package for the host. The distribution's format takes precedence over an
    /// archive.
    pub(crate) fn select(&self, facts: &Facts) -> Result<&Package, PackageError> {
        let architecture = facts.architecture.as_str();
        let origin = self.origin.clone();
        if !ARCHITECTURES.iter().any(|[name, _]| *name == architecture) {
            return Err(PackageError::UnsupportedArchitecture(architecture.to_owned()));
        }

        let matching: Vec<&Package> = self
            .candidates
            .iter()
            .filter(|package| package.architecture.is_none_or(|name| name == architecture))
            .collect();
        if matching.is_empty() {
            return Err(PackageError::WrongArchitecture {
                architecture: architecture.to_owned(),
                origin,
            });
        }

        for (format, is_supported) in
            [(Format::Deb, facts.has_dpkg), (Format::Rpm, facts.has_rpm), (Format::Tar, true)]
        {
            if !is_supported {
                continue;
            }

            let mut packages = matching.iter().copied().filter(|package| package.format == format);
            let Some(package) = packages.next() else { continue };
            if packages.next().is_some() {
                return Err(PackageError::Ambiguous { origin });
            }
            return Ok(package);
        }

        Err(PackageError::WrongFormat { origin })
    }
}

impl Package {
    fn from_path(path: PathBuf) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let format = Format::from_name(name)?;
        let architecture = ARCHITECTURES
            .iter()
            .find(|[kernel, debian]| name.contains(kernel) || name.contains(debian))
            .map(|[kernel, _]| *kernel);

        let source = Source::File(path);
        Some(Self { source, format, architecture, keys: None, file: OnceCell::new() })
    }

    /// Returns the file with its checksum. The work is done once for all hosts.
    pub async fn open(&self) -> Result<&PackageFile, PackageError> {
        self.file.get_or_try_init(|| self.read()).await
    }

    async fn read(&self) -> Result<PackageFile, PackageError> {
        let source = self.source.clone();
        let format = self.format;
        let keys = self.keys.clone();

        tokio::task::spawn_blocking(move || match source {
            Source::File(path) => {
                let file = PackageFile::read(path, format)?;
                if let Some(keys) = keys {
                    file.verify_signature(&keys)?;
                }
                Ok(file)
            }
            Source::Installation(dir) => PackageFile::from_archive(installation::archive(&dir)?),
        })
        .await?
    }
}

fn list_directory(dir: &Path) -> Result<Vec<Package>, PackageError> {
    let entries = dir.read_dir().map_err(PackageError::read(dir))?;

    let mut packages = Vec::new();
    for entry in entries.flatten() {
        if let Some(name) = entry.file_name().to_str()
            && is_package_name(name)
        {
            packages.extend(Package::from_path(dir.join(name)));
        }
    }
    Ok(packages)
}

/// Returns whether `name` is a product name followed by a version, and not an archive of debug
/// symbols.
fn is_package_name(name: &str) -> bool {
    let rest = ["swarmd_", "swarmd-", "swarm-"].iter().find_map(|prefix| name.strip_prefix(prefix));
    rest.is_some_and(|rest| rest.starts_with(char::is_numeric) && !rest.contains("-debug"))
}

#[cfg(test)]
mod tests {
    use swarm_release::testing::TemporaryKey;

    use super::*;

    fn select(names: &[&str], architecture: &str, has_dpkg: bool) -> Result<PathBuf, PackageError> {
        let dir = tempfile::tempdir().unwrap();
        names.iter().for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
        let packages = Packages::find(dir.path())?;
        let facts = Facts { architecture: architecture.into(), has_dpkg, ..Facts::default() };
        let Source::File(path) = &packages.select(&facts)?.source else { panic!("not a file") };
        Ok(path.strip_prefix(dir.path()).unwrap().to_owned())
    }

    #[tokio::test]
    async fn installation_with_keys_requires_signed_package() {
        let prefix = tempfile::tempdir().unwrap();
        let key = TemporaryKey::generate();
        std::fs::create_dir_all(prefix.path().join("share/swarm")).unwrap();
        let keys_path = prefix.path().join(swarm_release::INSTALLED_KEYS_PATH);
        std::fs::write(keys_path, key.public_pem()).unwrap();

        let release = tempfile::tempdir().unwrap();
        let path = release.path().join("swarm-1.1.0.tar");
        std::fs::write(&path, "abc").unwrap();
        let sign = |key: &TemporaryKey| {
            let packages = [("swarm-1.1.0.tar", swarm_release::Format::Tar)];
            key.sign_directory(release.path(), "1.1.0", "1.0.0", &packages).unwrap();
        };
        let open = async || {
            let mut packages = Packages::find(&path).unwrap();
            packages.require_signature(&prefix.path().join("bin")).unwrap();
            packages.candidates[0].read().await
        };

        assert!(matches!(open().await, Err(PackageError::Unsigned { .. })));
        sign(&TemporaryKey::generate());
        assert!(matches!(open().await, Err(PackageError::Release(ReleaseError::Signature { .. }))));
        sign(&key);
        open().await.unwrap();
        std::fs::write(&path, "abd").unwrap();
        assert!(matches!(open().await, Err(PackageError::Release(ReleaseError::Modified(_)))));
    }

    #[test]
    fn selects_by_architecture_and_package_manager() {
        let names = [
            "swarmd_1.0_amd64.deb",
            "swarmd_1.0_arm64.deb",
            "swarmd-1.0-1.x86_64.rpm",
            "swarm-1.0-x86_64.tar.gz",
            "swarm-1.0-x86_64-debug.tar.gz",
        ];
        assert_eq!(select(&names, "aarch64", true).unwrap(), Path::new(names[1]));
        assert_eq!(select(&names, "x86_64", false).unwrap(), Path::new(names[3]));
        let error = |names: &[&str], architecture, has_dpkg| {
            select(names, architecture, has_dpkg).unwrap_err().to_string()
        };
        assert!(error(&names, "aarch64", false).contains("cannot install"));
        assert!(error(&names, "riscv64", true).contains("not supported"));
        assert!(error(&names[..1], "aarch64", true).contains("provides no package"));
        assert!(error(&[names[0], "swarmd_2_amd64.deb"], "x86_64", true).contains("several"));
        assert!(error(&["notes.txt"], "x86_64", true).starts_with("expected a .deb"));
    }
}
