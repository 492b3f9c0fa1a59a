//! Access to cluster state without a running replica: archives and the files of a stopped replica.

pub(crate) mod archive;
pub(crate) mod recovery;
