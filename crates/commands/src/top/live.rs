//! Refreshes the screen until the user quits.

use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use leasehold_client::clock::Clock;
use leasehold_client::{ClientOptions, Error};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::signals::{Signals, terminate_with_signal};
use rustix::process::{Signal, getpid, kill_process};

use super::frame;
use super::screen::Screen;
use super::snapshot::Snapshot;
use crate::diagnose;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// From this age on, the screen marks its snapshot as outdated. A refresh takes about 2 s longer if a node is down.
const OUTDATED_AFTER: Duration = Duration::from_secs(7);

pub(super) async fn run<F: Future<Output = Snapshot>>(
    options: &ClientOptions,
    mut snapshot: Snapshot,
    fetch: impl Fn() -> F,
    rows_max: usize,
) -> Result<Exit, Failure> {
    let mut snapshots = pin!(stream::repeat(()).then(|()| async {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        fetch().await
    }));
    let (clock, mut signals) = (Clock::system(), Signals::for_screen()?);
    let mut fetched_at = clock.now();
    let mut screen = Screen::enter();
    let mut has_resumed = false;
    loop {
        let outdated_by = Some(clock.now().since(fetched_at)).filter(|age| *age >= OUTDATED_AFTER);
        if !screen.draw(|size| frame::lay_out(&snapshot, outdated_by, rows_max, size)) {
            return Ok(Exit::Ok);
        }
        tokio::select! {
            () = screen.wait_for_quit_key() => return Ok(Exit::Ok),
            signal = signals.next() => match signal {
                Signal::WINCH => {}
                Signal::TSTP => {
                    screen.restore();
                    // The handler has replaced the default action. A process can always signal itself.
                    let _stopped = kill_process(getpid(), Signal::STOP);
                    has_resumed = true;
                }
                Signal::CONT if has_resumed => has_resumed = false,
                // After a STOP from elsewhere, the shell may have reset the terminal.
                Signal::CONT => screen.restore(),
                signal => {
                    drop(screen);
                    return Ok(terminate_with_signal(signal));
                }
            },
            Some(next) = snapshots.next() => match next.top {
                Ok(_) | Err(Error::Unavailable { .. }) => (snapshot, fetched_at) = (next, clock.now()),
                Err(error) => {
                    drop(screen);
                    return diagnose(options, Err(error)).await;
                }
            },
            () = tokio::time::sleep(REFRESH_INTERVAL) => {}
        }
    }
}
