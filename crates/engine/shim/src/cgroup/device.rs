//! Device access control for cgroups.
//!
//! cgroup v1 uses a list of rules. On cgroup v2, the kernel runs a BPF filter on each device
//! access, and this module assembles the filter from the same rules. Loading it directly avoids a
//! dependency on libbpf.
//!
//! The filter loads the requested access into registers and then has one block per rule:
//!
//! ```text
//! if type != rule.type            goto next rule
//! if access & !rule.access != 0   goto next rule
//! if major != rule.major          goto next rule     (omitted for a wildcard)
//! if minor != rule.minor          goto next rule     (omitted for a wildcard)
//! return ALLOW
//! ```
//!
//! After the last block, it denies the access.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};

use crate::profile::device::Rule;

/// A BPF instruction in the kernel's layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
struct Instruction {
    code: u8,
    /// Destination register in the low nibble, source register in the high nibble.
    registers: u8,
    offset: i16,
    immediate: u32,
}

/// Register that points to the kernel's access context, which has three 32-bit fields.
const REG_CONTEXT: u8 = 1;
/// Register that holds the return value.
const REG_RESULT: u8 = 0;
// Registers that hold the requested access and the device for the whole filter.
const REG_ACCESS: u8 = 2;
const REG_KIND: u8 = 3;
const REG_MAJOR: u8 = 4;
const REG_MINOR: u8 = 5;
/// Register for an intermediate value within a rule.
const REG_SCRATCH: u8 = 6;

// Opcodes from <linux/bpf.h>, using the 32-bit variants where available.
const LOAD: u8 = 0x61;
const MOVE_REG: u8 = 0xbc;
const MOVE_IMM: u8 = 0xb4;
const AND: u8 = 0x54;
const SHIFT_RIGHT: u8 = 0x74;
const JUMP_IF_NOT_EQUAL: u8 = 0x55;
const EXIT: u8 = 0x95;

// Byte offsets of the fields of `struct bpf_cgroup_dev_ctx`.
const ACCESS_TYPE_OFFSET: i16 = 0;
const MAJOR_OFFSET: i16 = 4;
const MINOR_OFFSET: i16 = 8;

// The field `access_type` has the access bits in its upper half and the device type in its lower.
const ACCESS_SHIFT: u32 = 16;
const DEVICE_TYPE_MASK: u32 = 0xffff;

// Return values of the filter.
const DENY: u32 = 0;
const ALLOW: u32 = 1;

// Device types and access bits in `struct bpf_cgroup_dev_ctx`.
const DEVICE_BLOCK: u32 = 1;
const DEVICE_CHAR: u32 = 2;
const ACCESS_MKNOD: u32 = 1;
const ACCESS_READ: u32 = 2;
const ACCESS_WRITE: u32 = 4;

const BPF_PROG_LOAD: libc::c_long = 5;
const BPF_PROG_ATTACH: libc::c_long = 8;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
/// Also run the filters attached to ancestor cgroups.
const BPF_F_ALLOW_MULTI: u32 = 2;

/// The kernel requires a license string. The GPL is needed only to call certain kernel helpers.
const LICENSE: &std::ffi::CStr = c"MIT";

/// Restricts a v2 cgroup to the `allowed` devices.
pub fn restrict_v2(group: &Path, allowed: &[Rule]) -> io::Result<()> {
    // Before Linux 5.11, BPF filters count as locked memory, so try to lift that limit. It must be
    // restored even if loading fails, because the container inherits it.
    let (soft, hard) = getrlimit(Resource::RLIMIT_MEMLOCK)?;
    let _ = setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY);
    let loaded = load_program(&assemble(allowed));
    setrlimit(Resource::RLIMIT_MEMLOCK, soft, hard)?;
    let prog_fd = loaded?;

    let group = File::open(group)?;
    let attributes = AttachAttr {
        target_fd: raw_fd(&group),
        prog_fd: raw_fd(&prog_fd),
        attach_type: BPF_CGROUP_DEVICE,
        flags: BPF_F_ALLOW_MULTI,
    };
    bpf(BPF_PROG_ATTACH, &attributes).map(drop)
}

/// Restricts a v1 cgroup to the `allowed` devices.
pub fn restrict_v1(group: &Path, allowed: &[Rule]) -> io::Result<()> {
    // Deny all devices (`a`) first, because a new cgroup inherits its parent's rules.
    fs::write(group.join("devices.deny"), "a")?;
    for rule in allowed {
        fs::write(group.join("devices.allow"), format_rule(rule))?;
    }
    Ok(())
}

