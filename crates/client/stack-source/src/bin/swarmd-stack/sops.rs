//! Generates age keys and decrypts SOPS files. A process receives only the keys that its request may use.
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
    let keys: Result<Vec<Key>, _> = private_keys.iter().map(|key| key.parse::<Key>()).collect();
    let keys = keys.map_err(|error| SourceError::internal("read the keys", error));
    channel.respond(&keys.map(|keys| decrypt(&files, &keys)))
}

fn decrypt(files: &[EncryptedFile], keys: &[Key]) -> DecryptResponse {
    let decrypt_one = |(index, file): (usize, &EncryptedFile)| {
        let options = Options { file_name: &file.name, extract: &file.extract };
        swarm_sops::decrypt(&file.text, keys, options).map_err(|error| FileError {
            index,
            line: error.line,
            message: error.kind.to_string(),
        })
    };
    files.iter().enumerate().map(decrypt_one).collect()
}
