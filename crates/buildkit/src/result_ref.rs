//! Results of builds as clients hand them from one build to another. For BuildKit, that is a graph of operations. Clients only
//! pass it on, so that ours has one operation, which names the result.

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;

use crate::proto::llb::{Definition, Input, Op, OpMetadata, SourceOp, op};

/// Begins the names of results. No source of BuildKit begins so.
const SCHEME: &str = "swarm-builder://";

/// The graph for a result of a build.
pub fn encode(build: &str, result: &str) -> Definition {
    let identifier = format!("{SCHEME}{build}/{result}");
    let source = SourceOp { identifier, ..SourceOp::default() };
    let source = Op { op: Some(op::Op::Source(source)), ..Op::default() }.encode_to_vec();
    let input = Input { digest: id(&source), index: 0 };
    // The last operation says which one is meant.
    let last = Op { inputs: vec![input], ..Op::default() }.encode_to_vec();
    let metadata = [&source, &last].map(|op| (id(op), OpMetadata::default()));
    Definition { def: vec![source, last], metadata: metadata.into(), ..Definition::default() }
}

/// The build and the result that a graph names. `None` if it is one of BuildKit's own.
pub fn decode(graph: &Definition) -> Option<(String, String)> {
    graph.def.iter().find_map(|bytes| {
        let Some(op::Op::Source(source)) = Op::decode(bytes.as_slice()).ok()?.op else {
            return None;
        };
        let (build, result) = source.identifier.strip_prefix(SCHEME)?.split_once('/')?;
        Some((build.to_owned(), result.to_owned()))
    })
}

fn id(op: &[u8]) -> String {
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
