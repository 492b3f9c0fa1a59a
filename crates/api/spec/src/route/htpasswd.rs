//! Parsing of the htpasswd entries of basic authentication.

use std::ops::RangeInclusive;

/// Maximum number of users of one route.
pub const MAX_USERS: usize = 1000;
/// Accepted bcrypt costs. Any client can trigger a verification, which takes about a second at the
/// upper limit.
pub const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;
const MAX_NAME_BYTES: usize = 255;

/// Algorithm of a password hash, ordered by the time that a verification takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Algorithm {
    /// `{SHA}`, from `htpasswd -s`.
    Sha1,
    /// `$1$`, from `openssl passwd -1`.
    Md5,
    /// `$apr1$`, from `htpasswd -m`.
    Apr1,
    /// `$2y$` and its variants, from `htpasswd -B`.
    Bcrypt {
        /// Base-2 logarithm of the number of rounds.
        cost: u32,
    },
}

/// One `NAME:HASH` line. It does not implement `Debug`, so that the hash cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// User name.
    pub name: String,
    /// Password hash, including the prefix of its algorithm.
    pub hash: String,
    /// Algorithm of `hash`.
    pub algorithm: Algorithm,
}

/// Error returned for invalid entries. It never contains their text, which may be a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUsers {
    /// A line has no valid user name.
    #[error("entry {0}: expected NAME:HASH, as printed by `htpasswd -nB NAME`")]
    Syntax(usize),
    /// A hash is malformed or has an unsupported algorithm.
    #[error("entry {0}: expected a bcrypt, apr1, MD5 or SHA-1 hash (Compose files need $$ for $)")]
    Hash(usize),
    /// A bcrypt cost is out of range.
    #[error("entry {0}: the bcrypt cost must be between 4 and 14")]
    Cost(usize),
    /// There are no entries, or too many.
    #[error("expected between 1 and {MAX_USERS} users")]
    Count,
}

/// Parses the lines of an htpasswd file. Empty lines and comments are skipped.
pub fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Result<Vec<Entry>, InvalidUsers> {
    let mut entries = Vec::new();
    for (number, line) in (1..).zip(lines) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        entries.push(parse_entry(line, number)?);
        if entries.len() > MAX_USERS {
            return Err(InvalidUsers::Count);
        }
    }

    if entries.is_empty() {
        return Err(InvalidUsers::Count);
    }
    Ok(entries)
}

fn parse_entry(line: &str, number: usize) -> Result<Entry, InvalidUsers> {
    let (name, hash) = line.split_once(':').ok_or(InvalidUsers::Syntax(number))?;
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
        return Err(InvalidUsers::Syntax(number));
    }
    match algorithm(hash).ok_or(InvalidUsers::Hash(number))? {
        Algorithm::Bcrypt { cost } if !BCRYPT_COSTS.contains(&cost) => {
            Err(InvalidUsers::Cost(number))
        }
        algorithm => Ok(Entry { name: name.to_owned(), hash: hash.to_owned(), algorithm }),
    }
}

fn algorithm(hash: &str) -> Option<Algorithm> {
    if let Some(digest) = hash.strip_prefix("{SHA}") {
        let is_valid = is_encoded(digest.strip_suffix('=')?, 27..=27, b'+');
        return is_valid.then_some(Algorithm::Sha1);
    }

    let (id, rest) = hash.strip_prefix('$')?.split_once('$')?;
    let (parameter, digest) = rest.split_once('$')?;
    let is_md5 = is_encoded(parameter, 0..=8, b'.') && is_encoded(digest, 22..=22, b'.');
    match id {
        "1" if is_md5 => Some(Algorithm::Md5),
        "apr1" if is_md5 => Some(Algorithm::Apr1),
        "2a" | "2b" | "2x" | "2y" if parameter.len() == 2 && is_encoded(digest, 53..=53, b'.') => {
            Some(Algorithm::Bcrypt { cost: parameter.parse().ok()? })
        }
        _ => None,
    }
}

/// Returns whether `text` uses the Base64 alphabet that consists of letters, digits, the slash and
/// `symbol`.
fn is_encoded(text: &str, length: RangeInclusive<usize>, symbol: u8) -> bool {
    length.contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'/' || byte == symbol)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bcrypt(cost: &str) -> String {
        format!("ann:$2y${cost}${}", "a".repeat(53))
    }

    #[test]
    fn detects_algorithms_and_skips_comments() {
        let bcrypt = bcrypt("05");
        let lines = [
            "# users",
            "a:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\r",
            "",
            "b:$1$5pZSV9va$azfrPr6af3Fc7dLblQXVa0",
            "c:$apr1$63JlJ2NH$smE0mnB5h3tDri0zkpWXt1",
            &bcrypt,
        ];
        let algorithms: Vec<_> = parse(lines).unwrap().iter().map(|e| e.algorithm).collect();
        let bcrypt = Algorithm::Bcrypt { cost: 5 };
        assert_eq!(algorithms, [Algorithm::Sha1, Algorithm::Md5, Algorithm::Apr1, bcrypt]);
    }

    #[test]
    fn rejects_invalid_entries() {
        let error = |line: &str| parse([line]).err();
        assert_eq!(error("ann"), Some(InvalidUsers::Syntax(1)));
        assert_eq!(error(":x"), Some(InvalidUsers::Syntax(1)));
        assert_eq!(error("ann:password"), Some(InvalidUsers::Hash(1)));
        assert_eq!(error("ann:$$apr1$$salt$$x"), Some(InvalidUsers::Hash(1)));
        assert_eq!(error(&bcrypt("15")), Some(InvalidUsers::Cost(1)));
        assert_eq!(error("# nobody"), Some(InvalidUsers::Count));
    }
}
