//! Modes of the console. The raw mode of crossterm does not suffice, because it does not translate
//! cursor and function keys to the escape sequences that a container expects.

use std::io;

use crossterm_winapi::{ConsoleMode, Handle};

// The flags of `SetConsoleMode`.
const ENABLE_PROCESSED_INPUT: u32 = 0x1;
const ENABLE_LINE_INPUT: u32 = 0x2;
const ENABLE_ECHO_INPUT: u32 = 0x4;
const ENABLE_VIRTUAL_TERMINAL_INPUT: u32 = 0x200;
const ENABLE_VIRTUAL_TERMINAL_PROCESSING: u32 = 0x4;

/// Has no effect if the process has no console.
pub fn enable_escape_sequences() {
    if let Ok(console) = Handle::current_out_handle().map(ConsoleMode::from)
        && let Ok(mode) = console.mode()
    {
        let _ = console.set_mode(mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
    }
}

/// Guard that restores the previous mode when it is dropped.
#[derive(Debug)]
pub struct InputMode {
    original: u32,
}

impl InputMode {
    pub fn raw() -> io::Result<Self> {
        let cooked = ENABLE_PROCESSED_INPUT | ENABLE_LINE_INPUT | ENABLE_ECHO_INPUT;
        Self::change(cooked, ENABLE_VIRTUAL_TERMINAL_INPUT)
    }

    pub fn hidden() -> io::Result<Self> {
        Self::change(ENABLE_ECHO_INPUT, 0)
    }

    fn change(clear: u32, set: u32) -> io::Result<Self> {
        let console = input_console()?;
        let original = console.mode()?;
        console.set_mode((original & !clear) | set)?;
        Ok(Self { original })
    }
}

impl Drop for InputMode {
    fn drop(&mut self) {
        // Ignore errors: the console may have been closed.
        let _ = input_console().and_then(|console| console.set_mode(self.original));
    }
}

fn input_console() -> io::Result<ConsoleMode> {
    Handle::input_handle().map(ConsoleMode::from)
}
