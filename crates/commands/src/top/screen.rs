//! Takes over the terminal, draws on it, and restores it.
//!
//! Ctrl-C and Ctrl-Z must still send their signals, so the terminal is never put into a fully raw mode.

use std::io::{self, IsTerminal};
use std::sync::OnceLock;
use std::time::Duration;

use anstyle::Style;
use leasehold_command_io::output;
use rustix::io::{ioctl_fionread, read};
use rustix::process::getpgrp;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcgetwinsize, tcsetattr,
};

/// Switches to the alternate screen, and hides the cursor.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l";
const LEAVE: &[u8] = b"\x1b[?25h\x1b[?1049l";
const ERASE_LINE: &str = "\x1b[2K";
/// Assumed if the terminal reports no size, as on a serial line.
const SIZE_DEFAULT: Size = Size { width: 80, height: 24 };
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A panic is reported on the alternate screen, so its message is repeated after that screen is gone.
static PANIC_MESSAGE: OnceLock<String> = OnceLock::new();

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
///
/// A background job must neither read the terminal nor change its settings. The kernel would stop it again after each
/// CONT, before it could handle a TERM.
pub(super) struct Screen {
    is_shown: bool,
    /// The previous settings of stdin, while they are changed.
    saved: Option<Termios>,
}

impl Screen {
    pub(super) fn enter() -> Self {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC_MESSAGE.get_or_init(|| panic.to_string());
            previous_hook(panic);
        }));
        output::print_bytes(ENTER);
        Self { is_shown: true, saved: None }
    }

    /// Turns off echo and line editing. Ctrl-C and Ctrl-Z still send their signals.
    fn take_over(&mut self) {
        if self.saved.is_none()
            && let Ok(mut settings) = tcgetattr(io::stdin())
        {
            self.saved = Some(settings.clone());
            settings.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
            (settings.special_codes[SpecialCodeIndex::VMIN], settings.special_codes[SpecialCodeIndex::VTIME]) = (1, 0);
            apply(&settings);
        }
        if !std::mem::replace(&mut self.is_shown, true) {
            output::print_bytes(ENTER);
        }
    }

    /// The next `draw` in the foreground takes the terminal over again.
    pub(super) fn restore(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            output::print_bytes(LEAVE);
        }
        if let Some(settings) = self.saved.take().filter(|_| is_in_foreground()) {
            apply(&settings);
        }
    }

    /// Replaces the screen's contents with the lines for its current size. Returns false if the terminal is gone.
    pub(super) fn draw(&mut self, lay_out: impl FnOnce(Size) -> Vec<Line>) -> bool {
        if is_in_foreground() {
            self.take_over();
        } else if !self.is_shown {
            return true;
        }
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

    /// Waits until the user presses `q`. This method is cancel safe. It polls, because a blocking read would continue in
    /// the background.
    pub(super) async fn wait_for_quit_key(&self) {
        let mut keys = [0; 256];
        loop {
            tokio::time::sleep(KEY_POLL_INTERVAL).await;
            if self.saved.is_some()
                && is_in_foreground()
                && ioctl_fionread(io::stdin()).is_ok_and(|pending| pending > 0)
                && read(io::stdin(), &mut keys).is_ok_and(|count| keys[..count].to_ascii_lowercase().contains(&b'q'))
            {
                return;
            }
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.restore();
        if let Some(message) = PANIC_MESSAGE.get() {
            output::print_notice(&format!("leasehold: {message}"));
        }
    }
}

/// Job control applies only if stdin is the controlling terminal.
fn is_in_foreground() -> bool {
    tcgetpgrp(io::stdin()).ok().is_none_or(|group| group == getpgrp())
}

fn apply(settings: &Termios) {
    // This fails only if the terminal is gone.
    let _applied = tcsetattr(io::stdin(), OptionalActions::Now, settings);
}
