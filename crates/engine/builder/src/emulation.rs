//! Detects whether this node can run commands for other architectures through an emulator
//! registered with `binfmt_misc`.

use std::path::Path;

use swarm_image::Platform;

use crate::error::{BuildError, Result};

/// Directory of the registered `binfmt_misc` handlers.
const BINFMT_DIR: &str = "/proc/sys/fs/binfmt_misc";
/// OCI architecture names and their QEMU equivalents.
const QEMU_ARCHES: [(&str, &str); 9] = [
    ("amd64", "x86_64"),
    ("arm64", "aarch64"),
    ("386", "i386"),
    ("arm", "arm"),
    ("loong64", "loongarch64"),
    ("mips64le", "mips64el"),
    ("ppc64le", "ppc64le"),
    ("riscv64", "riscv64"),
    ("s390x", "s390x"),
];
/// Flag indicating that the kernel opened the emulator at registration, so the image need not
/// contain it.
const FIX_BINARY_FLAG: char = 'F';

/// Returns the platforms that this node can run, starting with the host platform.
pub async fn supported_platforms() -> Vec<Platform> {
    let host = Platform::host();
    let mut supported = vec![host.clone()];
    for (architecture, _) in QEMU_ARCHES {
        let other =
            Platform { os: host.os.clone(), architecture: architecture.to_owned(), variant: None };
        if !is_same_platform(&other, &host) && check_can_run(&other).await.is_ok() {
            supported.push(other);
        }
    }
    supported
}

/// Returns whether two platforms have the same OS and architecture.
pub fn is_same_platform(a: &Platform, b: &Platform) -> bool {
    (&a.os, &a.architecture) == (&b.os, &b.architecture)
}

/// Fails with an installation hint if this node cannot run commands for `platform`.
pub async fn check_can_run(platform: &Platform) -> Result<()> {
    let host = Platform::host();
    let architectures = (host.architecture.as_str(), platform.architecture.as_str());
    let is_32_bit_compatible = matches!(architectures, ("amd64", "386") | ("arm64", "arm"))
        && swarm_engine::cpu::supports_32_bit();
    if is_same_platform(platform, &host) || (platform.os == host.os && is_32_bit_compatible) {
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
         qemu-user-static, or add a node of that platform to the swarm"
    )))
}

/// Returns whether a `binfmt_misc` handler is enabled and works inside containers.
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
        assert!(check_can_run(&Platform::host()).await.is_ok());
        assert_eq!(supported_platforms().await.first(), Some(&Platform::host()));
        let error = check_can_run(&"linux/none".parse().unwrap()).await.unwrap_err().to_string();
        assert!(error.contains("linux/none") && error.contains("qemu-user-static"), "{error}");
    }
}
