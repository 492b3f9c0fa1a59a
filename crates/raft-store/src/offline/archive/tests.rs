use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, Secret, SecretSpec};

use super::*;
use crate::{Store, StoreError};

const KEY: [u8; 32] = [5; 32];

async fn populated_view(secret_count: usize, secret_bytes: usize) -> View {
    let store = Store::standalone();
    for n in 0..secret_count {
        let annotations = Some(Annotations { name: format!("s{n}"), ..Annotations::default() });
        let spec = SecretSpec {
            annotations,
            data: b"correct horse ".repeat(secret_bytes / 14 + 1),
            ..Default::default()
        };
        let secret = Secret { id: format!("id{n}"), spec: Some(spec), ..Secret::default() };
        let result = store.transact(UnixTime::from_nanos(1), |tx| tx.create(secret.clone())).await;
        result.map_err(|e: StoreError| e).unwrap();
    }
    store.view()
}

fn test_meta() -> ArchiveMeta {
    let member = Member { raft_id: 9, node_id: IdBuf::new("m1"), addr: "m1:2377".into() };
    ArchiveMeta { index: 0, term: 3, saved_at: UnixTime::from_nanos(77), members: vec![member] }
}

fn archive_bytes(view: &View) -> Vec<u8> {
    let mut file = Vec::new();
    let emit = |chunk: &[u8]| {
        file.extend_from_slice(chunk);
        Ok(())
    };
    write_archive(view, &test_meta(), &KEY, emit).unwrap();
    file
}

#[tokio::test]
async fn archive_round_trips_and_is_encrypted() {
    // Large enough to span multiple chunks.
    let view = populated_view(3, CHUNK_BYTES).await;
    let file = archive_bytes(&view);
    assert!(!file.windows(13).any(|w| w == b"correct horse"));
    let (meta, tables) = read_archive(&*file, &KEY).unwrap();
    assert_eq!(meta, ArchiveMeta { index: view.version(), ..test_meta() });
    assert!(tables.all::<Secret>().eq(view.all::<Secret>()));
    assert_eq!(tables.version(), view.version());
}

#[tokio::test]
async fn detects_bit_flips_and_truncation() {
    let file = archive_bytes(&populated_view(2, 10).await);
    for position in 0..file.len() {
        let mut corrupted = file.clone();
        corrupted[position] ^= 0x10;
        assert!(read_archive(&*corrupted, &KEY).is_err(), "byte {position}");
        assert!(read_archive(&file[..position], &KEY).is_err(), "truncated at {position}");
    }
    let longer = [&file[..], b"x"].concat();
    assert!(matches!(read_archive(&*longer, &KEY), Err(ArchiveError::Corrupted(_))));
}

#[tokio::test]
async fn distinguishes_wrong_key_from_invalid_format() {
    let file = archive_bytes(&populated_view(1, 10).await);
    let error = read_archive(&*file, &[6; 32]).unwrap_err().to_string();
    assert!(error.contains(&archive_key_id(&KEY)), "{error}");
    assert!(error.contains(&archive_key_id(&[6; 32])), "{error}");
    assert!(matches!(read_archive(&b"hello"[..], &KEY), Err(ArchiveError::InvalidFormat)));
}
