//! JSON array responses. Large arrays are serialized incrementally, so the client receives the
//! first elements early and other tasks on the runtime are not blocked.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures::stream;
use serde::Serialize;

/// Number of elements serialized per chunk. Serializing this many services takes less than a
/// millisecond.
const CHUNK_SIZE: usize = 64;

/// Returns a JSON array response. `write_item` appends the JSON for one item to the buffer.
pub fn response<T, F>(items: Vec<T>, write_item: F) -> Response
where
    T: Send + 'static,
    F: FnMut(T, &mut Vec<u8>) + Send + 'static,
{
    let fits_one_chunk = items.len() <= CHUNK_SIZE;
    let mut chunks = serialize_chunks(items, write_item);
    let body = if fits_one_chunk {
        Body::from(chunks.next().unwrap_or_default())
    } else {
        Body::from_stream(stream::iter(chunks.map(Ok::<_, Infallible>)))
    };
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

/// Serializes `value` and appends it to `buffer`.
pub fn write_json(buffer: &mut Vec<u8>, value: &impl Serialize) {
    // Fails only for maps with non-string keys, which Docker objects never contain.
    let result = serde_json::to_writer(buffer, value);
    assert!(result.is_ok(), "{result:?}");
}

/// Serializes `value` as one line of a stream. `terminator` ends the line.
pub fn json_line(value: &impl Serialize, terminator: &str) -> Bytes {
    let mut line = Vec::new();
    write_json(&mut line, value);
    line.extend_from_slice(terminator.as_bytes());
    line.into()
}

fn serialize_chunks<T>(
    items: Vec<T>,
    mut write_item: impl FnMut(T, &mut Vec<u8>),
) -> impl Iterator<Item = Bytes> {
    let count = items.len().div_ceil(CHUNK_SIZE).max(1);
    let mut remaining = items.into_iter();
    let mut capacity = 0;

    (0..count).map(move |chunk_index| {
        let mut buffer = Vec::with_capacity(capacity);
        if chunk_index == 0 {
            buffer.push(b'[');
        }

        for (index, item) in remaining.by_ref().take(CHUNK_SIZE).enumerate() {
            if chunk_index > 0 || index > 0 {
                buffer.push(b',');
            }
            write_item(item, &mut buffer);
        }

        if chunk_index + 1 == count {
            buffer.extend_from_slice(b"]\n");
        }

        // Use this chunk's size as the capacity hint for the next one.
        capacity = buffer.len() + buffer.len() / 8;
        buffer.into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_concatenate_to_valid_array() {
        for count in [0, 1, CHUNK_SIZE, CHUNK_SIZE + 1, 3 * CHUNK_SIZE] {
            let items: Vec<usize> = (0..count).collect();
            let chunks: Vec<Bytes> =
                serialize_chunks(items.clone(), |item, buffer| write_json(buffer, &item)).collect();
            assert_eq!(chunks.len(), count.div_ceil(CHUNK_SIZE).max(1));
            let parsed: Vec<usize> = serde_json::from_slice(&chunks.concat()).unwrap();
            assert_eq!(parsed, items);
        }
    }
}
