//! The hidden field with which a deployment refers to its preview. The browser can change it, so it
//! grants nothing that the user's own variables would not.

use prost::Message;
use swarm_api::StackVariables;

/// The facts of a preview that the deployment must repeat.
pub struct PreviewToken {
    /// Hash of the request.
    pub hash: String,
    /// See `ApplyStackRequest::expected_state`. Never empty.
    pub state: String,
    /// The values that the preview has generated.
    pub generated: StackVariables,
}

impl PreviewToken {
    pub fn encode(&self) -> String {
        let generated = hex::encode(self.generated.encode_to_vec());
        format!("{}.{}.{generated}", self.hash, self.state)
    }

    pub fn decode(text: &str) -> Option<Self> {
        let (hash, rest) = text.split_once('.')?;
        let (state, generated) = rest.split_once('.').filter(|(state, _)| !state.is_empty())?;

        let generated = StackVariables::decode(hex::decode(generated).ok()?.as_slice()).ok()?;
        Some(Self { hash: hash.to_owned(), state: state.to_owned(), generated })
    }
}
