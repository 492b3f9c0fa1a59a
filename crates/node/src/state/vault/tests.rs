use std::fs::File;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use swarm_api::NodeRole;
use swarm_ca::{Root, new_csr};
use tempfile::TempDir;

use super::*;

const SECRETS: &[&str] = &["a", "b"];

fn open_vault(dir: &TempDir) -> Vault {
    Vault::new(dir.path(), &dir.path().join("certificates"), SECRETS)
}

/// Returns a manager identity for a new cluster.
pub(in crate::state) fn identity() -> Identity {
    let now = SystemTime::now();
    let root = Root::generate("c1", now).unwrap();
    let (key, csr) = new_csr().unwrap();
    let hour = Duration::from_secs(3600);
    let pem = root.issue_node_cert(&csr, "n1", NodeRole::Manager, "c1", hour, now).unwrap();
    Identity::new(pem, key, root.certificate_pem().to_owned()).unwrap()
}

fn populated_dir() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let vault = open_vault(&dir);
    vault.save_identity(&identity()).unwrap();
    vault.write("a", b"hunter2").unwrap();
    vault.write("b", b"hunter3").unwrap();
    dir
}

/// Returns whether any file contains a plaintext secret or private key.
fn has_plaintext(dir: &TempDir) -> bool {
    let mut dirs = vec![dir.path().to_owned()];
    let mut leaked = false;
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
                continue;
            }
            let text = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
            leaked |= text.contains("hunter") || text.contains("PRIVATE KEY");
        }
    }
    leaked
}

fn assert_readable(vault: &Vault) {
    assert_eq!(&**vault.read("a").unwrap().unwrap(), b"hunter2");
    assert_eq!(&**vault.read("b").unwrap().unwrap(), b"hunter3");
    let identity = vault.identity().unwrap();
    assert!(
        matches!(identity, Some(StoredIdentity::Unlocked(identity)) if identity.key_pem.contains(
            "PRIVATE"))
    );
}

#[test]
fn locked_secrets_require_unlock_key() {
    let dir = populated_dir();
    let (key, other) = (UnlockKey::generate().unwrap(), UnlockKey::generate().unwrap());
    let vault = open_vault(&dir);
    assert!(has_plaintext(&dir) && !vault.is_locked().unwrap());
    vault.set_autolock(3, Some(&key)).unwrap();
    assert_readable(&vault);
    assert!(!has_plaintext(&dir) && !vault.is_locked().unwrap());

    // Simulate a restart.
    let vault = open_vault(&dir);
    assert!(vault.is_locked().unwrap());
    assert_eq!(vault.version().unwrap(), 3);
    assert!(matches!(vault.read("a"), Err(VaultError::Locked)));
    assert!(
        matches!(vault.identity().unwrap(), Some(StoredIdentity::Locked(i)) if i.node_id == "n1")
    );
    assert!(matches!(vault.unlock(&other), Err(VaultError::InvalidKey)));
    assert!(vault.is_locked().unwrap());
    vault.unlock(&key).unwrap();
    assert_readable(&vault);
    vault.write("a", b"hunter2").unwrap();
    assert!(!has_plaintext(&dir), "secrets written with autolock enabled should be wrapped");

    vault.set_autolock(4, None).unwrap();
    assert_readable(&vault);
    assert_readable(&open_vault(&dir));
}

#[test]
fn new_unlock_key_invalidates_old_key() {
    let dir = populated_dir();
    let (first, second) = (UnlockKey::generate().unwrap(), UnlockKey::generate().unwrap());
    let vault = open_vault(&dir);
    vault.set_autolock(1, Some(&first)).unwrap();
    vault.set_autolock(2, Some(&second)).unwrap();
    assert_readable(&vault);
    let vault = open_vault(&dir);
    assert!(matches!(vault.unlock(&first), Err(VaultError::InvalidKey)));
    vault.unlock(&second).unwrap();
    assert_readable(&vault);
}

