//! CPU variants of a platform, such as `v7` in `linux/arm/v7`. A CPU also runs images of older
//! variants.

use super::{Platform, canonical_architecture};

/// Major and minor version of an instruction set, such as `(8, 2)` for the variant `v8.2`.
type Level = (u32, u32);

impl Platform {
    /// Returns the canonical form, which omits the baseline variant of amd64 and arm64 and includes
    /// the variant of arm. Dockerfiles compare `TARGETPLATFORM` with this form.
    #[must_use]
    pub fn normalized(&self) -> Self {
        let architecture = canonical_architecture(&self.architecture).to_owned();
        let variant = match (architecture.as_str(), self.level()) {
            ("amd64", Some((1, 0))) | ("arm64", Some((8, 0))) => None,
            ("arm" | "arm64", Some((major, 0))) => Some(format!("v{major}")),
            _ => self.variant.clone(),
        };
        Self { os: self.os.clone(), architecture, variant }
    }

    /// Returns the level of this variant, if a CPU of the `target` variant implements it.
    pub(super) fn level_within(&self, target: &Self) -> Option<Level> {
        let level = self.level()?;
        (level <= target.level()?).then_some(level)
    }

    /// Returns the instruction set level. A missing variant is the default of the architecture.
    fn level(&self) -> Option<Level> {
        let Some(variant) = self.variant.as_deref().filter(|variant| !variant.is_empty()) else {
            return match canonical_architecture(&self.architecture) {
                "amd64" => Some((1, 0)),
                "arm64" => Some((8, 0)),
                "arm" => Some((7, 0)),
                _ => None,
            };
        };

        let version = variant.strip_prefix('v').unwrap_or(variant);
        let (major, minor) = version.split_once('.').unwrap_or((version, "0"));
        Some((major.parse().ok()?, minor.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Descriptor, Index, LAYER_TAR};
    use super::*;
    use crate::digest;

    fn platform(text: &str) -> Platform {
        text.parse().unwrap()
    }

    fn select(available: &[&str], target: &str) -> Option<String> {
        let entry = |text: &&str| Descriptor {
            platform: Some(platform(text)),
            ..Descriptor::new(LAYER_TAR, digest::from_bytes(text.as_bytes()), 1)
        };
        let manifests: Vec<Descriptor> = available.iter().map(entry).collect();
        let index = serde_json::json!({"schemaVersion": 2, "manifests": manifests});
        let index: Index = serde_json::from_value(index).unwrap();
        let selected = index.select("image", &platform(target)).ok()?;
        selected.platform.as_ref().map(Platform::to_string)
    }

    #[test]
    fn selects_newest_variant_that_target_implements() {
        for (available, target, expected) in [
            (&["linux/arm64/v9", "linux/arm64"][..], "linux/arm64/v8", Some("linux/arm64")),
            (&["linux/arm64/v9", "linux/arm64/v8"], "linux/arm64", Some("linux/arm64/v8")),
            (&["linux/arm/v7", "linux/arm64/8"], "linux/arm64/v8", Some("linux/arm64/8")),
            (&["linux/arm/v5", "linux/arm/v7", "linux/arm/v6"], "linux/arm", Some("linux/arm/v7")),
            (&["linux/arm/v5", "linux/arm/v6"], "linux/arm/v7", Some("linux/arm/v6")),
            (&["linux/amd64/v3", "linux/amd64/v1"], "linux/amd64", Some("linux/amd64/v1")),
            (&["linux/amd64", "linux/amd64/v2"], "linux/amd64/v3", Some("linux/amd64/v2")),
            (&["linux/s390x", "linux/riscv64"], "linux/riscv64", Some("linux/riscv64")),
            (&["linux/arm64/v9", "linux/amd64"], "linux/arm64/v8", None),
        ] {
            assert_eq!(select(available, target).as_deref(), expected, "{available:?}");
        }
    }

    #[test]
    fn normalizes_variants() {
        for (text, expected) in [
            ("linux/arm64/v8", "linux/arm64"),
            ("linux/aarch64/8", "linux/arm64"),
            ("linux/arm64/v8.2", "linux/arm64/v8.2"),
            ("linux/arm", "linux/arm/v7"),
            ("linux/arm/6", "linux/arm/v6"),
            ("linux/amd64/v1", "linux/amd64"),
            ("linux/amd64/v3", "linux/amd64/v3"),
        ] {
            assert_eq!(platform(text).normalized().to_string(), expected);
        }
    }
}
