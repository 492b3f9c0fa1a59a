//! Options for secret data that is encrypted with SOPS.

use clap::Args;
use swarm_api::SopsSource;

// Options shared by `secret create` and `secret update`.
#[derive(Args, Debug)]
pub struct SopsFlags {
    /// Store the plaintext of a SOPS file that is encrypted to the key from 'secret age-key'
    #[arg(long)]
    sops: bool,
    /// Store only one value of the SOPS file (a top-level key, or a path as for 'sops --extract')
    #[arg(long, value_name = "PATH", requires = "sops")]
    extract: Option<String>,
}

impl SopsFlags {
    /// Describes the encrypted `file`. Returns `None` if the data is not to be decrypted.
    pub fn into_source(self, file: &str) -> Option<SopsSource> {
        let file_name = if file == "-" { "STDIN" } else { file }.to_owned();
        self.sops.then(|| SopsSource { file_name, extract: self.extract.unwrap_or_default() })
    }
}