fn format_rule(rule: &Rule) -> String {
    let major = number_or_wildcard(rule.major);
    let minor = number_or_wildcard(rule.minor);
    format!("{} {major}:{minor} {}", rule.kind, rule.access)
}

fn number_or_wildcard(number: Option<u32>) -> String {
    match number {
        Some(number) => number.to_string(),
        None => "*".to_owned(),
    }
}

/// Assembles a filter that loads the access context into registers, tries each rule, and denies
/// access if none matches.
fn assemble(allowed: &[Rule]) -> Vec<Instruction> {
    let mut program = vec![
        load_field(REG_ACCESS, ACCESS_TYPE_OFFSET),
        op_reg(MOVE_REG, REG_KIND, REG_ACCESS),
        op_imm(AND, REG_KIND, DEVICE_TYPE_MASK),
        op_imm(SHIFT_RIGHT, REG_ACCESS, ACCESS_SHIFT),
        load_field(REG_MAJOR, MAJOR_OFFSET),
        load_field(REG_MINOR, MINOR_OFFSET),
    ];

    for rule in allowed {
        program.extend(assemble_rule(rule));
    }

    program.extend(return_verdict(DENY));
    program
}

/// Assembles a block that allows the access if `rule` matches, and falls through otherwise.
fn assemble_rule(rule: &Rule) -> Vec<Instruction> {
    let kind = if rule.kind == 'b' { DEVICE_BLOCK } else { DEVICE_CHAR };
    let forbidden_access = !access_bits(rule.access);

    let mut block = vec![
        skip_rule_unless_equal(REG_KIND, kind),
        // The request must not have an access bit that the rule lacks.
        op_reg(MOVE_REG, REG_SCRATCH, REG_ACCESS),
        op_imm(AND, REG_SCRATCH, forbidden_access),
        skip_rule_unless_equal(REG_SCRATCH, 0),
    ];
    if let Some(major) = rule.major {
        block.push(skip_rule_unless_equal(REG_MAJOR, major));
    }
    if let Some(minor) = rule.minor {
        block.push(skip_rule_unless_equal(REG_MINOR, minor));
    }
    block.extend(return_verdict(ALLOW));

    // The length of the block is known now, so fill in the jumps. A jump's offset is the number of
    // instructions that it skips, which here is all that follow it in the block.
    let block_len = block.len();
    for (index, instruction) in block.iter_mut().enumerate() {
        if instruction.code == JUMP_IF_NOT_EQUAL {
            let following = block_len - (index + 1);
            instruction.offset = i16::try_from(following).unwrap_or(i16::MAX);
        }
    }
    block
}

/// Converts a combination of `r`, `w` and `m` to `ACCESS_*` bits.
fn access_bits(letters: &str) -> u32 {
    let mut bits = 0;
    for letter in letters.chars() {
        bits |= match letter {
            'm' => ACCESS_MKNOD,
            'r' => ACCESS_READ,
            _ => ACCESS_WRITE,
        };
    }
    bits
}

/// Returns a jump to the next rule. [`assemble_rule`] sets its offset.
const fn skip_rule_unless_equal(register: u8, value: u32) -> Instruction {
    op_imm(JUMP_IF_NOT_EQUAL, register, value)
}

const fn return_verdict(verdict: u32) -> [Instruction; 2] {
    let exit = Instruction { code: EXIT, registers: 0, offset: 0, immediate: 0 };
    [op_imm(MOVE_IMM, REG_RESULT, verdict), exit]
}

/// Returns an operation on a register and a constant.
const fn op_imm(code: u8, register: u8, immediate: u32) -> Instruction {
    Instruction { code, registers: register, offset: 0, immediate }
}

/// Returns an operation on two registers.
const fn op_reg(code: u8, dst: u8, src: u8) -> Instruction {
    Instruction { code, registers: dst | (src << 4), offset: 0, immediate: 0 }
}

/// Loads the field at `offset` in the access context into `dst`.
const fn load_field(dst: u8, offset: i16) -> Instruction {
    Instruction { code: LOAD, registers: dst | (REG_CONTEXT << 4), offset, immediate: 0 }
}

/// `union bpf_attr` layout for `BPF_PROG_LOAD`.
#[repr(C)]
struct LoadAttr {
    prog_type: u32,
    insn_count: u32,
    insns: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log_buf: u64,
    kernel_version: u32,
    flags: u32,
}

/// `union bpf_attr` layout for `BPF_PROG_ATTACH`.
#[repr(C)]
struct AttachAttr {
    target_fd: u32,
    prog_fd: u32,
    attach_type: u32,
    flags: u32,
}

