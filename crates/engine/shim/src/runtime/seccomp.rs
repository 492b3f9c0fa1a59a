//! Compiles seccomp filters and caches them on disk. Compilation takes several milliseconds, and
//! the result depends only on the profile and the capabilities. The default profile is defined in
//! `profile::seccomp`; `custom` parses user-supplied profiles.

pub mod bpf;
mod custom;

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};

use libseccomp::ScmpSyscall;
use libseccomp::{ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext};
use rustix::fs::{MemfdFlags, memfd_create};
use swarm_disk::checksum;

use self::bpf::{ARCH_OFFSET, AUDIT_ARCH_I386, Instruction, SYSCALL_NR_OFFSET};
use super::capabilities;
use crate::error::{Context, OperationError};
use crate::plan::{Plan, SeccompFilter};
use crate::profile::seccomp::{AllowRule, Condition, allow_rules};

/// Cache format version, included in file names. Increment it when the default profile or compiler
/// settings change.
const CACHE_VERSION: u32 = 6;

/// Returns whether the filter sends user notifications to the shim.
pub fn needs_notifier(plan: &Plan) -> bool {
    plan.seccomp == SeccompFilter::Default && cfg!(target_arch = "x86_64")
}

/// Returns the compiled filter for a process with the specified capabilities. The result is empty
/// if seccomp is disabled.
pub fn compiled_filter(plan: &Plan, caps: &[String]) -> Result<Vec<u8>, OperationError> {
    let mask = capabilities::to_mask(caps);
    let name = match &plan.seccomp {
        SeccompFilter::None => return Ok(Vec::new()),
        SeccompFilter::Default => format!("{mask:010x}-{CACHE_VERSION}.bpf"),
        SeccompFilter::Custom(name) => format!("{name}-{mask:010x}-{CACHE_VERSION}.bpf"),
    };

    // The kernel rejects only some damaged programs, and the others could allow the wrong calls.
    let path = plan.seccomp_dir.join(name);
    let cached = fs::read(&path).unwrap_or_default();
    if let Some(bpf) = checksum::strip(&cached) {
        return Ok(bpf.to_vec());
    }

    let bpf =
        export(|file| compile(plan, caps, file)).context("failed to compile seccomp filter")?;
    // If the file cannot be written, as on a full disk, the next container compiles it again.
    let _ = fs::create_dir_all(&plan.seccomp_dir)
        .and_then(|()| swarm_disk::write_atomic(&path, 0o600, &checksum::append(&bpf)));
    Ok(bpf)
}

