//! Short aliases for BuildKit's protobuf messages and services.

pub use bollard_buildkit_proto::fsutil::types::packet::PacketType;
pub use bollard_buildkit_proto::fsutil::types::{Packet, Stat};
pub use bollard_buildkit_proto::google::protobuf::{Any, Timestamp};
pub use bollard_buildkit_proto::google::rpc;
pub use bollard_buildkit_proto::moby::buildkit::secrets::v1 as secrets;
pub use bollard_buildkit_proto::moby::buildkit::v1 as control;
pub use bollard_buildkit_proto::moby::buildkit::v1::{apicaps, frontend, types};
pub use bollard_buildkit_proto::moby::filesync::packet as files;
pub use bollard_buildkit_proto::moby::filesync::v1 as filesync;
pub use bollard_buildkit_proto::moby::sshforward::v1 as ssh;
pub use bollard_buildkit_proto::moby::upload::v1 as upload;
pub use bollard_buildkit_proto::pb as llb;
