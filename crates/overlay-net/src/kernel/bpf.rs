//! BPF maps and traffic control programs, through bpf(2). Nothing is pinned: an object belongs to
//! its file descriptor, so several daemons on one kernel cannot affect each other.

mod object;

use std::io;
use std::marker::PhantomData;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use zerocopy::{FromBytes, Immutable, IntoBytes};

pub(crate) use self::object::Symbol;

// Commands, types and flags from linux/bpf.h.
const MAP_CREATE: u32 = 0;
const MAP_LOOKUP_ELEM: u32 = 1;
const MAP_UPDATE_ELEM: u32 = 2;
const MAP_DELETE_ELEM: u32 = 3;
const MAP_GET_NEXT_KEY: u32 = 4;
const PROG_LOAD: u32 = 5;
const PROG_ATTACH: u32 = 8;
const PROG_DETACH: u32 = 9;
const PROG_TEST_RUN: u32 = 10;
const LINK_CREATE: u32 = 28;
const PROG_TYPE_SCHED_CLS: u32 = 3;
const F_NO_PREALLOC: u32 = 1;
const F_BEFORE: u32 = 8;
const UPDATE_ANY: u64 = 0;
const UPDATE_NOEXIST: u64 = 1;
const INSTRUCTION_LEN: usize = 8;
const NAME_LEN: usize = 16;
/// The kernel makes a test packet of at most one page.
const MAX_TEST_FRAME_LEN: usize = 4096;

/// The verdicts of a program, from linux/pkt_cls.h.
pub(crate) const DROP: i32 = 2;
pub(crate) const REDIRECT: i32 = 7;

/// A type whose bytes are its representation in a BPF program.
pub(crate) trait Plain: FromBytes + IntoBytes + Immutable {}

impl<T: FromBytes + IntoBytes + Immutable> Plain for T {}

/// The kind of a map, with the number of its `BPF_MAP_TYPE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MapKind {
    /// Allocates each entry when it is added.
    Hash = 1,
    /// Has a zeroed entry for each `u32` key below its size.
    Array = 2,
    /// An array for each CPU, which only programs may access.
    PerCpuArray = 6,
    /// Replaces the least recently used entry when it is full.
    LruHash = 9,
}

/// A map that programs and this process share.
#[derive(Debug)]
pub(crate) struct Map<K, V> {
    fd: OwnedFd,
    kind: MapKind,
    types: PhantomData<(K, V)>,
}

/// A traffic control program that the kernel has verified.
#[derive(Debug)]
pub(crate) struct Program(OwnedFd);

/// The side of a link on which a program runs, with the number of its `BPF_TCX` attach type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Ingress = 46,
    Egress = 47,
}

/// Keeps a program attached. Dropping it blocks for an RCU grace period.
#[derive(Debug)]
pub(crate) struct Attached {
    link: OwnedFd,
}

impl Attached {
    /// Returns a file that also keeps the program attached.
    pub fn duplicate(&self) -> io::Result<OwnedFd> {
        self.link.try_clone()
    }
}

// The variants of `union bpf_attr`. The kernel reads the omitted fields as zero.

#[derive(IntoBytes, FromBytes)]
#[repr(C)]
struct CreateMap {
    kind: u32,
    key_size: u32,
    value_size: u32,
    max_entries: u32,
    flags: u32,
}

#[derive(IntoBytes, FromBytes)]
#[repr(C)]
struct AccessMap {
    fd: u64,
    key: u64,
    value: u64,
    flags: u64,
}

#[derive(IntoBytes, FromBytes)]
#[repr(C)]
struct LoadProgram {
    kind: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
    name: [u8; NAME_LEN],
}

#[derive(IntoBytes, FromBytes)]
#[repr(C)]
struct CreateLink {
    program: RawFd,
    link: u32,
    attach_type: u32,
    flags: u32,
}

#[derive(IntoBytes, FromBytes)]
#[repr(C)]
struct AttachProgram {
    link: u32,
    program: RawFd,
    attach_type: u32,
}

