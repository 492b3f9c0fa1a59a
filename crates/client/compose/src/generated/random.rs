//! Random values. They come from the generator of `rand`, which is cryptographically secure and is
//! seeded by the operating system.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::diagnostic::Diagnostic;
use crate::view::View;

/// Default number of characters or bytes.
const DEFAULT_SIZE: usize = 32;
const MAX_SIZE: usize = 1024;

const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const LETTERS_AND_DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const HEX_DIGITS: &[u8] = b"0123456789abcdef";

/// The form of a random value.
#[derive(Clone, Copy)]
pub enum Random {
    /// Letters and digits, which need no escaping in a URL, a shell or SQL. The first one is a
    /// letter, so that no configuration file reads the value as a number.
    Password {
        length: usize,
    },
    Hex {
        length: usize,
    },
    Base64 {
        bytes: usize,
    },
    /// Version 4 of <https://www.rfc-editor.org/rfc/rfc9562#section-5.4>.
    Uuid,
}

impl Random {
    pub fn generate(self) -> String {
        match self {
            Self::Password { length } => {
                [draw(LETTERS, 1), draw(LETTERS_AND_DIGITS, length - 1)].concat()
            }
            Self::Hex { length } => draw(HEX_DIGITS, length),
            Self::Base64 { bytes } => {
                STANDARD.encode(rand::random_iter::<u8>().take(bytes).collect::<Vec<u8>>())
            }
            Self::Uuid => {
                let hex = |length| draw(HEX_DIGITS, length);
                let variant = draw(b"89ab", 1);
                format!("{}-{}-4{}-{variant}{}-{}", hex(8), hex(4), hex(3), hex(3), hex(12))
            }
        }
    }
}

/// Parses the optional number of characters or bytes of `entry`, which is at least 1.
pub fn parse_size(entry: &View<'_>, key: &str) -> Result<usize, Diagnostic> {
    let size = entry.parse_optional(key, |size| size.integer_in(1..=MAX_SIZE))?;
    Ok(size.unwrap_or(DEFAULT_SIZE))
}

/// Returns `length` random characters of the ASCII `alphabet`.
fn draw(alphabet: &[u8], length: usize) -> String {
    let random_index = |_| rand::random_range::<usize, _>(0..alphabet.len());
    (0..length).map(random_index).map(|index| char::from(alphabet[index])).collect()
}
