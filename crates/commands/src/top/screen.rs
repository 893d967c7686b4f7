//! Takes over the terminal, draws on it, and restores it.

use std::io::{self, IsTerminal, Read};

use anstyle::Style;
use leasehold_cli_support::output;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::sync::mpsc;

/// Switches to the alternate screen, and hides the cursor.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l";
const LEAVE: &[u8] = b"\x1b[?25h\x1b[?1049l";
const ERASE_LINE: &str = "\x1b[2K";
/// Assumed if the terminal reports no size, as on a serial line.
const SIZE_DEFAULT: Size = Size { width: 80, height: 24 };

#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) width: usize,
    pub(super) height: usize,
}

/// One line of the screen. It must fit the width, and contain no control characters.
#[derive(Debug, Clone, Default)]
pub(super) struct Line {
    pub(super) text: String,
    pub(super) style: Style,
}

pub(super) fn is_supported() -> bool {
    io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Restores the terminal on drop.
pub(super) struct Screen {
    /// The previous settings of stdin, if it is a terminal.
    saved: Option<Termios>,
}

impl Screen {
    pub(super) fn enter() -> Self {
        let screen = Self { saved: tcgetattr(io::stdin()).ok() };
        screen.take_over();
        screen
    }

    /// Turns off echo and line editing. Ctrl-C and Ctrl-Z still send their signals.
    pub(super) fn take_over(&self) {
        if let Some(mut settings) = self.saved.clone() {
            settings.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
            (settings.special_codes[SpecialCodeIndex::VMIN], settings.special_codes[SpecialCodeIndex::VTIME]) = (1, 0);
            apply(&settings);
        }
        output::print_bytes(ENTER);
    }

    pub(super) fn restore(&self) {
        output::print_bytes(LEAVE);
        if let Some(settings) = &self.saved {
            apply(settings);
        }
    }

    /// Replaces the screen's contents with the lines for its current size. Returns false if the terminal is gone.
    pub(super) fn draw(&self, lay_out: impl FnOnce(Size) -> Vec<Line>) -> bool {
        let size = match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => {
                Size { width: size.ws_col.into(), height: size.ws_row.into() }
            }
            _ => SIZE_DEFAULT,
        };
        let has_color = !anstyle_query::no_color();
        let lines = lay_out(size).into_iter().chain(std::iter::repeat(Line::default()));
        let commands = (1..=size.height).zip(lines).map(|(row, Line { text, style })| {
            let style = if has_color { style } else { style.fg_color(None) };
            format!("\x1b[{row};1H{ERASE_LINE}{style}{text}{style:#}")
        });
        output::print_bytes(commands.collect::<Vec<_>>().concat().as_bytes())
    }

    /// Returns a channel that receives a message once the user presses `q`.
    pub(super) fn watch_quit_key(&self) -> mpsc::Receiver<()> {
        let (sender, receiver) = mpsc::channel(1);
        if self.saved.is_some() {
            // A pending read of tokio's stdin would block the runtime's shutdown. Without the thread, Ctrl-C still quits.
            let _detached = std::thread::Builder::new().name("keys".into()).spawn(move || {
                if io::stdin().lock().bytes().map_while(Result::ok).any(|key| key.eq_ignore_ascii_case(&b'q')) {
                    let _has_ended = sender.try_send(());
                }
            });
        }
        receiver
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.restore();
    }
}

fn apply(settings: &Termios) {
    // This fails only if the terminal is gone.
    let _applied = tcsetattr(io::stdin(), OptionalActions::Now, settings);
}
