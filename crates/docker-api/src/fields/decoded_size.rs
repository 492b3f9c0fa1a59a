//! Estimates the memory used by a parsed JSON document, which can be a hundred times its encoded
//! size.

/// Memory that an object needs for the first node of its B-tree, in bytes.
const OBJECT_BYTES: usize = 700;
/// Size of an array element or object member in bytes, including spare capacity.
const VALUE_BYTES: usize = 128;

/// Returns the approximate size of `json` after parsing, in bytes, excluding string contents.
pub fn estimate(json: &[u8]) -> usize {
    let mut total = 0;
    let mut is_in_string = false;

    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (*byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            // Skip the escaped character, which may be a quote.
            (b'\\', true) => {
                bytes.next();
            }
            (b'{', false) => total += OBJECT_BYTES,
            (b'[' | b',', false) => total += VALUE_BYTES,
            _ => {}
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::Request;
    use axum::http::StatusCode;
    use swarm_budget::{Budgets, Caller, Tier};

    use crate::fields::Fields;

    async fn status_for_operator(json: String) -> Option<StatusCode> {
        let budgets = Budgets::with_runtime(tokio::runtime::Handle::current());
        let account = budgets.account(Caller::new(Tier::Operator, "client ci"));
        let task = account.run(async move {
            let fields = Fields::from_any_content_type(Request::new(Body::from(json))).await;
            fields.err().map(|error| error.status)
        });
        task.await.unwrap()
    }

    #[tokio::test]
    async fn charges_budget_for_parsed_size() {
        let objects = r#"{"":0},"#.repeat(100_000);
        let nested = format!(r#"{{"a":"\"","b":[{objects}0]}}"#);
        assert_eq!(status_for_operator(nested).await, Some(StatusCode::TOO_MANY_REQUESTS));
        let text = serde_json::json!({ "a": objects }).to_string();
        assert_eq!(status_for_operator(text).await, None);
    }
}