/// Returns what `write` writes. libseccomp can export a program only to a file.
fn export(write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<Vec<u8>> {
    let mut file = File::from(memfd_create("seccomp", MemfdFlags::CLOEXEC)?);
    write(&mut file)?;

    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn compile(plan: &Plan, caps: &[String], file: &mut File) -> io::Result<()> {
    if let SeccompFilter::Custom(name) = &plan.seccomp {
        let path = plan.seccomp_dir.join(format!("{name}.json"));
        let text = fs::read_to_string(path)
            .map_err(|e| io::Error::new(e.kind(), format!("failed to read profile: {e}")))?;
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let host = custom::Host { capabilities: caps, kernel: &kernel };
        let context = custom::build(&text, &host).map_err(io::Error::other)?;
        return context.export_bpf(file).map_err(io::Error::other);
    }

    if needs_notifier(plan) {
        file.write_all(&bpf::encode(NOTIFY_SOCKETCALL))?;
    }
    file.write_all(&bpf::encode(&compile_default(caps)?))
}

/// Compiles the default profile. libseccomp's program has one comparison per system call, which
/// makes it slow to load. That program is therefore only used to find the ranges of calls that are
/// always allowed. The result tests those ranges, and then runs a second, much shorter program from
/// libseccomp that has only the conditional rules.
fn compile_default(caps: &[String]) -> io::Result<Vec<Instruction>> {
    let (mut rules, clone3_returns_enosys) = allow_rules(caps);
    let complete = compile_rules(&rules, clone3_returns_enosys)?;
    let Some(ranges) = bpf::allowed_ranges(&complete) else { return Ok(complete) };

    rules.retain(|(_, condition)| condition.is_some());
    Ok([ranges, compile_rules(&rules, clone3_returns_enosys)?].concat())
}

fn compile_rules(rules: &[AllowRule], clone3_returns_enosys: bool) -> io::Result<Vec<Instruction>> {
    let context = build_filter(rules.to_vec(), clone3_returns_enosys).map_err(io::Error::other)?;
    let bytes = export(|file| context.export_bpf(file).map_err(io::Error::other))?;
    Ok(bpf::decode(&bytes))
}

/// Offset of the first argument in `seccomp_data`.
const FIRST_ARG_OFFSET: u32 = 16;
/// System call number of `socketcall` on 32-bit x86.
const SOCKETCALL: u32 = 102;
/// `SYS_SOCKET`, the `socketcall` operation that creates a socket.
const SYS_SOCKET: u32 = 1;

/// Filter prelude that forwards 32-bit `socketcall(SYS_SOCKET)` calls to the shim. The address
/// family is passed by pointer, so the filter cannot inspect it. See `serve::seccomp_notifier`.
const NOTIFY_SOCKETCALL: &[Instruction] = &[
    // Each mismatch skips all remaining instructions of the prelude.
    Instruction::load(ARCH_OFFSET),
    Instruction::skip_unless_equal(AUDIT_ARCH_I386, 5),
    Instruction::load(SYSCALL_NR_OFFSET),
    Instruction::skip_unless_equal(SOCKETCALL, 3),
    Instruction::load(FIRST_ARG_OFFSET),
    Instruction::skip_unless_equal(SYS_SOCKET, 1),
    Instruction::return_action(libc::SECCOMP_RET_USER_NOTIF),
];

fn build_filter(
    mut rules: Vec<AllowRule>,
    clone3_returns_enosys: bool,
) -> Result<ScmpFilterContext, libseccomp::error::SeccompError> {
    let mut context = ScmpFilterContext::new(ScmpAction::Errno(libc::EPERM))?;
    for arch in compat_architectures() {
        context.add_arch(*arch)?;
    }
    // Level 2 generates a binary tree instead of a linear chain, which keeps lookups fast for every
    // system call.
    context.set_ctl_optimize(2)?;

    // Several capabilities allow the same system call, so remove the duplicates.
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
        Condition::Equal { arg, value } => ScmpArgCompare::new(arg, ScmpCompareOp::Equal, value),
        Condition::Masked { arg, mask, value } => {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::ALL_CAPABILITIES;

    /// Values of the first argument, which is the only one that the default profile tests, as its
    /// two halves.
    fn arguments() -> impl Iterator<Item = (u32, u32)> {
        let flags = (6..32).map(|bit| 1 << bit).chain([0x2_0008, u32::MAX]);
        (0..48).chain(flags).map(|low| (low, 0)).chain([(2, 1), (40, 1), (u32::MAX, u32::MAX)])
    }

    #[test]
    fn compact_filter_is_equivalent_to_the_output_of_libseccomp() {
        for caps in [Vec::new(), ALL_CAPABILITIES.iter().map(ToString::to_string).collect()] {
            let (rules, clone3_returns_enosys) = allow_rules(&caps);
            let complete = compile_rules(&rules, clone3_returns_enosys).unwrap();
            let compact = compile_default(&caps).unwrap();
            assert_eq!(bpf::decode(&bpf::encode(&compact)), compact);
            assert!(compact.len() < complete.len() / 2, "{} of {}", compact.len(), complete.len());
            for &(arch, first) in bpf::tables().iter().chain(&[(0x1234, 0)]) {
                let numbers = first.saturating_sub(2)..first + bpf::TABLE_SIZE + 2;
                for number in numbers.chain([1 << 31, u32::MAX]) {
                    for (low, high) in arguments() {
                        let data = [number, arch, 0, 0, low, high];
                        let expected = bpf::evaluate(&complete, &data).unwrap();
                        assert_eq!(bpf::evaluate(&compact, &data), Some(expected), "{data:x?}");
                    }
                }
            }
        }
    }
}
