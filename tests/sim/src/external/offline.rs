//! The external systems that are not simulated. Their calls all fail.

use futures::future::BoxFuture;
use swarm_backup::BackupReader;
use swarm_control::image_query::ImageQuery;
use swarm_rpc::prelude::*;
use swarm_trust::{ImageVerifier, KeyCodec, KeyMaterial};

pub struct Offline;

pub type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub fn fail<T>() -> Outcome<T> {
    Err("this system is not simulated".into())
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

impl KeyCodec for Offline {
    fn generate(&self) -> BoxFuture<'_, Outcome<KeyMaterial>> {
        Box::pin(async move { fail() })
    }

    fn decode(&self, _: KeyFile) -> BoxFuture<'_, Outcome<KeyMaterial>> {
        Box::pin(async move { fail() })
    }

    fn validate_trusted_root(&self, _: &[u8]) -> Outcome<()> {
        fail()
    }
}
