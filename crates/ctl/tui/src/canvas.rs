//! Terminal in raw mode on the alternate screen. It is restored on drop, including during a panic.

use std::io;

use crossterm::event::{Event, EventStream, KeyEvent, KeyEventKind};
use futures::StreamExt;
use ratatui::buffer::Buffer;
use ratatui::{DefaultTerminal, restore, try_init};

/// Terminal that the dashboard draws on.
pub struct Canvas {
    terminal: DefaultTerminal,
    /// `None` while suspended.
    events: Option<EventStream>,
}

impl Canvas {
    /// Enables raw mode and switches to the alternate screen.
    pub fn open() -> io::Result<Self> {
        Ok(Self { terminal: init_terminal()?, events: Some(EventStream::new()) })
    }

    /// Restores the terminal while `work` runs, so that it can read input, and then reinitializes
    /// it.
    pub async fn suspend<T>(&mut self, work: impl Future<Output = T>) -> io::Result<T> {
        self.events = None;
        restore();

        let output = work.await;

        self.terminal = init_terminal()?;
        self.events = Some(EventStream::new());
        Ok(output)
    }

    pub fn draw(&mut self, draw: impl FnOnce(&mut Buffer)) -> io::Result<()> {
        self.terminal.draw(|frame| draw(frame.buffer_mut())).map(drop)
    }

    /// Returns the terminal width in columns.
    pub fn width(&self) -> io::Result<u16> {
        Ok(self.terminal.size()?.width)
    }

    /// Waits for the next terminal event. Returns `None` if it is not a key press, e.g. a resize.
    pub async fn next_key(&mut self) -> io::Result<Option<KeyEvent>> {
        let Some(events) = &mut self.events else { return Ok(None) };
        match events.next().await {
            Some(Ok(Event::Key(key))) if key.kind == KeyEventKind::Press => Ok(Some(key)),
            Some(event) => event.map(|_| None),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl Drop for Canvas {
    fn drop(&mut self) {
        restore();
    }
}

fn init_terminal() -> io::Result<DefaultTerminal> {
    try_init().inspect_err(|_| restore())
}
