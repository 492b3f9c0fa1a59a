//! Compiles seccomp filters and caches them on disk. Compilation takes several milliseconds, and the result depends only
//! on the profile and the capabilities. The default profile is defined in `profile::seccomp`; `custom` parses
//! user-supplied profiles.

mod custom;

use std::fs::{self, File};
use std::io::{self, Write};

use libseccomp::ScmpSyscall;
use libseccomp::{ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext};

use super::capabilities;
use crate::plan::{Plan, SeccompFilter};
use crate::profile::seccomp::{Condition, allow_rules};

/// Cache format version, included in file names. Increment it when the default profile or compiler settings change.
const CACHE_VERSION: u32 = 4;

/// Returns whether the filter sends user notifications to the shim.
pub fn needs_notifier(plan: &Plan) -> bool {
    plan.seccomp == SeccompFilter::Default && cfg!(target_arch = "x86_64")
}

/// Returns the compiled filter for a process with the specified capabilities. The result is empty if seccomp is disabled.
pub fn compiled_filter(plan: &Plan, caps: &[String]) -> Result<Vec<u8>, String> {
    let mask = capabilities::to_mask(caps);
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
        .map_err(|e| format!("failed to compile seccomp filter: {e}"))
}

fn compile(plan: &Plan, caps: &[String], file: &mut File) -> io::Result<()> {
    let mut prelude: &[Instruction] = &[];
    let context = match &plan.seccomp {
        SeccompFilter::Custom(name) => {
            let path = plan.seccomp_dir.join(format!("{name}.json"));
            let text = fs::read_to_string(path)
                .map_err(|e| io::Error::new(e.kind(), format!("failed to read profile: {e}")))?;
            let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
            let host = custom::Host { capabilities: caps, kernel: &kernel };
            custom::build(&text, &host).map_err(io::Error::other)?
        }
        _ => {
            if needs_notifier(plan) {
                prelude = NOTIFY_SOCKETCALL;
            }
            build_default_filter(caps).map_err(io::Error::other)?
        }
    };
    for Instruction(code, if_true, if_false, value) in prelude {
        let [low, high] = code.to_ne_bytes();
        file.write_all(&[low, high, *if_true, *if_false])?;
        file.write_all(&value.to_ne_bytes())?;
    }
    context.export_bpf(file).map_err(io::Error::other)
}

/// BPF instruction: opcode, jump offset if true, jump offset if false, and operand.
struct Instruction(u16, u8, u8, u32);

const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

/// Offset of the system call number in `seccomp_data`; see seccomp(2).
const SYSCALL_NR_OFFSET: u32 = 0;
/// Offset of the architecture in `seccomp_data`.
const ARCH_OFFSET: u32 = 4;
/// Offset of the first argument in `seccomp_data`.
const FIRST_ARG_OFFSET: u32 = 16;
/// `AUDIT_ARCH_I386`, used by 32-bit x86 binaries.
const AUDIT_ARCH_I386: u32 = 0x4000_0003;
/// System call number of `socketcall` on 32-bit x86.
const SOCKETCALL: u32 = 102;
/// `SYS_SOCKET`, the `socketcall` operation that creates a socket.
const SYS_SOCKET: u32 = 1;

/// Filter prelude that forwards 32-bit `socketcall(SYS_SOCKET)` calls to the shim. The address family is passed by
/// pointer, so the filter cannot inspect it. See `serve::seccomp_notifier`.
const NOTIFY_SOCKETCALL: &[Instruction] = &[
    Instruction(LOAD, 0, 0, ARCH_OFFSET),
    Instruction(JUMP_IF_EQUAL, 0, 5, AUDIT_ARCH_I386),
    Instruction(LOAD, 0, 0, SYSCALL_NR_OFFSET),
    Instruction(JUMP_IF_EQUAL, 0, 3, SOCKETCALL),
    Instruction(LOAD, 0, 0, FIRST_ARG_OFFSET),
    Instruction(JUMP_IF_EQUAL, 0, 1, SYS_SOCKET),
    Instruction(RETURN, 0, 0, libc::SECCOMP_RET_USER_NOTIF),
];

fn build_default_filter(
    capabilities: &[String],
) -> Result<ScmpFilterContext, libseccomp::error::SeccompError> {
    let mut context = ScmpFilterContext::new(ScmpAction::Errno(libc::EPERM))?;
    for arch in compat_architectures() {
        context.add_arch(*arch)?;
    }
    // Level 2 generates a binary tree instead of a linear chain, which keeps lookups fast for every system call.
    context.set_ctl_optimize(2)?;
    let (mut rules, clone3_returns_enosys) = allow_rules(capabilities);
    rules.sort_by_key(|(name, condition)| (*name, condition.is_some()));
    rules.dedup();
    for (name, condition) in rules {
        // System calls unknown to the installed libseccomp remain denied.
        let Ok(call) = ScmpSyscall::from_name(name) else { continue };
        match condition {
            None => context.add_rule(ScmpAction::Allow, call)?,
            Some(condition) => context.add_rule_conditional(
                ScmpAction::Allow,
                call,
                &[to_comparison(condition)],
            )?,
        };
    }
    if clone3_returns_enosys && let Ok(call) = ScmpSyscall::from_name("clone3") {
        context.add_rule(ScmpAction::Errno(libc::ENOSYS), call)?;
    }
    Ok(context)
}

fn to_comparison(condition: Condition) -> ScmpArgCompare {
    match condition {
        Condition::Equal(arg, value) => ScmpArgCompare::new(arg, ScmpCompareOp::Equal, value),
        Condition::Masked(arg, mask, value) => {
            ScmpArgCompare::new(arg, ScmpCompareOp::MaskedEqual(mask), value)
        }
    }
}

/// Returns the 32-bit architectures that are supported under the same rules.
fn compat_architectures() -> &'static [ScmpArch] {
    match std::env::consts::ARCH {
        "x86_64" => &[ScmpArch::X86, ScmpArch::X32],
        "aarch64" => &[ScmpArch::Arm],
        _ => &[],
    }
}
