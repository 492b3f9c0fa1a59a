//! Classic BPF programs for seccomp, and a compact encoding of the system calls that a program
//! always allows.
//!
//! The kernel compiles a filter each time it is loaded, in time proportional to its length.
//! libseccomp compares each system call separately, although most allowed system calls have
//! consecutive numbers.

/// BPF instruction: opcode, jump offset if true, jump offset if false, and operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instruction(pub u16, pub u8, pub u8, pub u32);

impl Instruction {
    /// Loads the 32-bit field at `offset` in `seccomp_data`.
    pub const fn load(offset: u32) -> Self {
        Self(LOAD, 0, 0, offset)
    }

    /// Skips the next `count` instructions unless the loaded field equals `value`.
    pub const fn skip_unless_equal(value: u32, count: u8) -> Self {
        Self(JUMP_IF_EQUAL, 0, count, value)
    }

    /// Ends the program with a `SECCOMP_RET_*` action.
    pub const fn return_action(action: u32) -> Self {
        Self(RETURN, 0, 0, action)
    }
}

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

/// First number of the x32 system calls, which share the architecture of x86-64.
const X32_SYSCALL_BASE: u32 = 1 << 30;
/// First number of the calls that are private to 32-bit Arm, such as `set_tls`.
const ARM_PRIVATE_BASE: u32 = 0xf_0000;

/// Upper bound for the number of entries in a system call table.
pub const TABLE_SIZE: u32 = 1024;

/// Returns the system call tables of this host, as the architecture and the first number.
pub fn tables() -> &'static [(u32, u32)] {
    match std::env::consts::ARCH {
        "x86_64" => {
            &[(AUDIT_ARCH_X86_64, 0), (AUDIT_ARCH_I386, 0), (AUDIT_ARCH_X86_64, X32_SYSCALL_BASE)]
        }
        "aarch64" => {
            &[(AUDIT_ARCH_AARCH64, 0), (AUDIT_ARCH_ARM, 0), (AUDIT_ARCH_ARM, ARM_PRIVATE_BASE)]
        }
        _ => &[],
    }
}

/// Parses an array of `struct sock_filter`.
pub fn decode(bytes: &[u8]) -> Vec<Instruction> {
    let mut program = Vec::new();
    // Each instruction has 8 bytes: a 16-bit opcode, two jump offsets and a 32-bit operand.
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

        // For a call from another architecture, skip the rest of this table's instructions: one
        // load, one comparison per bound, and one return.
        let skipped = u8::try_from(1 + bounds.len() + 1).ok()?;
        result.extend([
            Instruction::load(ARCH_OFFSET),
            Instruction::skip_unless_equal(arch, skipped),
            Instruction::load(SYSCALL_NR_OFFSET),
        ]);

        let bounds_passed = 0;
        let allow_index = result.len() + bounds.len();
        push_search(&mut result, &bounds, bounds_passed, allow_index)?;
        result.push(Instruction::return_action(libc::SECCOMP_RET_ALLOW));
    }

    if result.is_empty() { None } else { Some(result) }
}

/// Returns the numbers at which `program` switches between allowing and not allowing system calls
/// of one table. The calls 3 to 5 and 9 yield `[3, 6, 9, 10]`.
fn range_bounds(program: &[Instruction], arch: u32, first: u32) -> Vec<u32> {
    let end = first + TABLE_SIZE;
    let mut bounds = Vec::new();
    let mut was_allowed = false;
    // `end` itself counts as not allowed, which closes a range that reaches the end of the table.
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
/// has passed an odd number of them. The search then jumps to the instruction at `allow_index`, and
/// otherwise past it.
fn push_search(
    program: &mut Vec<Instruction>,
    bounds: &[u32],
    passed: usize,
    allow_index: usize,
) -> Option<()> {
    let (lower, rest) = bounds.split_at(bounds.len() / 2);
    let Some((&bound, upper)) = rest.split_first() else { return Some(()) };
    let upper_passed = passed + lower.len() + 1;

    // This instruction is followed by the search of the lower half, and then by that of the upper
    // half. An empty half ends the search. Jump offsets are relative to the next instruction.
    let offset_to_allow = allow_index - (program.len() + 1);
    let offset_to_verdict = |passed: usize| {
        let is_allowed = passed % 2 == 1;
        if is_allowed { offset_to_allow } else { offset_to_allow + 1 }
    };
    let if_true = if upper.is_empty() { offset_to_verdict(upper_passed) } else { lower.len() };
    let if_false = if lower.is_empty() { offset_to_verdict(passed) } else { 0 };
    program.push(Instruction(
        JUMP_IF_AT_LEAST,
        u8::try_from(if_true).ok()?,
        u8::try_from(if_false).ok()?,
        bound,
    ));

    push_search(program, lower, passed, allow_index)?;
    push_search(program, upper, upper_passed, allow_index)
}
