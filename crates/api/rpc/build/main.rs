//! Generates the messages, stubs and method table of `proto/rpc`.

#[path = "../../build/proto.rs"]
mod proto;
mod rules;
mod services;

use std::error::Error;
use std::path::{Path, PathBuf};

use prost::Message;
use prost_build::Config;
use prost_types::FileDescriptorSet;

fn main() -> Result<(), Box<dyn Error>> {
    let compiler = proto::compile(Path::new("../../../proto"), &["api", "rpc"])?;
    let pool = compiler.descriptor_pool();
    let descriptors = compiler.file_descriptor_set();

    // The `schema` module includes these files.
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    std::fs::write(out.join("methods.rs"), rules::method_table(&pool)?)?;

    let mut config = Config::new();
    use_api_types(&mut config, &descriptors);
    config
        .service_generator(Box::new(services::Generator::new(pool)))
        // These messages contain secrets or keys; the `redact` module implements `Debug` for them.
        .skip_debug(
            [
                "EngineChunk",
                "RotateRootCaRequest",
                "IssueCertificateRequest",
                "JoinRequest",
                "GetUnlockKeyResponse",
                "GetRecoveryKeyResponse",
                "UnlockRequest",
                "UpdateClusterRequest",
                "KeyFile",
                "InvitationResponse",
                "SignInRequest",
                "SignInResponse",
                "UpdateSecretDataRequest",
                "UpdateConfigDataRequest",
                "EnableAcmeRequest",
                "SetDnsProviderRequest",
                "VolumeChunk",
                "GetTemplateRequest",
                "GetTemplateResponse",
            ]
            .map(|message| format!(".swarm.v1.{message}")),
        )
        .btree_map(["."])
        .bytes([
            ".swarm.v1.BlobChunk",
            ".swarm.v1.EngineChunk",
            ".swarm.v1.VolumeChunk",
            ".swarm.v1.ReverseChunk",
            ".swarm.v1.ScannerChunk",
            ".swarm.v1.ScanArchiveRequest",
            ".swarm.v1.AssignmentsMessage.shared_changes",
        ])
        .compile_fds(descriptors)?;
    Ok(())
}

/// Takes the types of `proto/api` from `swarm-api` instead of generating them again.
fn use_api_types(config: &mut Config, descriptors: &FileDescriptorSet) {
    for file in descriptors.file.iter().filter(|file| file.name().starts_with("api/")) {
        let messages = file.message_type.iter().map(|message| message.name());
        let enums = file.enum_type.iter().map(|enumeration| enumeration.name());
        for name in messages.chain(enums) {
            config.extern_path(format!(".swarm.v1.{name}"), format!("::swarm_api::{name}"));
        }
    }
}
