//! Extracts a program from an ELF object that follows the conventions in `bpf/kernel.h`.
//!
//! The only relocations of such an object are 64-bit loads of external symbols, so it needs neither
//! type information nor a library that reads the kernel's.

use std::ffi::CStr;
use std::io;
use std::os::fd::RawFd;

use zerocopy::FromBytes;

/// Offsets in the ELF header: the section table, its length, and the section with the names.
const SECTION_TABLE_OFFSET: usize = 0x28;
const SECTION_COUNT_OFFSET: usize = 0x3c;
const NAMES_SECTION_OFFSET: usize = 0x3e;
/// The size of an entry of the symbol table, which starts with the offset of the symbol's name.
const SYMBOL_LEN: usize = 24;
/// The source register, in the upper half of its byte, that marks a value as a map's descriptor.
const PSEUDO_MAP_FD: u8 = 1 << 4;

/// The value of an external symbol.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Symbol {
    Map(RawFd),
    Number(u32),
}

/// `Elf64_Shdr` in elf(5).
#[derive(Clone, Copy, FromBytes)]
#[repr(C)]
struct Section {
    name: u32,
    _kind: u32,
    _flags: u64,
    _address: u64,
    offset: u64,
    size: u64,
    _rest: [u8; 24],
}

/// `Elf64_Rel` in elf(5).
#[derive(FromBytes)]
#[repr(C)]
struct Relocation {
    offset: u64,
    _kind: u32,
    symbol: u32,
}

struct Object<'a>(&'a [u8]);

/// Returns the instructions of the program `name`, with the values of `symbols` in place.
pub(super) fn link(object: &[u8], name: &str, symbols: &[(&str, Symbol)]) -> io::Result<Vec<u8>> {
    let object = Object(object);
    let invalid = |what: &str| io::Error::other(format!("program {name} lacks {what}"));
    let mut code = object.section(name).ok_or_else(|| invalid("a section"))?.to_vec();

    let relocations = object.section(&format!(".rel{name}")).unwrap_or_default();
    for entry in relocations.chunks(size_of::<Relocation>()) {
        let relocation: Relocation = read(entry, 0).ok_or_else(|| invalid("a relocation"))?;
        let wanted = object.symbol_name(relocation.symbol).ok_or_else(|| invalid("a symbol"))?;
        let (_, symbol) =
            symbols.iter().find(|(name, _)| *name == wanted).ok_or_else(|| invalid(wanted))?;

        let instruction = code.get_mut(relocation.offset as usize..);
        let Some([_opcode, registers, _, _, value @ ..]) =
            instruction.and_then(<[u8]>::first_chunk_mut::<8>)
        else {
            return Err(invalid("an instruction"));
        };
        match symbol {
            Symbol::Number(number) => *value = number.to_le_bytes(),
            Symbol::Map(fd) => {
                *registers |= PSEUDO_MAP_FD;
                *value = fd.to_le_bytes();
            }
        }
    }
    Ok(code)
}

impl Object<'_> {
    fn section(&self, name: &str) -> Option<&[u8]> {
        for index in 0..read(self.0, SECTION_COUNT_OFFSET)? {
            let section = self.header(index)?;
            if self.name(section.name)? == name {
                return self.contents(section);
            }
        }
        None
    }

    fn symbol_name(&self, index: u32) -> Option<&str> {
        self.name(read(self.section(".symtab")?, index as usize * SYMBOL_LEN)?)
    }

    /// Returns the name of a section or symbol. LLVM puts both in one table.
    fn name(&self, offset: u32) -> Option<&str> {
        let names = self.contents(self.header(read(self.0, NAMES_SECTION_OFFSET)?)?)?;
        CStr::from_bytes_until_nul(names.get(offset as usize..)?).ok()?.to_str().ok()
    }

    fn header(&self, index: u16) -> Option<Section> {
        let table: u64 = read(self.0, SECTION_TABLE_OFFSET)?;
        read(self.0, table as usize + usize::from(index) * size_of::<Section>())
    }

    fn contents(&self, section: Section) -> Option<&[u8]> {
        self.0.get(section.offset as usize..)?.get(..section.size as usize)
    }
}

fn read<T: FromBytes>(bytes: &[u8], offset: usize) -> Option<T> {
    T::read_from_prefix(bytes.get(offset..)?).ok().map(|(value, _)| value)
}
