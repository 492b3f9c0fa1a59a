//! Compiles `proto/` with a pure Rust compiler, so the build does not require `protoc`.

mod rules;
mod services;

use std::error::Error;
use std::path::{Path, PathBuf};

use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorSet};

/// Protobuf type name substituted for `Task.spec`: a `TaskSpec` shared in memory by all tasks of a service.
const SHARED_TASK_SPEC: &str = ".swarm.v1.SharedTaskSpec";

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("../../proto");
    println!("cargo:rerun-if-changed={}", root.display());
    let mut compiler = protox::Compiler::new([root])?;
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(proto_files(&root.join("api"))?)?;
    compiler.open_files(proto_files(&root.join("rpc"))?)?;
    let pool = compiler.descriptor_pool();
    let mut descriptors = compiler.file_descriptor_set();

    // The `rpc` module includes these files.
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    std::fs::write(out.join("methods.rs"), rules::method_table(&pool)?)?;

    use_shared_task_spec(&mut descriptors)?;
    prost_build::Config::new()
        .service_generator(Box::new(services::Generator::new(pool)))
        .extern_path(SHARED_TASK_SPEC, "crate::cow_arc::CowArc<crate::TaskSpec>")
        // These messages contain secrets or keys; the `redact` module implements `Debug` for them.
        .skip_debug(
            [
                "SecretSpec",
                "ConfigSpec",
                "EngineChunk",
                "SecretAssignment",
                "RootCa",
                "RootRotation",
                "RotateRootCaRequest",
                "JoinTokens",
                "IssueCertificateRequest",
                "JoinRequest",
                "RegistryAuth",
                "RegistryState",
                "ConfigAssignment",
                "ClusterKeys",
                "GetUnlockKeyResponse",
                "GetRecoveryKeyResponse",
                "UnlockRequest",
                "TunnelSecret",
                "AgeKey",
                "KeyFile",
                "UpdateSecretDataRequest",
                "UpdateConfigDataRequest",
                "BackupCredentials",
                "LogExport",
                "WebhookEndpoint",
                "IssuedCertificate",
                "AcmeOrder",
                "CertificateKeys",
                "EnableAcmeRequest",
                "SetDnsProviderRequest",
                "VolumeChunk",
                "HttpBasicAuth",
                "CertificateAssignment",
                "ChallengeAssignment",
            ]
            .map(|m| format!(".swarm.v1.{m}")),
        )
        // Box the variants so that an `Object` is not as large as its largest variant.
        .boxed(".swarm.v1.Object.object")
        .btree_map(["."])
        .boxed(".swarm.v1.Assignment.item.volume")
        .bytes([
            ".swarm.v1.BlobChunk",
            ".swarm.v1.EngineChunk",
            ".swarm.v1.VolumeChunk",
            ".swarm.v1.ScannerChunk",
            ".swarm.v1.ScanArchiveRequest",
            ".swarm.v1.AssignmentsMessage.shared_changes",
        ])
        .compile_fds(descriptors)?;
    Ok(())
}

/// Returns the `.proto` files in `directory`, sorted so that the output is reproducible.
fn proto_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Changes `Task.spec` to a separate, wire-compatible type, because protobuf cannot express that a message is shared in memory.
fn use_shared_task_spec(descriptors: &mut FileDescriptorSet) -> Result<(), Box<dyn Error>> {
    for file in &mut descriptors.file {
        if let Some(task_spec) = file.message_type.iter().find(|m| m.name() == "TaskSpec") {
            let name = Some("SharedTaskSpec".to_owned());
            file.message_type.push(DescriptorProto { name, ..task_spec.clone() });
        }
    }
    let mut messages = descriptors.file.iter_mut().flat_map(|file| &mut file.message_type);
    let task = messages.find(|m| m.name() == "Task").ok_or("message Task not found")?;
    let spec =
        task.field.iter_mut().find(|f| f.name() == "spec").ok_or("field Task.spec not found")?;
    spec.type_name = Some(SHARED_TASK_SPEC.to_owned());
    Ok(())
}
