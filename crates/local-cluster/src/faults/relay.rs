//! One direction of a proxied connection, for the links between nodes and for the proxies of `chaos`.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// Once this many chunks are held back, the sender blocks, as it would on a full TCP window.
const HELD_CHUNKS_MAX: usize = 64;

/// What one read has returned.
#[derive(Debug)]
pub struct Chunk {
    /// Empty at the end of the stream.
    pub bytes: Vec<u8>,
    read_at: Instant,
}

impl Chunk {
    /// Returns the part of `delay` that has not passed since the chunk was read.
    pub fn remaining(&self, delay: Duration) -> Duration {
        delay.saturating_sub(self.read_at.elapsed())
    }
}

/// Copies `from` to `to`. Each chunk is written once `hold` has returned it. An error from `hold` ends the copying.
///
/// Reading continues while a chunk is held, so the delays of successive chunks overlap instead of adding up. The end of
/// the stream and a read error are held like data: across a partition, neither side learns that the other has closed.
#[expect(clippy::disallowed_methods, reason = "the time delays traffic, and decides nothing about a lease")]
pub async fn relay<Held: Future<Output = io::Result<Chunk>>>(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    hold: impl Fn(Chunk) -> Held,
) -> io::Result<()> {
    let (sender, mut chunks) = mpsc::channel(HELD_CHUNKS_MAX);
    let reading = async move {
        let mut buffer = Vec::with_capacity(CHUNK_BYTES);
        loop {
            buffer.clear();
            let read = from.read_buf(&mut buffer).await;
            let chunk = Chunk { bytes: buffer.clone(), read_at: Instant::now() };
            if sender.send((chunk, read)).await.is_err() || buffer.is_empty() {
                return Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((chunk, read)) = chunks.recv().await {
            let chunk = hold(chunk).await?;
            read?;
            to.write_all(&chunk.bytes).await?;
            to.flush().await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(drop)
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    #[expect(clippy::disallowed_methods, reason = "the clock is virtual")]
    async fn each_chunk_and_the_end_arrive_one_delay_after_they_were_sent() {
        let ((mut sender, from), (to, mut receiver)) = (duplex(16), duplex(16));
        tokio::spawn(relay(from, to, async |chunk| {
            sleep(chunk.remaining(Duration::from_millis(200))).await;
            Ok(chunk)
        }));
        let start = Instant::now();
        tokio::spawn(async move {
            for byte in [1, 2] {
                sender.write_u8(byte).await.unwrap();
                sleep(Duration::from_millis(10)).await;
            }
        });
        for expected in [(Some(1), 200), (Some(2), 210), (None, 220)] {
            assert_eq!((receiver.read_u8().await.ok(), start.elapsed().as_millis()), expected);
        }
    }
}
