use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::storage::{NODE_FILE, StoredIdentity};
use super::*;
use crate::{Root, WrapKey};

const HOUR: Duration = Duration::from_secs(3600);

fn identity(root: &Root, node: &str, now: SystemTime) -> Identity {
    let (key, csr) = new_csr().unwrap();
    let pem = root.issue_node_cert(&csr, node, NodeRole::Worker, "c1", HOUR, now).unwrap();
    Identity::new(pem, key, root.certificate_pem().to_owned()).unwrap()
}

#[test]
fn identity_round_trips_and_protects_key() {
    let now = SystemTime::now();
    let root = Root::generate("c1", now).unwrap();
    let identity = identity(&root, "n1", now);
    let dir = tempfile::tempdir().unwrap();
    assert!(Identity::load(dir.path()).unwrap().is_none());
    identity.save(dir.path()).unwrap();
    let loaded = Identity::load(dir.path()).unwrap().unwrap();
    assert_eq!((loaded.node_id.as_str(), loaded.role), ("n1", NodeRole::Worker));
    let mode = fs::metadata(dir.path().join(NODE_FILE)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let key = identity.key_pem.lines().nth(1).unwrap();
    let output = format!("{loaded:?}");
    assert!(!output.contains("PRIVATE") && !output.contains(key), "{output}");
}

#[test]
fn locked_key_requires_matching_wrap_key() {
    let now = SystemTime::now();
    let original = identity(&Root::generate("c1", now).unwrap(), "n1", now);
    let dir = tempfile::tempdir().unwrap();
    let (lock, other) = (WrapKey::generate().unwrap(), WrapKey::generate().unwrap());
    original.save_locked(dir.path(), Some(&lock)).unwrap();
    let file = fs::read_to_string(dir.path().join(NODE_FILE)).unwrap();
    assert!(!file.contains("PRIVATE"), "{file}");
    assert!(matches!(Identity::load(dir.path()), Err(CaError::Locked)));
    let stored = Identity::load_locked(dir.path(), std::slice::from_ref(&other)).unwrap();
    let Some(StoredIdentity::Locked(subject)) = stored else { panic!("{stored:?}") };
    assert_eq!((subject.node_id.as_str(), subject.cluster_id.as_str()), ("n1", "c1"));
    let stored = Identity::load_locked(dir.path(), &[other, lock]).unwrap();
    let Some(StoredIdentity::Unlocked(opened)) = stored else { panic!("{stored:?}") };
    assert_eq!(*opened.key_pem, *original.key_pem);
    assert!(opened.received_at >= original.received_at);
    opened.save(dir.path()).unwrap();
    assert!(Identity::load(dir.path()).unwrap().is_some());
}

#[test]
fn rejects_mismatched_key_without_leaking_key() {
    let now = SystemTime::now();
    let root = Root::generate("c1", now).unwrap();
    let current = identity(&root, "n1", now);
    let (other, _) = new_csr().unwrap();
    let pem = current.certificate_pem.clone();
    let error = Identity::new(pem.clone(), other.clone(), current.root_pem.clone()).unwrap_err();
    let corrupt = Zeroizing::new(other.replace("PRIVATE KEY", "PRIVATE SECRET"));
    let parse_error = Identity::new(pem, corrupt, current.root_pem.clone()).unwrap_err();
    let body = other.lines().nth(1).unwrap();
    for output in [format!("{error} {error:?}"), format!("{parse_error} {parse_error:?}")] {
        assert!(!output.contains(body), "{output}");
    }
}

#[test]
fn expiry_accounts_for_clock_offset() {
    let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    let root = Root::generate("c1", now).unwrap();
    // The lifetime is one hour even if the local clock is a day ahead or behind.
    for local in [now, now + MAX_SKEW, now - MAX_SKEW] {
        let identity = identity(&root, "n1", now).with_received_at(local);
        assert_eq!(identity.renewal_time(0.5), local + HOUR / 2);
        assert!(!identity.is_expired(local) && !identity.is_expired(local + HOUR));
        assert!(identity.is_expired(local + HOUR + Duration::from_secs(1)));
    }
    // An identity restored from a backup much later.
    let copied = identity(&root, "n1", now).with_received_at(now + HOUR * 1000);
    assert!(
        copied.renewal_time(1.0) <= now + MAX_SKEW + HOUR && copied.is_expired(now + HOUR * 1000)
    );
}

#[test]
fn renewal_requires_same_node_and_trusted_root() {
    let now = SystemTime::now();
    let (root, foreign) = (Root::generate("c1", now).unwrap(), Root::generate("c1", now).unwrap());
    let current = identity(&root, "n1", now);
    assert!(current.validate_renewal(identity(&root, "n1", now)).is_ok());
    let message = current.validate_renewal(identity(&root, "n2", now)).unwrap_err().to_string();
    assert!(message.contains("for node n2 of swarm c1, but this is node n1"), "{message}");
    let forged = identity(&foreign, "n1", now).with_roots(root.certificate_pem()).unwrap();
    assert!(current.validate_renewal(forged).is_err());
}

#[test]
fn tls_info_reports_roots_and_issuer() {
    let now = SystemTime::now();
    let (old, new) = (Root::generate("c1", now).unwrap(), Root::generate("c1", now).unwrap());
    let identity = identity(&new, "n1", now);
    assert_eq!(identity.issuer_digest(), new.digest());
    let both = format!("{}{}", old.certificate_pem(), new.certificate_pem());
    let info = identity.with_roots(&both).unwrap().tls_info();
    assert_eq!((info.trust_roots, info.issuer), (vec![old.digest(), new.digest()], new.digest()));
    // None of the trusted root CAs signed the certificate directly.
    assert_eq!(identity.with_roots(old.certificate_pem()).unwrap().issuer_digest(), "");
}
