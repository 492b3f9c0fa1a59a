//! The last release can decode the messages of this build, and finds all of its RPCs.

use std::path::Path;
use std::process::Command;

use prost::Message;
use prost_types::MethodDescriptorProto;
use prost_types::field_descriptor_proto::Type;
use support::{Outcome, find_tool, workspace};

/// Runs `buf breaking` on the `.proto` files, with the rules in `proto/buf.yaml`.
fn compare_with(schema: &Path) -> Outcome {
    let cache = tempfile::tempdir().unwrap();
    let mut buf = Command::new(find_tool("buf"));
    buf.current_dir(workspace().join("proto")).env("BUF_CACHE_DIR", cache.path());
    Outcome::run(buf.args(["breaking", "--against"]).arg(schema))
}

#[test]
#[ignore = "needs buf"]
fn schema_is_compatible_with_the_last_release() {
    compare_with(&super::path("schema.binpb")).ok();
}

#[test]
#[ignore = "needs buf"]
fn reports_a_changed_type_and_a_deleted_rpc() {
    let mut schema = super::schema();
    for file in &mut schema.file {
        for message in file.message_type.iter_mut().filter(|m| m.name() == "RaftMember") {
            message.field[0].set_type(Type::Double);
        }
        for service in file.service.iter_mut().filter(|service| service.name() == "Nodes") {
            let name = Some("Deleted".to_owned());
            service.method.push(MethodDescriptorProto { name, ..service.method[0].clone() });
        }
    }
    let file = tempfile::NamedTempFile::with_suffix(".binpb").unwrap();
    std::fs::write(&file, schema.encode_to_vec()).unwrap();

    let outcome = compare_with(file.path());
    assert_ne!(outcome.code, Some(0));
    for expected in [r#"message "RaftMember" changed type"#, r#"RPC "Deleted""#] {
        assert!(outcome.stdout.contains(expected), "{outcome:?}");
    }
}
