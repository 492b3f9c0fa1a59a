//! Redirects a container's DNS queries without NAT, which spares its namespace connection tracking.

use std::io;
use std::sync::LazyLock;

use crate::kernel::bpf::{Program, Symbol};
use crate::netlink::traffic_control::add_ingress_filter;
use crate::rules::sandbox::RESOLVER;

/// The compiled `bpf/resolver.c`.
const OBJECT: &[u8] = include_bytes!("../../bpf/resolver.o");
/// The index of `lo` in every namespace.
const LOOPBACK_LINK: u32 = 1;

/// The program has no state, so all containers share it.
static PROGRAM: LazyLock<io::Result<Program>> = LazyLock::new(|| {
    let symbols = [
        ("ADDRESS", Symbol::Number(u32::from_ne_bytes(RESOLVER.address.octets()))),
        ("QUERY_PORT", Symbol::Number(RESOLVER.query_port.into())),
        ("LISTEN_PORT", Symbol::Number(RESOLVER.listen_port.into())),
    ];
    Program::load(OBJECT, "exchange_ports", &symbols)
});

/// Redirects the queries in the calling thread's namespace, which must be new. Returns whether the
/// kernel supports that.
pub(crate) fn redirect_queries() -> bool {
    let attached = match &*PROGRAM {
        Ok(program) => add_ingress_filter(LOOPBACK_LINK, program),
        Err(error) => Err(error.kind().into()),
    };
    attached.inspect_err(|error| tracing::debug!(%error, "DNS queries will use NAT")).is_ok()
}
