//! Log backend selection.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::database::LogBackend;
use super::redb;
#[cfg(feature = "sled")]
use super::sled;

/// Database that stores the Raft log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backend {
    /// The default backend. Acknowledged writes are durable.
    #[default]
    Redb,
    /// For comparison only. In tests, sled lost acknowledged writes on power loss, and a crash
    /// during recovery can permanently corrupt its directory.
    #[cfg(feature = "sled")]
    Sled,
}

impl Backend {
    /// Returns the name of the database file or directory.
    pub(crate) fn file_name(self) -> &'static str {
        match self {
            Backend::Redb => redb::FILE_NAME,
            #[cfg(feature = "sled")]
            Backend::Sled => sled::DIR,
        }
    }
}

/// Opens or creates the database in `dir`.
pub(crate) fn open(kind: Backend, dir: &Path) -> io::Result<Arc<dyn LogBackend>> {
    match kind {
        Backend::Redb => Ok(Arc::new(redb::Redb::open(dir)?)),
        #[cfg(feature = "sled")]
        Backend::Sled => Ok(Arc::new(sled::Sled::open(dir)?)),
    }
}
