//! Secrets for a build, by their ids. They go to the node with the request, and no image has them.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;

/// Most bytes of all secrets: they come in the head of a request.
const MAX_TOTAL_SIZE: usize = 32 << 10;

/// Reads `id=NAME,src=FILE`, `id=NAME,env=VARIABLE`, or a name that is both.
pub fn read(args: &[String]) -> Result<BTreeMap<String, String>> {
    let (mut secrets, mut length) = (BTreeMap::new(), 0);
    for text in args {
        let (mut id, mut file, mut variable) = ("", None, None);
        for field in text.split(',') {
            match field.split_once('=') {
                Some(("id", name)) => id = name,
                Some(("src" | "source", path)) => file = Some(path),
                Some(("env", name)) => variable = Some(name),
                Some(("type", "file" | "env")) => {}
                _ => bail!("invalid --secret '{text}': want id=NAME, and src=FILE or env=VARIABLE"),
            }
        }
        if id.is_empty() {
            bail!("invalid --secret '{text}': it has no id");
        }
        let value = match (variable, file) {
            (Some(name), _) => std::env::var(name).ok().map(String::into_bytes),
            (None, None) if std::env::var_os(id).is_some() => {
                std::env::var(id).ok().map(String::into_bytes)
            }
            (None, file) => {
                let file = file.unwrap_or(id);
                Some(std::fs::read(file).with_context(|| format!("read the secret {file}"))?)
            }
        };
        let value =
            value.with_context(|| format!("--secret '{text}': there is no such variable"))?;
        length += value.len();
        if length > MAX_TOTAL_SIZE {
            bail!("secrets are longer than {MAX_TOTAL_SIZE} bytes in all");
        }
        secrets.insert(id.to_owned(), URL_SAFE.encode(value));
    }
    Ok(secrets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_secret_from_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        std::fs::write(&file, "k").unwrap();
        let text = format!("id=a,src={}", file.display());
        assert_eq!(read(&[text]).unwrap()["a"], URL_SAFE.encode("k"));
        for (invalid, expected) in
            [("a", "want id"), ("src=x", "no id"), ("id=/no/file", "read the secret")]
        {
            let error = read(&[invalid.to_owned()]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
