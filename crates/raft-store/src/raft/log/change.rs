//! Log modifications other than appends, before encryption.

use std::io;

use crate::disk::database::Write;
use crate::disk::seal::Sealer;

pub(super) enum Change {
    Set { name: &'static str, plaintext: Vec<u8> },
    TruncateFrom(u64),
    PurgeTo(u64),
}

impl Change {
    pub(super) fn seal(self, sealer: &Sealer) -> io::Result<Write> {
        Ok(match self {
            Change::Set { name, plaintext } => {
                Write::Set { name, record: sealer.seal(name.as_bytes(), &plaintext)? }
            }
            Change::TruncateFrom(index) => Write::TruncateFrom(index),
            Change::PurgeTo(index) => Write::PurgeTo(index),
        })
    }
}
