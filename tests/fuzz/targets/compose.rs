//! Fuzzes the Compose loader. Any text yields a stack or errors, and a rendered stack loads as the same stack. Input
//! after a NUL byte is the `.env` file.
#![no_main]

use std::collections::BTreeMap;
use std::fs;

use libfuzzer_sys::fuzz_target;
use swarm_compose::{Source, env_file, load, render};

fuzz_target!(|text: &str| {
    let (file, dotenv) = text.split_once('\0').unwrap_or((text, ""));
    let _ = env_file::parse(dotenv, |_| None);
    // The Compose file has no path, so `.env` is read from the working directory.
    if !dotenv.is_empty() {
        fs::write(".env", dotenv).expect("failed to write .env");
    }
    let env = BTreeMap::from([("TAG".to_owned(), "1".to_owned())]);
    let load_text = |text: &str| load(&[Source::Stdin(text.to_owned())], &env, "s");
    let render_file = |variables| render(&[Source::Stdin(file.to_owned())], &env, variables);
    let _ = render_file(false);
    if let Ok(stack) = load_text(file) {
        let rendered = render_file(true).expect("loaded stack should render");
        let reloaded = load_text(&rendered.text).expect("rendered stack should load");
        assert!(stack.services == reloaded.services, "{}", rendered.text);
    }
    if !dotenv.is_empty() {
        fs::remove_file(".env").expect("failed to remove .env");
    }
});
