//! External systems whose calls all fail.

use std::path::Path;

use futures::future::BoxFuture;
use swarm_backup::{BackupReader, RepositoryClient, RepositoryError, StorageKind};
use swarm_control::image_query::ImageQuery;
use swarm_notifications::{NotificationSender, SendError};
use swarm_registry::ImageRegistry;
use swarm_trust::ImageVerifier;
use swarm_trust::scanner::{ByteStream, Scanner, ScannerHost};

use super::*;

pub struct Offline;

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn fail<T>() -> Outcome<T> {
    Err("this manager is offline".into())
}

impl Scanner for Offline {
    fn create_sbom<'a>(
        &'a self,
        _: &'a ScannerConfig,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Outcome<Vec<u8>>> {
        Box::pin(async move { fail() })
    }

    fn match_sbom<'a>(
        &'a self,
        _: &'a ScannerConfig,
        _: Vec<u8>,
    ) -> BoxFuture<'a, Outcome<ScanReport>> {
        Box::pin(async move { fail() })
    }
}

impl ScannerHost for Offline {
    fn store_file(&self, _: ByteStream) -> BoxFuture<'_, Outcome<ScannerFile>> {
        Box::pin(async move { fail() })
    }

    fn open_file<'a>(&'a self, _: &'a ScannerFile) -> BoxFuture<'a, Outcome<ByteStream>> {
        Box::pin(async move { fail() })
    }

    fn list_files(&self) -> BoxFuture<'_, Outcome<Vec<String>>> {
        Box::pin(async move { fail() })
    }

    fn remove_unused<'a>(&'a self, _: &'a ScannerConfig) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move { fail() })
    }

    fn store_image<'a>(&'a self, _: &'a ImageQuery) -> BoxFuture<'a, Outcome<ScannerTool>> {
        Box::pin(async move { fail() })
    }

    fn tool_version<'a>(
        &'a self,
        _: &'static str,
        _: &'a ScannerTool,
    ) -> BoxFuture<'a, Outcome<String>> {
        Box::pin(async move { fail() })
    }

    fn install_database<'a>(
        &'a self,
        _: &'a ScannerTool,
        _: &'a ScannerFile,
    ) -> BoxFuture<'a, Outcome<ScanDatabase>> {
        Box::pin(async move { fail() })
    }

    fn download_database<'a>(
        &'a self,
        _: &'a str,
        _: Option<&'a ScanDatabase>,
    ) -> BoxFuture<'a, Outcome<Option<ScannerFile>>> {
        Box::pin(async move { fail() })
    }

    fn scan_archive<'a>(
        &'a self,
        _: &'a ScannerConfig,
        _: String,
        _: ScanOutput,
        _: ByteStream,
    ) -> BoxFuture<'a, Outcome<ScanImageResponse>> {
        Box::pin(async move { fail() })
    }
}

impl RepositoryClient for Offline {
    fn list_volumes<'a>(&'a self, _: &'a BackupRepository) -> BoxFuture<'a, Outcome<Vec<String>>> {
        Box::pin(async move { fail() })
    }

    fn examine_storage<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Outcome<StorageKind>> {
        Box::pin(async move { fail() })
    }

    fn list_backups<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, RepositoryError>> {
        Box::pin(async move { Err(std::io::Error::other("offline").into()) })
    }

    fn back_up<'a>(
        &'a self,
        _: &'a BackupRepository,
        _: &'a Path,
    ) -> BoxFuture<'a, Outcome<Backup>> {
        Box::pin(async move { fail() })
    }

    fn download<'a>(
        &'a self,
        _: &'a BackupRepository,
        _: &'a str,
        _: &'a Path,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move { fail() })
    }

    fn forget<'a>(&'a self, _: &'a BackupRepository, _: u32) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move { fail() })
    }
}

impl BackupReader for Offline {
    fn read<'a>(&'a self, _: &'a Node, _: BackupRepository) -> BoxFuture<'a, Outcome<Vec<Backup>>> {
        Box::pin(async move { fail() })
    }
}

impl ImageVerifier for Offline {
    fn verify<'a>(&'a self, _: &'a ImageQuery, _: &'a TrustPolicy) -> BoxFuture<'a, ImageEvidence> {
        Box::pin(async move { ImageEvidence::default() })
    }
}

impl ImageRegistry for Offline {
    fn list_tags<'a>(&'a self, _: &'a ImageQuery) -> BoxFuture<'a, Outcome<Vec<String>>> {
        Box::pin(async move { fail() })
    }

    fn digest<'a>(&'a self, _: &'a ImageQuery) -> BoxFuture<'a, Outcome<String>> {
        Box::pin(async move { fail() })
    }

    fn platforms<'a>(&'a self, _: &'a ImageQuery) -> BoxFuture<'a, Outcome<Vec<Platform>>> {
        Box::pin(async move { fail() })
    }
}

impl NotificationSender for Offline {
    fn send<'a>(
        &'a self,
        _: &'a NotificationTarget,
        _: &'a Notification,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move { fail().map_err(|error| SendError::Unavailable(error.to_string())) })
    }
}
