//! Fuzzes `--format` templates. Any text is either rendered or rejected, and always terminates.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use serde_json::Value;

/// Includes only this module, because the full CLI crate has many dependencies.
#[path = "../../../crates/ctl/src/output"]
#[allow(dead_code, reason = "the rest is used by the CLI crate")]
mod ctl {
    pub mod template;
}

use ctl::template::{DataKind, Template};

static OBJECT: LazyLock<Value> = LazyLock::new(|| {
    let golden = include_str!("../../../crates/ctl/src/output/template/golden.json");
    let mut golden: Value = serde_json::from_str(golden).expect("golden file should be valid JSON");
    golden["data"].take()
});

fuzz_target!(|text: &str| {
    for kind in [DataKind::Object, DataKind::Row] {
        if let Ok(template) = Template::parse(text, kind) {
            let _ = template.render(&OBJECT);
            let _ = template.render_header(|field| field.to_uppercase());
        }
    }
});
