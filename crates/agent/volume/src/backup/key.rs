//! Key files, which contain the master key encrypted with a password.

use rustic_core::FileType;
use rustic_core::repofile::{KeyFile, MasterKey};

use super::backend::Backend;
use super::cipher::{Cipher, hash, random_bytes};
use super::error::{Result, corrupt, other};

/// N, r and p of scrypt for new keys. OWASP rates them as equal to the library's, which need 128
/// MiB instead of 32 MiB.
const SCRYPT_PARAMS: (u32, u32, u32) = (1 << 15, 8, 3);
/// Maximum product of N and r in an existing key, which corresponds to 256 MiB.
const MAX_SCRYPT_BLOCKS: u32 = 1 << 21;
/// Maximum r and p in an existing key.
const MAX_SCRYPT_FACTOR: u32 = 256;
/// Maximum number of keys to try, as in restic.
const MAX_KEYS: usize = 20;

/// Returns the master key, or `None` if no key file matches the password.
pub fn find(backend: &Backend, password: &str) -> Result<Option<MasterKey>> {
    // An invalid key file is an error only if no other one matches.
    let mut result = Ok(None);
    for (id, _) in backend.files(FileType::Key)?.into_iter().take(MAX_KEYS) {
        let data = backend.read(FileType::Key, &id, None)?;
        let file = match serde_json::from_slice::<KeyFile>(&data) {
            Ok(file) if is_supported(&file) && hash(&data) == id => file,
            _ => {
                result = Err(corrupt(format_args!("invalid key file {id}")));
                continue;
            }
        };

        if let Some(json) = derive(&file, password)?.decrypt(&file.data) {
            return serde_json::from_slice(&json).map_err(|_| corrupt("invalid master key"));
        }
    }
    result
}

/// Generates a master key and stores it in a new key file.
pub fn create(backend: &Backend, password: &str) -> Result<MasterKey> {
    let key = MasterKey::new();
    let (n, r, p) = SCRYPT_PARAMS;
    let mut file = KeyFile {
        hostname: None,
        username: None,
        created: None,
        kdf: "scrypt".to_owned(),
        n,
        r,
        p,
        data: Vec::new(),
        salt: random_bytes::<64>()?.into(),
    };
    let cipher = derive(&file, password)?;
    file.data = cipher.encrypt(&serde_json::to_vec(&key).map_err(other)?)?;

    let data = serde_json::to_vec(&file).map_err(other)?;
    backend.write(FileType::Key, &hash(&data), data.into())?;
    Ok(key)
}

/// Returns whether deriving the key takes a bounded amount of memory and time.
fn is_supported(file: &KeyFile) -> bool {
    file.n.is_power_of_two()
        && file.n.saturating_mul(file.r) <= MAX_SCRYPT_BLOCKS
        && file.r.max(file.p) <= MAX_SCRYPT_FACTOR
}

fn derive(file: &KeyFile, password: &str) -> Result<Cipher> {
    let key = file.kdf_key(&password).map_err(|_| corrupt("invalid scrypt parameters"))?;
    let (encrypt, mac_k, mac_r) = key.to_keys();
    Cipher::new(&encrypt, &mac_k, &mac_r)
}
