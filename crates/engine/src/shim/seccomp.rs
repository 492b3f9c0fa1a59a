//! Compiles system call filters (seccomp) and caches them in files. Compiling takes some milliseconds, and the result depends
//! only on the profile and the capabilities. The default profile is the table in `profile::seccomp`; `custom` reads those of
//! users.

mod custom;

use std::fs::{self, File};
use std::io::{self, Write};

use libseccomp::ScmpSyscall;
use libseccomp::{ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext};

use super::capabilities;
use crate::plan::{Plan, SeccompFilter};
use crate::profile::seccomp::{Condition, allow_rules};

/// Part of the files' names. It must be raised when the table or the compiler's settings change.
const CACHE_VERSION: u32 = 3;

/// Whether the filter notifies the shim of some calls.
pub fn needs_notifier(plan: &Plan) -> bool {
    plan.seccomp == SeccompFilter::Default && cfg!(target_arch = "x86_64")
}

/// The compiled filter of the plan's container, for a process with these capabilities. Empty if it has none.
pub fn load(plan: &Plan, caps: &[String]) -> Result<Vec<u8>, String> {
    let mask = capabilities::mask(caps);
    let name = match &plan.seccomp {
        SeccompFilter::None => return Ok(Vec::new()),
        SeccompFilter::Default => format!("{mask:010x}-{CACHE_VERSION}.bpf"),
        SeccompFilter::Custom(name) => format!("{name}-{mask:010x}-{CACHE_VERSION}.bpf"),
    };
    let path = plan.seccomp_dir.join(name);
    if let Ok(bpf) = fs::read(&path)
        && !bpf.is_empty()
    {
        return Ok(bpf);
    }
    fs::create_dir_all(&plan.seccomp_dir)
        .and_then(|()| {
            swarm_disk::write_atomic_with(&path, 0o600, |file| compile(plan, caps, file))
        })
        .and_then(|_| fs::read(&path))
        .map_err(|e| format!("system call filter: {e}"))
}

fn compile(plan: &Plan, caps: &[String], file: &mut File) -> io::Result<()> {
    let mut prelude: &[Instruction] = &[];
    let context = match &plan.seccomp {
        SeccompFilter::Custom(name) => {
            let path = plan.seccomp_dir.join(format!("{name}.json"));
            let text = fs::read_to_string(path)
                .map_err(|e| io::Error::new(e.kind(), format!("read profile: {e}")))?;
            let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
            let host = custom::Host { capabilities: caps, kernel: &kernel };
            custom::build(&text, &host).map_err(io::Error::other)?
        }
        _ => {
            prelude = NOTIFY_SOCKETCALL;
            build(caps).map_err(io::Error::other)?
        }
    };
    for Instruction(code, if_true, if_false, value) in prelude {
        let [low, high] = code.to_ne_bytes();
        file.write_all(&[low, high, *if_true, *if_false])?;
        file.write_all(&value.to_ne_bytes())?;
    }
    context.export_bpf(file).map_err(io::Error::other)
}

/// One instruction of a filter: its code, how many instructions are skipped if a comparison holds and if it does not, and a
/// value.
struct Instruction(u16, u8, u8, u32);

const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

/// Offset of the call's number in `seccomp_data` (seccomp(2)).
const CALL_NUMBER: u32 = 0;
/// Offset of the call's architecture in `seccomp_data`.
const ARCHITECTURE: u32 = 4;
/// Offset of the first argument in `seccomp_data`.
const FIRST_ARGUMENT: u32 = 16;
/// `AUDIT_ARCH_I386`: programs of 32 bits.
const I386: u32 = 0x4000_0003;
/// Number of the call `socketcall` for programs of 32 bits.
const SOCKETCALL: u32 = 102;
/// `SYS_SOCKET`: the first argument with which `socketcall` opens a socket.
const OPEN_SOCKET: u32 = 1;

/// Instructions before the rules. Programs of 32 bits may open a socket by `socketcall`, with the address family behind a
/// pointer, which a filter cannot read. So the shim is notified, see `serve::seccomp_notifier`.
#[cfg(target_arch = "x86_64")]
const NOTIFY_SOCKETCALL: &[Instruction] = &[
    Instruction(LOAD, 0, 0, ARCHITECTURE),
    Instruction(JUMP_IF_EQUAL, 0, 5, I386),
    Instruction(LOAD, 0, 0, CALL_NUMBER),
    Instruction(JUMP_IF_EQUAL, 0, 3, SOCKETCALL),
    Instruction(LOAD, 0, 0, FIRST_ARGUMENT),
    Instruction(JUMP_IF_EQUAL, 0, 1, OPEN_SOCKET),
    Instruction(RETURN, 0, 0, libc::SECCOMP_RET_USER_NOTIF),
];
#[cfg(not(target_arch = "x86_64"))]
const NOTIFY_SOCKETCALL: &[Instruction] = &[];

fn build(capabilities: &[String]) -> Result<ScmpFilterContext, libseccomp::error::SeccompError> {
    let mut context = ScmpFilterContext::new(ScmpAction::Errno(libc::EPERM))?;
    for arch in foreign_architectures() {
        context.add_arch(*arch)?;
    }
    // Level 2 is a binary tree instead of a chain of comparisons, so that calls late in the table are fast too.
    context.set_ctl_optimize(2)?;
    let (mut rules, hide_clone3) = allow_rules(capabilities);
    rules.sort_by_key(|(name, condition)| (*name, condition.is_some()));
    rules.dedup();
    for (name, condition) in rules {
        // The installed library does not know newer calls, which then stay forbidden.
        let Ok(call) = ScmpSyscall::from_name(name) else { continue };
        match condition {
            None => context.add_rule(ScmpAction::Allow, call)?,
            Some(condition) => {
                context.add_rule_conditional(ScmpAction::Allow, call, &[compare(condition)])?
            }
        };
    }
    if hide_clone3 && let Ok(call) = ScmpSyscall::from_name("clone3") {
        context.add_rule(ScmpAction::Errno(libc::ENOSYS), call)?;
    }
    Ok(context)
}

fn compare(condition: Condition) -> ScmpArgCompare {
    match condition {
        Condition::Equal(arg, value) => ScmpArgCompare::new(arg, ScmpCompareOp::Equal, value),
        Condition::Masked(arg, mask, value) => {
            ScmpArgCompare::new(arg, ScmpCompareOp::MaskedEqual(mask), value)
        }
    }
}

/// Architectures of 32 bits whose programs run too, under the same rules.
fn foreign_architectures() -> &'static [ScmpArch] {
    match std::env::consts::ARCH {
        "x86_64" => &[ScmpArch::X86, ScmpArch::X32],
        "aarch64" => &[ScmpArch::Arm],
        _ => &[],
    }
}
