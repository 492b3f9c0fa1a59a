//! Build secrets. They are sent to the node with the request and never stored in an image.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};

/// Reads secrets specified as `id=NAME,src=FILE` or `id=NAME,env=VARIABLE`. A bare `id=NAME` refers
/// to the variable or file of that name.
pub fn read_secrets(args: &[String]) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut secrets = BTreeMap::new();
    for text in args {
        let (id, value) = read_secret(text)?;
        secrets.insert(id.to_owned(), value);
    }
    Ok(secrets)
}

/// Returns the ID and the value of the secret that one `--secret` option specifies.
fn read_secret(text: &str) -> Result<(&str, Vec<u8>)> {
    let mut id = "";
    let mut file = None;
    let mut variable = None;
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("id", name)) => id = name,
            Some(("src" | "source", path)) => file = Some(path),
            Some(("env", name)) => variable = Some(name),
            Some(("type", "file" | "env")) => {}
            _ => bail!("invalid --secret '{text}': expected id=NAME with src=FILE or env=VARIABLE"),
        }
    }
    if id.is_empty() {
        bail!("invalid --secret '{text}': id is required");
    }

    if variable.is_none() && file.is_none() && std::env::var_os(id).is_some() {
        variable = Some(id);
    }

    if let Some(name) = variable {
        let Ok(value) = std::env::var(name) else {
            bail!("invalid --secret '{text}': environment variable is not set");
        };
        return Ok((id, value.into_bytes()));
    }

    let file = file.unwrap_or(id);
    let value = std::fs::read(file).with_context(|| format!("failed to read secret {file}"))?;
    Ok((id, value))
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
        assert_eq!(read_secrets(&[text]).unwrap()["a"], b"k");
        for (invalid, expected) in [
            ("a", "expected id"),
            ("src=x", "id is required"),
            ("id=/no/file", "failed to read secret"),
        ] {
            let error = read_secrets(&[invalid.to_owned()]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