fn load_program(insns: &[Instruction]) -> io::Result<OwnedFd> {
    let attributes = LoadAttr {
        prog_type: BPF_PROG_TYPE_CGROUP_DEVICE,
        insn_count: u32::try_from(insns.len()).map_err(io::Error::other)?,
        insns: insns.as_ptr() as u64,
        license: LICENSE.as_ptr() as u64,
        log_level: 0,
        log_size: 0,
        log_buf: 0,
        kernel_version: 0,
        flags: 0,
    };
    let raw = bpf(BPF_PROG_LOAD, &attributes)?;
    // SAFETY: `raw` is a new file descriptor with no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(raw) })
}

fn bpf<T>(command: libc::c_long, attributes: &T) -> io::Result<i32> {
    // SAFETY: the kernel reads `size_of::<T>()` initialized bytes and copies any referenced data
    // before returning.
    let raw = unsafe { libc::syscall(libc::SYS_bpf, command, attributes, size_of::<T>()) };
    match i32::try_from(raw) {
        Ok(raw) if raw >= 0 => Ok(raw),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns the file descriptor as the `u32` that the kernel expects. Open descriptors are never
/// negative.
fn raw_fd(file: &impl AsRawFd) -> u32 {
    file.as_raw_fd().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::device::DEFAULT_RULES;

    const BLOCK: u32 = 1;
    const CHARACTER: u32 = 2;
    const MKNOD: u32 = 1;
    const READ: u32 = 2;
    const WRITE: u32 = 4;

    /// Interprets the filter and returns whether it allows the access.
    fn is_allowed(insns: &[Instruction], kind: u32, access: u32, device: (u32, u32)) -> bool {
        let fields = [access << 16 | kind, device.0, device.1];
        let mut registers = [0_u32; 11];
        let mut next = 0;
        loop {
            let Instruction { code, registers: pair, offset, immediate } = insns[next];
            let (dst, src) = (usize::from(pair & 15), usize::from(pair >> 4));
            next += 1;
            match code {
                LOAD => registers[dst] = fields[usize::try_from(offset).unwrap() / 4],
                MOVE_REG => registers[dst] = registers[src],
                MOVE_IMM => registers[dst] = immediate,
                AND => registers[dst] &= immediate,
                SHIFT_RIGHT => registers[dst] >>= immediate,
                JUMP_IF_NOT_EQUAL if registers[dst] != immediate => {
                    next += usize::try_from(offset).unwrap();
                }
                JUMP_IF_NOT_EQUAL => {}
                EXIT => return registers[0] == 1,
                _ => panic!("unknown opcode {code:#x}"),
            }
        }
    }

    #[test]
    fn allows_safe_devices_and_mknod() {
        let insns = assemble(DEFAULT_RULES);
        assert!(is_allowed(&insns, CHARACTER, READ | WRITE, (1, 3)));
        assert!(is_allowed(&insns, CHARACTER, READ, (136, 7)));
        assert!(is_allowed(&insns, CHARACTER, MKNOD, (10, 200)));
        assert!(is_allowed(&insns, BLOCK, MKNOD, (8, 0)));
    }

    #[test]
    fn denies_disks_memory_and_kernel_log() {
        let insns = assemble(DEFAULT_RULES);
        assert!(!is_allowed(&insns, BLOCK, READ, (8, 0)));
        assert!(!is_allowed(&insns, BLOCK, READ | MKNOD, (8, 0)));
        assert!(!is_allowed(&insns, BLOCK, READ, (1, 3)));
        assert!(!is_allowed(&insns, CHARACTER, READ, (1, 1)));
        assert!(!is_allowed(&insns, CHARACTER, WRITE, (1, 11)));
    }

    #[test]
    fn formats_v1_rules() {
        let rules: Vec<String> = DEFAULT_RULES.iter().map(format_rule).collect();
        assert_eq!(rules[..3], ["c *:* m", "b *:* m", "c 1:3 rwm"]);
        assert!(rules.contains(&"c 136:* rwm".to_owned()));
    }

    #[test]
    fn restores_the_memlock_limit() {
        let (dir, before) = (tempfile::tempdir().unwrap(), getrlimit(Resource::RLIMIT_MEMLOCK));
        // The filter is loaded, but cannot be attached to a directory that is not a cgroup.
        restrict_v2(dir.path(), DEFAULT_RULES).unwrap_err();
        assert_eq!(getrlimit(Resource::RLIMIT_MEMLOCK), before);
    }

    #[test]
    #[ignore = "needs root"]
    fn kernel_accepts_filter() {
        load_program(&assemble(DEFAULT_RULES)).expect("this test requires root and cgroup BPF");
    }
}
