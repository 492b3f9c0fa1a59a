//! Fuzzes `--format` templates. Any text is either rendered or rejected, and always terminates.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use serde_json::Value;

/// Includes only this module, because the full CLI crate has many dependencies.
#[path = "../../../crates/ctl/src"]
#[allow(dead_code, reason = "the rest is used by the CLI crate")]
mod ctl {
    pub mod template;
}

use ctl::template::{Subject, Template};

static OBJECT: LazyLock<Value> = LazyLock::new(|| {
    let golden = include_str!("../../../crates/ctl/src/template/golden.json");
    let mut golden: Value = serde_json::from_str(golden).expect("JSON");
    golden["data"].take()
});

fuzz_target!(|text: &str| {
    for subject in [Subject::Object, Subject::Row] {
        if let Ok(template) = Template::parse(text, subject) {
            let _ = template.render(&OBJECT);
            let _ = template.heading(|field| field.to_uppercase());
        }
    }
});