#[derive(Default, IntoBytes, FromBytes)]
#[repr(C)]
struct TestRun {
    program: RawFd,
    verdict: i32,
    input_len: u32,
    output_len: u32,
    input: u64,
    output: u64,
    repeat: u32,
    duration: u32,
    context_len: u32,
    context_output_len: u32,
    context: u64,
}

impl<K: Plain, V: Plain> Map<K, V> {
    pub fn new(kind: MapKind, max_entries: u32) -> io::Result<Self> {
        let mut request = CreateMap {
            kind: kind as u32,
            key_size: size_of::<K>() as u32,
            value_size: size_of::<V>() as u32,
            max_entries,
            flags: if kind == MapKind::Hash { F_NO_PREALLOC } else { 0 },
        };
        // SAFETY: The request has no pointers, and the command returns a new descriptor.
        let fd = unsafe { OwnedFd::from_raw_fd(bpf(MAP_CREATE, &mut request)?) };
        Ok(Self { fd, kind, types: PhantomData })
    }

    pub fn symbol(&self) -> Symbol {
        Symbol::Map(self.fd.as_raw_fd())
    }

    pub fn get(&self, key: &K) -> Option<V> {
        let mut value = V::new_zeroed();
        let mut request = self.request(address(key), (&raw mut value) as u64, 0);
        // SAFETY: The kernel reads a key and writes a value, whose sizes `new` has given it.
        unsafe { bpf(MAP_LOOKUP_ELEM, &mut request) }.ok()?;
        Some(value)
    }

    /// Adds or replaces an entry. Fails with `E2BIG` if the map is full.
    pub fn set(&self, key: &K, value: &V) -> io::Result<()> {
        self.update(key, value, UPDATE_ANY)
    }

    /// Like [`Map::set`], but fails with `EEXIST` instead of replacing an entry.
    pub fn add(&self, key: &K, value: &V) -> io::Result<()> {
        self.update(key, value, UPDATE_NOEXIST)
    }

    /// Removes an entry if it exists.
    pub fn remove(&self, key: &K) {
        let mut request = self.request(address(key), 0, 0);
        // SAFETY: The kernel reads a key, whose size `new` has given it.
        let _ = unsafe { bpf(MAP_DELETE_ELEM, &mut request) };
    }

    /// Removes and returns any entry.
    pub fn pop(&self) -> Option<(K, V)> {
        let mut key = K::new_zeroed();
        let no_previous_key = 0;
        let mut request = self.request(no_previous_key, (&raw mut key) as u64, 0);
        // SAFETY: The kernel writes a key, whose size `new` has given it.
        unsafe { bpf(MAP_GET_NEXT_KEY, &mut request) }.ok()?;

        let value = self.get(&key)?;
        self.remove(&key);
        Some((key, value))
    }

    fn update(&self, key: &K, value: &V, flags: u64) -> io::Result<()> {
        let mut request = self.request(address(key), address(value), flags);
        // SAFETY: The kernel reads a key and a value, whose sizes `new` has given it.
        unsafe { bpf(MAP_UPDATE_ELEM, &mut request) }.map(drop)
    }

    fn request(&self, key: u64, value: u64, flags: u64) -> AccessMap {
        // The kernel would access one value for each CPU.
        assert_ne!(self.kind, MapKind::PerCpuArray);
        AccessMap { fd: self.fd.as_raw_fd() as u64, key, value, flags }
    }
}

impl Program {
    /// Loads the program `name` from an ELF `object`, with the values of its external `symbols`.
    /// Blocks while the kernel verifies the program.
    pub fn load(object: &[u8], name: &str, symbols: &[(&str, Symbol)]) -> io::Result<Self> {
        let instructions = object::link(object, name, symbols)?;
        let mut request = LoadProgram {
            kind: PROG_TYPE_SCHED_CLS,
            instruction_count: (instructions.len() / INSTRUCTION_LEN) as u32,
            instructions: instructions.as_ptr() as u64,
            license: c"Apache-2.0".as_ptr() as u64,
            log_level: 0,
            log_size: 0,
            log: 0,
            kernel_version: 0,
            flags: 0,
            name: [0; NAME_LEN],
        };
        // The last byte terminates the name.
        for (to, from) in request.name[..NAME_LEN - 1].iter_mut().zip(name.bytes()) {
            *to = from;
        }

        // SAFETY: The instructions and the license outlive the call, which only reads them and
        // returns a new descriptor.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(bpf(PROG_LOAD, &mut request)?) }))
    }

