//! Full-screen terminal mode for `top`. The terminal is restored however the command ends.

use std::io::{self, Write, stdout};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::Print;
use crossterm::terminal::{
    Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode, size,
};
use crossterm::{execute, queue};

/// A guard that restores the terminal when dropped.
pub(super) struct Screen;

impl Screen {
    pub(super) fn open() -> io::Result<Self> {
        enable_raw_mode()?;
        let screen = Self;
        execute!(stdout(), EnterAlternateScreen, Hide)?;
        Ok(screen)
    }

    /// Returns the terminal size as (columns, lines).
    pub(super) fn size() -> (usize, usize) {
        let (columns, lines) = size().unwrap_or((80, 24));
        (columns.into(), lines.into())
    }

    /// Draws over the previous frame without clearing it first, to avoid flicker. The lines must fit the terminal.
    pub(super) fn draw(lines: &[String]) -> io::Result<()> {
        let mut frame = Vec::new();
        queue!(frame, MoveTo(0, 0))?;
        for (index, line) in lines.iter().enumerate() {
            if index > 0 {
                queue!(frame, Print("\r\n"))?;
            }
            queue!(frame, Print(line), Clear(ClearType::UntilNewLine))?;
        }
        queue!(frame, Clear(ClearType::FromCursorDown))?;
        let mut out = stdout();
        out.write_all(&frame)?;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Ignore errors: a closed terminal does not need restoring.
        let _left = execute!(stdout(), Show, LeaveAlternateScreen).is_ok();
        let _cooked = disable_raw_mode().is_ok();
    }
}
