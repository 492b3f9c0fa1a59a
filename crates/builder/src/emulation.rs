//! Whether this machine can run the commands of images for other processors: the kernel has an emulator start them, if one was
//! registered.

use std::path::Path;

use swarm_engine::image::Platform;

use crate::error::{BuildError, Result};

/// Where the kernel lists what it has others start.
const BINFMT_DIR: &str = "/proc/sys/fs/binfmt_misc";
/// Processors as images call them, and as QEMU does.
const QEMU_ARCHES: [(&str, &str); 8] = [
    ("amd64", "x86_64"),
    ("arm64", "aarch64"),
    ("386", "i386"),
    ("loong64", "loongarch64"),
    ("mips64le", "mips64el"),
    ("ppc64le", "ppc64le"),
    ("riscv64", "riscv64"),
    ("s390x", "s390x"),
];
/// The kernel opened the emulator when it was registered, so that it need not be in the image.
const FIX_BINARY_FLAG: char = 'F';

/// The platforms for which commands can run here, this machine's first.
pub async fn platforms() -> Vec<Platform> {
    let host = Platform::host();
    let mut supported = vec![host.clone()];
    for (architecture, _) in QEMU_ARCHES {
        let (os, architecture) = (host.os.clone(), architecture.to_owned());
        let other = Platform { os, architecture, variant: None };
        if !is_same_platform(&other, &host) && check(&other).await.is_ok() {
            supported.push(other);
        }
    }
    supported
}

/// Whether both are for the same machines.
pub fn is_same_platform(a: &Platform, b: &Platform) -> bool {
    (&a.os, &a.architecture) == (&b.os, &b.architecture)
}

/// Fails unless commands for this platform can run here, and says what is missing.
pub async fn check(platform: &Platform) -> Result<()> {
    let host = Platform::host();
    let is_compat =
        (host.architecture.as_str(), platform.architecture.as_str()) == ("amd64", "386");
    if is_same_platform(platform, &host) || platform.os == host.os && is_compat {
        return Ok(());
    }
    let entry = QEMU_ARCHES.iter().find(|(name, _)| *name == platform.architecture);
    let name = entry.map_or(platform.architecture.as_str(), |(_, name)| name);
    let file = Path::new(BINFMT_DIR).join(format!("qemu-{name}"));
    let handler = tokio::fs::read_to_string(file).await.unwrap_or_default();
    if platform.os == host.os && is_usable(&handler) {
        return Ok(());
    }
    Err(BuildError::Rejected(format!(
        "cannot run commands for {platform}: this node is {host} and has no emulator; install \
         qemu-user-static on it, or add a node of that platform to the swarm"
    )))
}

/// Whether what the kernel tells of an emulator says that it starts programs in containers.
fn is_usable(handler: &str) -> bool {
    let flags = handler.lines().find_map(|line| line.strip_prefix("flags:"));
    handler.starts_with("enabled") && flags.is_some_and(|flags| flags.contains(FIX_BINARY_FLAG))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emulator_requires_fix_binary_flag() {
        let handler = "enabled\ninterpreter /usr/bin/qemu-aarch64-static\nflags: OCF\noffset 0\n";
        assert!(is_usable(handler));
        assert!(!is_usable(&handler.replace("OCF", "OC")));
        assert!(!is_usable(&handler.replace("enabled", "disabled")) && !is_usable(""));
    }

    #[tokio::test]
    async fn unsupported_platform_error_includes_hint() {
        assert!(check(&Platform::host()).await.is_ok());
        assert_eq!(platforms().await.first(), Some(&Platform::host()));
        let error = check(&"linux/none".parse().unwrap()).await.unwrap_err().to_string();
        assert!(error.contains("linux/none") && error.contains("qemu-user-static"), "{error}");
    }
}
