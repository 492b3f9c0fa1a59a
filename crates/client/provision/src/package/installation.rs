//! Builds an archive from the locally installed binaries, in the layout of a release archive but
//! without man pages and shell completions.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use tar::{Builder, Header};
use tempfile::TempPath;

use crate::error::PackageError;

/// Top-level directory of the archive.
const ROOT: &str = "swarm";
const WRITE_BUFFER_SIZE: usize = 1 << 20;

/// Embeds a file of the `deploy` directory.
macro_rules! deployed {
    ($name:literal) => {
        include_str!(concat!("../../../../../deploy/", $name))
    };
}

/// Path, mode and content of the files other than binaries.
const FILES: &[(&str, u32, &str)] = &[
    ("install.sh", 0o755, deployed!("install.sh")),
    ("share/swarm/docker-stub", 0o755, deployed!("docker-stub")),
    ("share/swarm/ufw-profile", 0o644, deployed!("firewall/ufw-profile")),
    ("share/swarm/firewalld-service.xml", 0o644, deployed!("firewall/firewalld-service.xml")),
    ("lib/systemd/system/swarmd.service", 0o644, deployed!("systemd/swarmd.service")),
    ("lib/systemd/system/swarmd-boot.service", 0o644, deployed!("systemd/swarmd-boot.service")),
    (
        "lib/systemd/system/swarmd-shutdown.service",
        0o644,
        deployed!("systemd/swarmd-shutdown.service"),
    ),
];

/// Files that are copied if the local installation has them, relative to its prefix. Without the
/// keys, the new node could not verify an upgrade.
const INSTALLED_FILES: [&str; 3] = [
    swarm_release::INSTALLED_KEYS_PATH,
    "share/doc/swarm/LICENSE",
    "share/doc/swarm/THIRD-PARTY-LICENSES.txt",
];

/// Writes the archive for the binaries in `dir` to a temporary file. Performs blocking I/O.
pub fn archive(dir: &Path) -> Result<TempPath, PackageError> {
    write_archive(dir).map_err(|source| PackageError::Archive { dir: dir.to_owned(), source })
}

fn write_archive(dir: &Path) -> io::Result<TempPath> {
    let (file, path) = tempfile::Builder::new().suffix(".tar").tempfile()?.into_parts();
    let mut archive = Builder::new(BufWriter::with_capacity(WRITE_BUFFER_SIZE, file));

    for &(name, mode, content) in FILES {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(mode);
        archive.append_data(&mut header, format!("{ROOT}/{name}"), content.as_bytes())?;
    }

    for entry in dir.read_dir()? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str()
            && is_binary_name(name)
        {
            archive.append_path_with_name(entry.path(), format!("{ROOT}/bin/{name}"))?;
        }
    }

    let prefix = dir.parent().unwrap_or(dir);
    for name in INSTALLED_FILES.into_iter().filter(|name| prefix.join(name).is_file()) {
        archive.append_path_with_name(prefix.join(name), format!("{ROOT}/{name}"))?;
    }

    archive.into_inner()?.flush()?;
    Ok(path)
}

/// Returns whether `name` is that of the daemon, the client or a helper such as `swarmd-stack`.
fn is_binary_name(name: &str) -> bool {
    match name.strip_prefix("swarmd-") {
        Some(helper) => helper.bytes().all(|byte| byte.is_ascii_lowercase()),
        None => matches!(name, "swarmd" | "swarmctl"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_every_systemd_unit() {
        let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../deploy/systemd");
        for unit in units.read_dir().unwrap() {
            let path = format!("lib/systemd/system/{}", unit.unwrap().file_name().display());
            assert!(FILES.iter().any(|(name, ..)| *name == path), "{path} is missing");
        }
    }

    #[test]
    fn includes_trusted_keys() {
        let prefix = tempfile::tempdir().unwrap();
        for dir in ["bin", "share/swarm"] {
            std::fs::create_dir_all(prefix.path().join(dir)).unwrap();
        }
        std::fs::write(prefix.path().join(swarm_release::INSTALLED_KEYS_PATH), "keys").unwrap();

        let path = archive(&prefix.path().join("bin")).unwrap();

        let mut archive = tar::Archive::new(std::fs::File::open(&path).unwrap());
        archive.unpack(prefix.path()).unwrap();
        assert!(prefix.path().join("swarm/share/swarm/release-keys.pem").exists());
    }

    #[test]
    fn selects_only_binaries() {
        assert!(["swarmd", "swarmctl", "swarmd-shim"].into_iter().all(is_binary_name));
        assert!(!["swarmd.d", "swarmd-shim.d", "swarmd-1.rpm"].into_iter().any(is_binary_name));
    }
}
