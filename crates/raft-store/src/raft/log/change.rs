//! Log modifications other than appends, before encryption.

use std::io;

use crate::disk::database::WriteOp;
use crate::disk::seal::Sealer;

pub(super) enum Change {
    PutNamed { name: &'static str, plaintext: Vec<u8> },
    TruncateFrom(u64),
    PurgeTo(u64),
}

impl Change {
    pub(super) fn seal(self, sealer: &Sealer) -> io::Result<WriteOp> {
        Ok(match self {
            Change::PutNamed { name, plaintext } => {
                WriteOp::PutNamed { name, record: sealer.seal(name.as_bytes(), &plaintext)? }
            }
            Change::TruncateFrom(index) => WriteOp::TruncateFrom(index),
            Change::PurgeTo(index) => WriteOp::PurgeTo(index),
        })
    }
}
