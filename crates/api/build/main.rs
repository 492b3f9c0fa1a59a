//! Generates the messages of `proto/api`.

mod proto;

use std::error::Error;
use std::path::{Path, PathBuf};

use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorSet};

/// Protobuf type name substituted for `Task.spec`: a `TaskSpec` shared in memory by all tasks of a
/// service.
const SHARED_TASK_SPEC: &str = ".swarm.v1.SharedTaskSpec";

fn main() -> Result<(), Box<dyn Error>> {
    let mut descriptors = proto::compile(Path::new("../../proto"), &["api"])?.file_descriptor_set();

    // The `schema` module includes this file.
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;

    use_shared_task_spec(&mut descriptors)?;
    prost_build::Config::new()
        .extern_path(SHARED_TASK_SPEC, "crate::cow_arc::CowArc<crate::TaskSpec>")
        // These messages contain secrets or keys; the `redact` module implements `Debug` for them.
        .skip_debug(
            [
                "SecretSpec",
                "ConfigSpec",
                "SecretAssignment",
                "RootCa",
                "RootRotation",
                "JoinTokens",
                "RegistryAuth",
                "RegistryState",
                "ConfigAssignment",
                "ClusterKeys",
                "SignInKeys",
                "UserCredential",
                "SecondFactor",
                "IdentityProvider",
                "TunnelSecret",
                "AgeKey",
                "BackupCredentials",
                "LogExport",
                "WebhookEndpoint",
                "EmailSettings",
                "IssuedCertificate",
                "AcmeOrder",
                "CertificateKeys",
                "HttpBasicAuth",
                "CertificateAssignment",
                "ChallengeAssignment",
                "MigratedService",
                "CloneScrub",
                "StackVariables",
                "StackInputs",
                "ReplacedData",
                "VariableChanges",
            ]
            .map(|m| format!(".swarm.v1.{m}")),
        )
        // Box the variants so that an `Object` is not as large as its largest variant.
        .boxed(".swarm.v1.Object.object")
        .btree_map(["."])
        .boxed(".swarm.v1.Assignment.item.volume")
        .boxed(".swarm.v1.Volume.standby")
        .boxed(".swarm.v1.TaskObservations.data")
        .compile_fds(descriptors)?;
    Ok(())
}

/// Changes `Task.spec` to a separate, wire-compatible type, because protobuf cannot express that a
/// message is shared in memory.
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
