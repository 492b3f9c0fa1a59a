//! The two interpretations of a Dockerfile.

/// Selects which of Docker's builders a build is compatible with. Both accept the same syntax.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Builds the stages that the target requires, concurrently.
    #[default]
    BuildKit,
    /// Builds every stage up to the target, in order, and stores each as an image. `ENV` overrides
    /// `ARG`, `RUN` mounts the image's volumes, and a changed instruction invalidates the cache of
    /// all later ones.
    Classic {
        /// Keeps the containers of `RUN` instructions that succeed.
        keep_successful: bool,
        /// Keeps the container of a `RUN` instruction that fails.
        keep_failed: bool,
    },
}

impl Dialect {
    pub(crate) fn is_classic(self) -> bool {
        self != Self::BuildKit
    }

    /// Returns whether the container of a `RUN` instruction is kept after it exits with `code`.
    pub(crate) fn keeps_container(self, code: i32) -> bool {
        match self {
            Self::BuildKit => false,
            Self::Classic { keep_successful, .. } if code == 0 => keep_successful,
            Self::Classic { keep_failed, .. } => keep_failed,
        }
    }
}
