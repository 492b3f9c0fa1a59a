//! Decodes JSON response bodies.

use std::io;
use std::ops::Deref;

use futures::{Stream, StreamExt, TryStreamExt, future};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::Response;
use hyper::body::Incoming;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

use super::error::EngineError;

/// Maximum length of a line in a JSON stream, in bytes. An event includes all labels of its object,
/// so this must exceed the managers' limit on the size of labels.
const MAX_LINE_LEN: usize = 8 << 20;

/// Share of a response limit that each JSON object uses, in bytes. `{}` can decode to a struct of
/// hundreds of bytes.
const OBJECT_COST: usize = 64;

/// A decoded response together with its original JSON. Printing the original preserves the fields
/// that a newer daemon has added.
#[derive(Debug, Clone)]
pub struct Document<T> {
    decoded: T,
    json: Value,
}

impl<T> Document<T> {
    /// Returns the JSON as the engine sent it.
    pub fn into_json(self) -> Value {
        self.json
    }
}

impl<T> Deref for Document<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.decoded
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Document<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let decoded = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { decoded, json })
    }
}

/// Reads and decodes the entire response body. An empty body is decoded as `null`.
pub async fn read_json<T: DeserializeOwned>(
    response: Response<Incoming>,
) -> Result<T, EngineError> {
    let body = response.into_body().collect().await.map_err(|_| EngineError::ConnectionLost)?;
    decode(&body.to_bytes())
}

/// Like [`read_json`], but rejects a body of more than `limit` bytes, or with too many objects for
/// that limit.
pub(super) async fn read_limited_json<T: DeserializeOwned>(
    response: Response<Incoming>,
    limit: usize,
) -> Result<T, EngineError> {
    match Limited::new(response.into_body(), limit).collect().await {
        Ok(body) => decode_limited(&body.to_bytes(), limit),
        Err(error) if error.is::<LengthLimitError>() => Err(EngineError::TooLarge { limit }),
        Err(_) => Err(EngineError::ConnectionLost),
    }
}

fn decode_limited<T: DeserializeOwned>(bytes: &[u8], limit: usize) -> Result<T, EngineError> {
    // Serde also decodes a struct from an array.
    let objects = bytes.iter().filter(|byte| matches!(byte, b'{' | b'[')).count();
    if objects > limit / OBJECT_COST {
        return Err(EngineError::TooLarge { limit });
    }

    decode(bytes)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EngineError> {
    Ok(serde_json::from_slice(if bytes.is_empty() { b"null" } else { bytes })?)
}

/// Decodes a streamed response that has one JSON value per line.
pub fn read_json_lines<T: DeserializeOwned>(
    response: Response<Incoming>,
) -> impl Stream<Item = Result<T, EngineError>> + Unpin {
    let body = response.into_body().into_data_stream().map_err(io::Error::other);
    FramedRead::new(StreamReader::new(body), LinesCodec::new_with_max_length(MAX_LINE_LEN))
        .try_filter(|line| future::ready(!line.is_empty()))
        .map(|line| {
            let line = line.map_err(|_| EngineError::ConnectionLost)?;
            Ok(serde_json::from_str(&line)?)
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_docker_types::container::ContainerInspect;

    use super::*;

    #[test]
    fn limit_bounds_number_of_decoded_objects() {
        let decode = |json: &str| decode_limited::<Vec<ContainerInspect>>(json.as_bytes(), 200);
        assert_eq!(decode("[{},{}]").unwrap().len(), 2);
        for json in ["[{},{},{}]", "[[],[],[]]"] {
            assert!(matches!(decode(json), Err(EngineError::TooLarge { .. })), "{json}");
        }
    }

    #[test]
    fn document_keeps_unknown_fields() {
        let json = json!({"Id": "c1", "Added": 1, "State": {"Running": true, "Added": null}});
        let document: Document<ContainerInspect> = serde_json::from_value(json.clone()).unwrap();
        assert!(document.state.running && document.id == "c1");
        assert_eq!(document.into_json(), json);
    }
}
