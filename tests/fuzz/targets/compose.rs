//! Any text is a stack, or has errors. What is shown of a stack is the same stack. After a zero comes the `.env` file beside it.
#![no_main]

use std::collections::BTreeMap;
use std::fs;

use libfuzzer_sys::fuzz_target;
use swarm_compose::{Source, env_file, load, render};

fuzz_target!(|text: &str| {
    let (file, dotenv) = text.split_once('\0').unwrap_or((text, ""));
    let _ = env_file::parse(dotenv, |_| None);
    // The file has no name, so what is beside it is in the working directory.
    if !dotenv.is_empty() {
        fs::write(".env", dotenv).expect("write in the working directory");
    }
    let env = BTreeMap::from([("TAG".to_owned(), "1".to_owned())]);
    let read = |text: &str| load(&[Source::Stdin(text.to_owned())], &env, "s");
    let render_file = |variables| render(&[Source::Stdin(file.to_owned())], &env, variables);
    let _ = render_file(false);
    if let Ok(stack) = read(file) {
        let rendered = render_file(true).expect("what loads can be shown");
        let reloaded = read(&rendered.text).expect("what is shown loads");
        assert!(stack.services == reloaded.services, "{}", rendered.text);
    }
    if !dotenv.is_empty() {
        fs::remove_file(".env").expect("it was written above");
    }
});
