//! Lists the files of the built-in templates for `src/built_in.rs`.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const TEMPLATES_DIR: &str = "../../../deploy/templates";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={TEMPLATES_DIR}");
    let root = Path::new(TEMPLATES_DIR).canonicalize()?;

    let mut entries = Vec::new();
    let mut pending = vec![root.clone()];
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.is_dir() {
                pending.extend((!path.ends_with("__pycache__")).then_some(path));
            } else if let Some((id, name)) =
                path.strip_prefix(&root)?.to_string_lossy().split_once('/')
            {
                entries.push(format!("({id:?}, {name:?}, {:?}),\n", fs::read_to_string(&path)?));
            }
        }
    }
    entries.sort();

    let output = PathBuf::from(env::var("OUT_DIR")?).join("built_in.rs");
    Ok(fs::write(output, format!("&[\n{}]\n", entries.concat()))?)
}
