//! Generates age keys and decrypts SOPS files for the manager, in the confined `swarmd-stack`
//! process.

use futures::future::BoxFuture;
use swarm_api::text::sanitize::{escape_single_line, truncate_middle};
use swarm_control::{AgeKeyPair, EncryptedFile, Sops, SopsError};
use swarm_stack_source::sops::{self, DecryptRequest, DecryptResponse, FileError, KeyPair};
use swarm_stack_source::{SourceError, StackHelper};

/// Maximum length of an error about a file, in bytes. It can quote the file's metadata.
const MAX_MESSAGE_BYTES: usize = 1024;

/// Implements [`Sops`] with one process for each request.
pub struct SopsProcess(pub StackHelper);

impl Sops for SopsProcess {
    fn generate_key(&self) -> BoxFuture<'_, Result<AgeKeyPair, SopsError>> {
        Box::pin(async move {
            let response = self.0.call(sops::KEY_SUBCOMMAND, &()).await;
            let KeyPair { recipient, private_key } = response.map_err(process_error)?;
            Ok(AgeKeyPair { recipient, private_key })
        })
    }

    fn decrypt(
        &self,
        private_keys: Vec<String>,
        files: Vec<EncryptedFile>,
    ) -> BoxFuture<'_, Result<Vec<Vec<u8>>, SopsError>> {
        Box::pin(async move {
            let files = files.into_iter().map(to_helper_file).collect();
            let request = DecryptRequest { private_keys, files };

            let response = self.0.call::<DecryptResponse>(sops::DECRYPT_SUBCOMMAND, &request).await;
            response.map_err(process_error)?.map_err(file_error)
        })
    }
}

fn to_helper_file(file: EncryptedFile) -> sops::EncryptedFile {
    let EncryptedFile { text, source } = file;
    sops::EncryptedFile { name: source.file_name, text, extract: source.extract }
}

fn file_error(error: FileError) -> SopsError {
    let FileError { index, line, mut message } = error;
    truncate_middle(&mut message, MAX_MESSAGE_BYTES);
    SopsError::File { index, line, message: escape_single_line(&message).to_string() }
}

fn process_error(error: SourceError) -> SopsError {
    SopsError::Process(error.message)
}