    pub fn raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }

    /// Runs the program on a packet with `mark` that belongs to no link, and returns the verdict and
    /// the resulting frame. Fails if the kernel cannot make a packet of `frame`.
    pub fn run(&self, frame: &[u8], mark: u32) -> io::Result<(i32, Vec<u8>)> {
        // The start of `struct __sk_buff`: the length and the type, which must be zero, and the mark.
        let context = [0, 0, mark];
        let mut output = vec![0; MAX_TEST_FRAME_LEN];
        let mut request = TestRun {
            program: self.0.as_raw_fd(),
            input_len: frame.len() as u32,
            output_len: output.len() as u32,
            input: frame.as_ptr() as u64,
            output: output.as_mut_ptr() as u64,
            repeat: 1,
            context_len: size_of_val(&context) as u32,
            context: address(&context),
            ..TestRun::default()
        };
        // SAFETY: The three buffers have the given lengths and outlive the call.
        unsafe { bpf(PROG_TEST_RUN, &mut request) }?;
        output.truncate(request.output_len as usize);
        Ok((request.verdict, output))
    }

    /// Runs the program on a link in the calling thread's namespace, after the programs that are
    /// already there. Requires Linux 6.6, and blocks for an RCU grace period.
    pub fn attach(&self, link: u32, direction: Direction) -> io::Result<Attached> {
        self.create_link(link, direction, 0)
    }

    /// Like [`Program::attach`], but before the programs that are already there.
    pub fn attach_first(&self, link: u32, direction: Direction) -> io::Result<Attached> {
        self.create_link(link, direction, F_BEFORE)
    }

    fn create_link(&self, link: u32, direction: Direction, flags: u32) -> io::Result<Attached> {
        let mut request =
            CreateLink { program: self.0.as_raw_fd(), link, attach_type: direction as u32, flags };
        // SAFETY: The request has no pointers, and the command returns a new descriptor.
        let fd = unsafe { OwnedFd::from_raw_fd(bpf(LINK_CREATE, &mut request)?) };
        Ok(Attached { link: fd })
    }

    /// Like [`Program::attach`], but replaces the link's last program, and stays until the link is
    /// deleted. Closing many links would delay the exit of this process by a grace period each.
    pub fn attach_permanently(&self, link: u32, direction: Direction) -> io::Result<()> {
        detach_permanent_program(link, direction);

        let mut request =
            AttachProgram { link, program: self.0.as_raw_fd(), attach_type: direction as u32 };
        // SAFETY: The request has no pointers.
        unsafe { bpf(PROG_ATTACH, &mut request) }.map(drop)
    }
}

/// Removes the last program of a link, if [`Program::attach_permanently`] has added it.
fn detach_permanent_program(link: u32, direction: Direction) {
    let last_program = 0;
    let mut request = AttachProgram { link, program: last_program, attach_type: direction as u32 };
    // SAFETY: The request has no pointers. The command fails if the link has no such program.
    let _ = unsafe { bpf(PROG_DETACH, &mut request) };
}

fn address<T>(value: &T) -> u64 {
    std::ptr::from_ref(value) as u64
}

/// Calls bpf(2).
///
/// # Safety
///
/// Each pointer in `request` must be valid for what `command` does with it.
unsafe fn bpf<T: IntoBytes + FromBytes>(command: u32, request: &mut T) -> io::Result<RawFd> {
    // SAFETY: The kernel accesses at most the given size, and any bytes are a valid `T`.
    let result = unsafe {
        libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(request), size_of::<T>())
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as RawFd) }
}

#[cfg(test)]
mod tests;
