//! The value of `--chmod`, which is an octal mode or a symbolic one such as `u=rwX,go=rX`.
//!
//! Symbolic modes follow BSD's `chmod` without a umask, as BuildKit's do.

use crate::error::{BuildError, Result};

const EXECUTE: u32 = 0o111;
const STICKY: u32 = 0o1000;
/// The bits that belong to each class of users.
const USER: u32 = 0o4700;
const GROUP: u32 = 0o2070;
const OTHERS: u32 = 0o0007;
const OPERATORS: [char; 3] = ['+', '-', '='];

/// A change of file modes.
#[derive(Debug)]
pub enum Chmod {
    Octal(u32),
    Symbolic(Vec<Change>),
}

/// One operation of a symbolic mode, such as `go-w`.
#[derive(Debug)]
pub struct Change {
    /// The bits that the operation can change.
    mask: u32,
    operator: char,
    permissions: String,
}

impl Chmod {
    pub fn parse(text: &str) -> Result<Self> {
        let chmod = match u32::from_str_radix(text, 8) {
            Ok(mode) => (mode <= 0o7777).then_some(Self::Octal(mode)),
            Err(_) => parse_symbolic(text).map(Self::Symbolic),
        };
        chmod.ok_or_else(|| {
            BuildError::Rejected(format!(
                "invalid chmod parameter: '{text}'. it should be octal string and between 0 and \
                 07777, or a symbolic mode such as u=rwX,go=rX"
            ))
        })
    }

    /// Returns the new permission bits of a file whose `st_mode`, with its type, is `original`.
    pub fn apply(&self, original: u32) -> u32 {
        let changes = match self {
            Self::Octal(mode) => return *mode,
            Self::Symbolic(changes) => changes,
        };

        let mut mode = original & 0o7777;
        for change in changes {
            let letters = change.permissions.chars();
            let bits = letters.fold(0, |bits, letter| bits | letter_bits(letter, mode, original));
            mode = match change.operator {
                '+' => mode | (bits & change.mask),
                '-' => mode & !(bits & change.mask),
                _ => (mode & (!change.mask | STICKY)) | (bits & change.mask),
            };
        }
        mode
    }
}

/// Returns the bits that a permission stands for, in all classes of users.
fn letter_bits(letter: char, mode: u32, original: u32) -> u32 {
    let is_dir = rustix::fs::FileType::from_raw_mode(original) == rustix::fs::FileType::Directory;
    match letter {
        'r' => 0o444,
        'w' => 0o222,
        'x' => EXECUTE,
        'X' if is_dir || original & EXECUTE != 0 => EXECUTE,
        's' => 0o6000,
        't' => STICKY,
        // These copy the current permissions of a class.
        'u' => ((mode >> 6) & 0o7) * EXECUTE,
        'g' => ((mode >> 3) & 0o7) * EXECUTE,
        'o' => (mode & 0o7) * EXECUTE,
        _ => 0,
    }
}

fn parse_symbolic(text: &str) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    for clause in text.split(',') {
        let (classes, operations) = clause.split_at(clause.find(OPERATORS)?);
        let mask = parse_classes(classes)?;

        let operators = operations.chars().filter(|letter| OPERATORS.contains(letter));
        for (operator, permissions) in operators.zip(operations.split(OPERATORS).skip(1)) {
            if !permissions.chars().all(|letter| "rwxXstugo".contains(letter)) {
                return None;
            }
            changes.push(Change { mask, operator, permissions: permissions.to_owned() });
        }
    }
    Some(changes)
}

/// Returns the bits of classes such as `go`. No class means all of them.
fn parse_classes(classes: &str) -> Option<u32> {
    let classes = if classes.is_empty() { "a" } else { classes };

    let mut mask = 0;
    for class in classes.chars() {
        mask |= match class {
            'u' => USER | STICKY,
            'g' => GROUP | STICKY,
            'o' => OTHERS,
            'a' => USER | GROUP | OTHERS | STICKY,
            _ => return None,
        };
    }
    Some(mask)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_match_docker() {
        let (file, dir) = (0o100_644, 0o040_750);
        for (text, original, expected) in [
            ("0600", file, 0o600),
            ("+x", file, 0o755),
            ("u=rwX,go=rX", file, 0o644),
            ("u=rwX,go=rX", dir, 0o755),
            ("go-rwx,u+s", file, 0o4600),
            ("g=u,o-r,+t", file, 0o1660),
            ("o+t", file, 0o644),
            ("u+t,o+s", file, 0o1644),
            ("+s,=r", file, 0o444),
            ("u+x,g+X", file, 0o744),
            ("u+x-w,a+s,u=r", file, 0o2444),
            ("a-x,+X", dir, 0o751),
        ] {
            assert_eq!(Chmod::parse(text).unwrap().apply(original), expected, "{text}");
        }
        for text in ["9", "10000", "u", "u+z", "z+x", "+x,"] {
            assert!(Chmod::parse(text).is_err(), "{text}");
        }
    }
}
