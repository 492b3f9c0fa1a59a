//! Classic BPF programs for seccomp, and a compact encoding of the system calls that a program
//! always allows.
//!
//! The kernel compiles a filter each time it is loaded, in time proportional to its length.
//! libseccomp compares each system call separately, although most allowed system calls have
//! consecutive numbers.

/// BPF instruction: opcode, jump offset if true, jump offset if false, and operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instruction(pub u16, pub u8, pub u8, pub u32);

pub const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
pub const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
pub const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
const JUMP_IF_GREATER: u16 = (libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K) as u16;
const JUMP_IF_AT_LEAST: u16 = (libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K) as u16;
const JUMP: u16 = (libc::BPF_JMP | libc::BPF_JA) as u16;
const AND: u16 = (libc::BPF_ALU | libc::BPF_AND | libc::BPF_K) as u16;

/// Offset of the system call number in `seccomp_data`; see seccomp(2).
pub const SYSCALL_NR_OFFSET: u32 = 0;
/// Offset of the architecture in `seccomp_data`.
pub const ARCH_OFFSET: u32 = 4;
/// `AUDIT_ARCH_I386`, used by 32-bit x86 binaries.
pub const AUDIT_ARCH_I386: u32 = 0x4000_0003;
const AUDIT_ARCH_X86_64: u32 = 0xc000_003e;
const AUDIT_ARCH_AARCH64: u32 = 0xc000_00b7;
const AUDIT_ARCH_ARM: u32 = 0x4000_0028;

/// Upper bound for the number of entries in a system call table.
pub const TABLE_SIZE: u32 = 1024;

/// Returns the system call tables of this host, as the architecture and the first number.
pub fn tables() -> &'static [(u32, u32)] {
    match std::env::consts::ARCH {
        "x86_64" => &[(AUDIT_ARCH_X86_64, 0), (AUDIT_ARCH_I386, 0), (AUDIT_ARCH_X86_64, 1 << 30)],
        "aarch64" => &[(AUDIT_ARCH_AARCH64, 0), (AUDIT_ARCH_ARM, 0), (AUDIT_ARCH_ARM, 0xf_0000)],
        _ => &[],
    }
}

/// Parses an array of `struct sock_filter`.
pub fn decode(bytes: &[u8]) -> Vec<Instruction> {
    let mut program = Vec::new();
    for &[c0, c1, if_true, if_false, v0, v1, v2, v3] in bytes.as_chunks::<8>().0 {
        let code = u16::from_ne_bytes([c0, c1]);
        let value = u32::from_ne_bytes([v0, v1, v2, v3]);
        program.push(Instruction(code, if_true, if_false, value));
    }
    program
}

/// The inverse of [`decode`].
pub fn encode(program: &[Instruction]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for &Instruction(code, if_true, if_false, value) in program {
        bytes.extend(code.to_ne_bytes());
        bytes.extend([if_true, if_false]);
        bytes.extend(value.to_ne_bytes());
    }
    bytes
}

/// Returns the action for `data`, which is a prefix of `seccomp_data`. Returns `None` if the
/// program reads beyond it.
pub fn evaluate(program: &[Instruction], data: &[u32]) -> Option<u32> {
    let mut accumulator = 0;
    let mut next = 0;
    loop {
        let Instruction(code, if_true, if_false, value) = *program.get(next)?;
        let branch = |condition| usize::from(if condition { if_true } else { if_false });
        next += 1;

        match code {
            LOAD => accumulator = *data.get(value as usize / size_of::<u32>())?,
            AND => accumulator &= value,
            JUMP => next += value as usize,
            JUMP_IF_EQUAL => next += branch(accumulator == value),
            JUMP_IF_GREATER => next += branch(accumulator > value),
            JUMP_IF_AT_LEAST => next += branch(accumulator >= value),
            RETURN => return Some(value),
            _ => return None,
        }
    }
}

/// Returns instructions that allow the system calls that `program` allows regardless of their
/// arguments, and fall through for all others. Returns `None` if the host's tables are unknown or a
/// jump would be too long.
pub fn allowed_ranges(program: &[Instruction]) -> Option<Vec<Instruction>> {
    let mut result = Vec::new();
    for &(arch, first) in tables() {
        let bounds = range_bounds(program, arch, first);
        if bounds.is_empty() {
            continue;
        }

        // Another architecture skips the load, the search and the return.
        result.extend([
            Instruction(LOAD, 0, 0, ARCH_OFFSET),
            Instruction(JUMP_IF_EQUAL, 0, u8::try_from(bounds.len() + 2).ok()?, arch),
            Instruction(LOAD, 0, 0, SYSCALL_NR_OFFSET),
        ]);
        let end = result.len() + bounds.len();
        push_search(&mut result, &bounds, 0, end)?;
        result.push(Instruction(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW));
    }
    (!result.is_empty()).then_some(result)
}

/// Returns the numbers at which `program` switches between allowing and not allowing system calls
/// of one table. The calls 3 to 5 and 9 yield `[3, 6, 9, 10]`.
fn range_bounds(program: &[Instruction], arch: u32, first: u32) -> Vec<u32> {
    let end = first + TABLE_SIZE;
    let mut bounds = Vec::new();
    let mut was_allowed = false;
    for number in first..=end {
        let is_allowed =
            number < end && evaluate(program, &[number, arch]) == Some(libc::SECCOMP_RET_ALLOW);
        if is_allowed != was_allowed {
            bounds.push(number);
        }
        was_allowed = is_allowed;
    }
    bounds
}

/// Appends a binary search with one instruction per bound. `passed` is the number of bounds that
/// precede `bounds`.
///
/// Bounds alternate between the start and the end of a range, so a system call is allowed if it
/// has passed an odd number of them. The search then jumps to the instruction at `end`, and
/// otherwise past it.
fn push_search(
    program: &mut Vec<Instruction>,
    bounds: &[u32],
    passed: usize,
    end: usize,
) -> Option<()> {
    let (lower, rest) = bounds.split_at(bounds.len() / 2);
    let Some((&bound, upper)) = rest.split_first() else { return Some(()) };
    let upper_passed = passed + lower.len() + 1;

    // The search of the lower half follows this instruction, and that of the upper half follows it.
    // Jump offsets are relative to the next instruction.
    let offset_to_end = end - (program.len() + 1);
    let exit =
        |passed: usize| if passed.is_multiple_of(2) { offset_to_end + 1 } else { offset_to_end };
    let if_true = if upper.is_empty() { exit(upper_passed) } else { lower.len() };
    let if_false = if lower.is_empty() { exit(passed) } else { 0 };
    program.push(Instruction(
        JUMP_IF_AT_LEAST,
        u8::try_from(if_true).ok()?,
        u8::try_from(if_false).ok()?,
        bound,
    ));

    push_search(program, lower, passed, end)?;
    push_search(program, upper, upper_passed, end)
}
