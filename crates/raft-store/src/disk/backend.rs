//! The choice of the database that keeps the log.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::database::LogBackend;
use super::redb;
#[cfg(feature = "sled")]
use super::sled;

/// Which database keeps the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backend {
    /// Loses nothing that it acknowledged.
    #[default]
    Redb,
    /// In our tests it lost acknowledged writes at power cuts, and a kill while it recovers can
    /// leave a folder that never opens again. For comparison only.
    #[cfg(feature = "sled")]
    Sled,
}

impl Backend {
    /// Name of its file or folder.
    pub(crate) fn file_name(self) -> &'static str {
        match self {
            Backend::Redb => redb::FILE,
            #[cfg(feature = "sled")]
            Backend::Sled => sled::DIR,
        }
    }
}

/// Opens, or creates, the database in `dir`.
pub(crate) fn open(kind: Backend, dir: &Path) -> io::Result<Arc<dyn LogBackend>> {
    match kind {
        Backend::Redb => Ok(Arc::new(redb::Redb::open(dir)?)),
        #[cfg(feature = "sled")]
        Backend::Sled => Ok(Arc::new(sled::Sled::open(dir)?)),
    }
}