#[test]
fn interrupted_key_change_is_completed_later() {
    let (first, second) = (UnlockKey::generate().unwrap(), UnlockKey::generate().unwrap());
    // Interrupt the change by creating a directory at the path of a temporary file.
    for blocked in ["a.part", "b.part", "certificates/swarm-node.pem.part"] {
        for (from, to) in
            [(Some(&first), Some(&second)), (Some(&first), None), (None, Some(&second))]
        {
            let dir = populated_dir();
            let vault = open_vault(&dir);
            vault.set_autolock(1, from).unwrap();
            let obstacle = dir.path().join(blocked);
            fs::create_dir_all(obstacle.join("x")).unwrap();
            assert!(vault.set_autolock(2, to).is_err(), "{blocked}");
            fs::remove_dir_all(&obstacle).unwrap();
            // After a restart, the key that wraps the lock file unlocks all secrets.
            let vault = open_vault(&dir);
            if vault.is_locked().unwrap() {
                vault.unlock(to.unwrap_or(&first)).unwrap();
            }
            assert_readable(&vault);
            vault.set_autolock(2, to).unwrap();
            assert_eq!(has_plaintext(&dir), to.is_none(), "{blocked}");
            let vault = open_vault(&dir);
            if let Some(key) = to {
                vault.unlock(key).unwrap();
            }
            assert_readable(&vault);
        }
    }
}

/// Delays all writes of `name` until the result is dropped, like a slow disk.
pub(in crate::state) fn stall_writes(dir: &Path, name: &str) -> File {
    let temp = File::create(dir.join(format!("{name}.part"))).unwrap();
    temp.lock().unwrap();
    temp
}

#[test]
fn identity_saved_while_autolock_is_being_disabled_is_readable() {
    let dir = populated_dir();
    let vault = open_vault(&dir);
    vault.set_autolock(1, Some(&UnlockKey::generate().unwrap())).unwrap();
    let renewed = identity();

    thread::scope(|scope| {
        // Stop the change between unwrapping the secrets and deleting the lock key.
        let stall = stall_writes(dir.path(), LOCK_KEYS_FILE);
        scope.spawn(|| vault.set_autolock(2, None).unwrap());
        let deadline = Instant::now() + Duration::from_secs(60);
        while open_vault(&dir).is_locked().unwrap() {
            assert!(Instant::now() < deadline, "the secrets were not unwrapped");
            thread::sleep(Duration::from_millis(5));
        }

        // The renewal has to wait for the change. Give it time to finish if it does not.
        let (saved, has_saved) = mpsc::sync_channel(1);
        scope.spawn(|| {
            vault.save_identity(&renewed).unwrap();
            drop(saved);
        });
        let _: Result<(), _> = has_saved.recv_timeout(Duration::from_millis(500));
        drop(stall);
    });

    let Some(StoredIdentity::Unlocked(stored)) = open_vault(&dir).identity().unwrap() else {
        panic!("the node's key is wrapped by a deleted lock key");
    };
    assert_eq!(stored.certificate_pem, renewed.certificate_pem);
}

#[test]
fn identity_saved_after_a_failure_to_disable_autolock_is_readable() {
    let dir = populated_dir();
    let vault = open_vault(&dir);
    vault.set_autolock(1, Some(&UnlockKey::generate().unwrap())).unwrap();

    // A write can fail after it has replaced the file, when it syncs the directory.
    let obstacle = dir.path().join(format!("{LOCK_KEYS_FILE}.part"));
    fs::create_dir(&obstacle).unwrap();
    assert!(vault.set_autolock(2, None).is_err());
    fs::remove_file(dir.path().join(LOCK_KEYS_FILE)).unwrap();

    vault.save_identity(&identity()).unwrap();
    assert_readable(&open_vault(&dir));

    fs::remove_dir(&obstacle).unwrap();
    vault.set_autolock(2, None).unwrap();
    assert_eq!(vault.version().unwrap(), 2);
}

#[test]
fn corrupt_lock_file_fails_only_if_locked() {
    let dir = populated_dir();
    let corrupt = || fs::write(dir.path().join(LOCK_KEYS_FILE), "").unwrap();
    corrupt();
    let vault = open_vault(&dir);
    assert_eq!(vault.version().unwrap(), 0);
    let key = UnlockKey::generate().unwrap();
    vault.set_autolock(1, Some(&key)).unwrap();
    corrupt();
    assert!(matches!(open_vault(&dir).unlock(&key), Err(VaultError::Corrupt(_))));
    // A vault that has the keys in memory rewrites the file.
    vault.set_autolock(2, Some(&key)).unwrap();
    let vault = open_vault(&dir);
    vault.unlock(&key).unwrap();
    assert_readable(&vault);
}
