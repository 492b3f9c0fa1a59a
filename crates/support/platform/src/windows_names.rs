//! The POSIX paths that have the same meaning on Windows. Performs no I/O, so it is tested on Linux.

/// Separators, drive letters, alternate data streams and wildcards.
const RESERVED_CHARACTERS: [char; 8] = ['\\', ':', '<', '>', '"', '|', '?', '*'];
/// Names that refer to a device in every directory, and with any extension.
const DEVICES: [&str; 6] = ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"];
/// Devices whose names end with a digit.
const NUMBERED_DEVICES: [&str; 2] = ["COM", "LPT"];

/// Checks a path, and returns the reason why Windows would interpret it differently.
pub fn check(path: &[u8]) -> Result<(), &'static str> {
    let path = str::from_utf8(path).map_err(|_| "it is not UTF-8")?;
    if path.starts_with("//") {
        return Err("it refers to a network share");
    }

    for name in path.split('/').filter(|name| !matches!(*name, "" | "." | "..")) {
        if name.contains(RESERVED_CHARACTERS) || name.contains(|c: char| c.is_ascii_control()) {
            return Err("it contains a reserved character");
        }
        // Windows removes these, so `.. ` could refer to the parent directory.
        if name.ends_with(['.', ' ']) {
            return Err("a name ends with a period or a space");
        }
        if is_device(name) {
            return Err("a name is reserved for a device");
        }
    }
    Ok(())
}

fn is_device(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name).trim_end().to_ascii_uppercase();
    match stem.strip_suffix(|c: char| c.is_ascii_digit() || "¹²³".contains(c)) {
        Some(prefix) => NUMBERED_DEVICES.contains(&prefix),
        None => DEVICES.contains(&stem.as_str()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_ordinary_paths() {
        for path in ["a", "./a/b.txt", "../lib/", "/etc/.hidden", "console", "com10", "café"] {
            assert_eq!(check(path.as_bytes()), Ok(()), "{path}");
        }
    }

    #[test]
    fn rejects_paths_with_another_meaning() {
        let separators = [r"a\..\..\b", "C:/x", "a/C:x", "file:stream", "//server/share", "a\nb"];
        let names = ["a/.. /b", "a.", "nul", "a/Con.txt", "aux .tar.gz", "COM1", "lpt²", "conin$"];
        for path in separators.into_iter().chain(names) {
            assert!(check(path.as_bytes()).is_err(), "{path}");
        }
        assert!(check(b"\xff").is_err());
    }
}
