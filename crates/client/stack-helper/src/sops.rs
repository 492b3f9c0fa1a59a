//! Generates age keys and decrypts SOPS files. A process receives only the keys that its request
//! may use.
#![forbid(unsafe_code)]

use std::io;

use swarm_git::protocol::Channel;
use swarm_sops::{Key, Options};
use swarm_stack_source::SourceError;
use swarm_stack_source::sops::{
    DecryptRequest, DecryptResponse, EncryptedFile, FileError, KeyPair,
};

/// Responds with a new key.
pub fn serve_key() -> io::Result<()> {
    let mut channel = Channel::open()?;
    channel.read::<()>()?;

    let key = Key::generate();
    let pair = KeyPair { recipient: key.recipient().to_owned(), private_key: key.expose() };
    channel.respond(&Ok(pair))
}

/// Serves one [`DecryptRequest`].
pub fn serve_decrypt() -> io::Result<()> {
    let mut channel = Channel::open()?;
    let DecryptRequest { private_keys, files } = channel.read()?;

    let keys: Result<Vec<Key>, _> = private_keys.iter().map(|key| key.parse()).collect();
    let response = match keys {
        Ok(keys) => Ok(decrypt(&files, &keys)),
        Err(error) => Err(SourceError::internal("read the keys", error)),
    };
    channel.respond(&response)
}

fn decrypt(files: &[EncryptedFile], keys: &[Key]) -> DecryptResponse {
    let mut plaintexts = Vec::new();
    for (index, file) in files.iter().enumerate() {
        let options = Options { file_name: &file.name, extract: &file.extract };
        match swarm_sops::decrypt(&file.text, keys, options) {
            Ok(plaintext) => plaintexts.push(plaintext),
            Err(error) => {
                return Err(FileError { index, line: error.line, message: error.kind.to_string() });
            }
        }
    }
    Ok(plaintexts)
}
