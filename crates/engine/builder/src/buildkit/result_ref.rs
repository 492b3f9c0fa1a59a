//! References to build results that clients pass between builds. BuildKit uses an LLB graph for
//! this. Clients treat the graph as opaque, so it contains a single source operation that
//! identifies the result.

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;

use crate::buildkit::proto::llb::{Definition, Input, Op, OpMetadata, SourceOp, op};

/// Identifier scheme for results. It does not conflict with any BuildKit source.
const SCHEME: &str = "swarm-builder://";

/// Encodes a build result as an LLB graph.
pub fn encode(build_id: &str, result_id: &str) -> Definition {
    let identifier = format!("{SCHEME}{build_id}/{result_id}");
    let source = SourceOp { identifier, ..SourceOp::default() };
    let source = Op { op: Some(op::Op::Source(source)), ..Op::default() }.encode_to_vec();
    let input = Input { digest: op_digest(&source), index: 0 };
    // The terminal operation selects the output.
    let terminal_op = Op { inputs: vec![input], ..Op::default() }.encode_to_vec();
    let metadata = [&source, &terminal_op].map(|op| (op_digest(op), OpMetadata::default()));
    Definition {
        def: vec![source, terminal_op],
        metadata: metadata.into(),
        ..Definition::default()
    }
}

/// Returns the build and result IDs in a graph, or `None` if it is an ordinary LLB graph.
pub fn decode(graph: &Definition) -> Option<(String, String)> {
    graph.def.iter().find_map(|bytes| {
        let Some(op::Op::Source(source)) = Op::decode(bytes.as_slice()).ok()?.op else {
            return None;
        };
        let (build, result) = source.identifier.strip_prefix(SCHEME)?.split_once('/')?;
        Some((build.to_owned(), result.to_owned()))
    })
}

fn op_digest(op: &[u8]) -> String {
    format!("sha256:{}", hex::encode(digest(&SHA256, op)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_rejects_other_graphs() {
        assert_eq!(decode(&encode("b", "r")), Some(("b".into(), "r".into())));
        let identifier = "docker-image://alpine".to_owned();
        let source = SourceOp { identifier, ..SourceOp::default() };
        let op = Op { op: Some(op::Op::Source(source)), ..Op::default() };
        let graph = Definition { def: vec![op.encode_to_vec()], ..Definition::default() };
        assert_eq!(decode(&graph), None);
    }
}
