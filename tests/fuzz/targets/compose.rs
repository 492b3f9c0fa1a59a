//! Fuzzes the Compose loader. Any files yield a stack or errors, and a rendered stack loads as the
//! same stack. NUL bytes separate the files in `NAMES`.

use swarm_compose::{LoadOptions, MemoryFiles, Source, env_file, load, render};

const NAMES: [&str; 6] = ["compose.yaml", ".env", "compose.override.yaml", "a", "d/b", "d/.env"];

/// Checks one input, and panics on a violation.
pub fn check(text: &str) {
    let files: MemoryFiles = NAMES.into_iter().zip(text.split('\0')).collect();
    let _ = env_file::parse(text);
    let options = LoadOptions {
        name: Some("s".to_owned()),
        profiles: vec!["p".to_owned()],
        variables: [("TAG".to_owned(), "1".to_owned())].into(),
        ..LoadOptions::new(files)
    };

    let _ = render(&options, false);
    let Ok(stack) = load(&options) else { return };
    let rendered = render(&options, true).expect("loaded stack should render");
    let files = vec![Source::Stdin(rendered.text.clone())];
    // The output never contains the data of a secret or config, which may be a variable of an
    // included project.
    if stack.secrets.is_empty() && stack.configs.is_empty() {
        let mut options = LoadOptions { files, ..options.clone() };
        for name in &stack.inputs.generated_variables {
            options.fallback.variables.insert(name.clone(), stack.inputs.variables[name].clone());
        }
        let reloaded = load(&options);
        let reloaded = reloaded.expect("rendered stack should load");
        assert!(stack.services == reloaded.services, "{}", rendered.text);
    }
}
