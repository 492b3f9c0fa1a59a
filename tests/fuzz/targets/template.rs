//! Fuzzes `--format` templates. Any text is either rendered or rejected, and always terminates.

use std::sync::LazyLock;

use serde_json::Value;
use swarm_ctl::template::{DataKind, Template};

static OBJECT: LazyLock<Value> = LazyLock::new(|| {
    let golden = include_str!("../../../crates/ctl/src/output/template/golden.json");
    let mut golden: Value = serde_json::from_str(golden).expect("golden file should be valid JSON");
    golden["data"].take()
});

/// Checks one input, and panics on a violation.
pub fn check(text: &str) {
    for kind in [DataKind::Object, DataKind::Row] {
        if let Ok(template) = Template::parse(text, kind) {
            let _ = template.render(&OBJECT);
            let _ = template.render_header(|field| field.to_uppercase());
        }
    }
}
