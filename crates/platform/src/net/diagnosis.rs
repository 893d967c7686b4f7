//! Records why a client's connection failed. The HTTP/2 library reports most causes only as "transport error".

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::{Channel, Endpoint, Error};

use super::dial::Connector;
use super::tls_dial::as_tls_error;
use super::{ByteStream, Dial, Dialer, IoPoll};
use crate::tls::describe_tls_error;

/// The type of the SETTINGS frame, which an HTTP/2 server sends first. The type is a frame's fourth byte.
const SETTINGS_FRAME_TYPE: u8 = 4;
/// The first byte of a TLS alert.
const TLS_ALERT: u8 = 0x15;
/// The maximum number of bytes kept from an HTTP/1 status line.
const STATUS_LINE_BYTES_MAX: usize = 80;

/// The reason why a connection failed before the server sent any HTTP/2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EarlyFailure {
    /// The server responded in HTTP/1 with this status, such as `502 Bad Gateway`.
    Http1(String),
    /// The server responded to plaintext with a TLS alert.
    ExpectsTls,
    /// The server responded in another protocol.
    OtherProtocol,
    /// TLS failed for this reason after the handshake. In TLS 1.3, a server can reject a client certificate only after
    /// the client has completed its side of the handshake.
    Tls(String),
    /// The server closed or reset the connection without a response.
    Closed,
}

/// A shared slot for the `EarlyFailure` of a channel's latest connection. Clones refer to the same slot.
#[derive(Debug, Clone, Default)]
pub struct Diagnosis(Arc<Mutex<Option<EarlyFailure>>>);

impl Diagnosis {
    /// Returns the failure, or `None` if the server has not responded yet or has responded in HTTP/2.
    #[must_use]
    pub fn failure(&self) -> Option<EarlyFailure> {
        self.0.lock().clone()
    }
}

impl Dialer {
    /// Like [`Self::connect`], but records the cause of a connection failure in `diagnosis`.
    pub async fn connect_diagnosed(&self, endpoint: &Endpoint, diagnosis: &Diagnosis) -> Result<Channel, Error> {
        let dial = DiagnosticDial { dial: Arc::clone(&self.transport), diagnosis: diagnosis.clone() };
        endpoint.connect_with_connector(Connector(Arc::new(dial))).await
    }

    /// Returns whether a client's connections use TLS.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.transport.is_encrypted()
    }
}

struct DiagnosticDial {
    dial: Arc<dyn Dial>,
    diagnosis: Diagnosis,
}

impl Dial for DiagnosticDial {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let pending_diagnosis = Some(self.diagnosis.clone());
        let wrap = |stream| Box::new(DiagnosticStream { stream, pending_diagnosis }) as Box<dyn ByteStream>;
        self.dial.dial(address).map(|dialed| dialed.map(wrap)).boxed()
    }
}

struct DiagnosticStream {
    stream: Box<dyn ByteStream>,
    /// The slot for the result of the first read. `None` once that read has completed.
    pending_diagnosis: Option<Diagnosis>,
}

impl DiagnosticStream {
    fn record_failure(&mut self, failure: Option<EarlyFailure>) {
        if let Some(diagnosis) = self.pending_diagnosis.take() {
            *diagnosis.0.lock() = failure;
        }
    }

    /// If a write fails before anything has been read, reads the server's response, which may explain the failure.
    fn diagnose_failed_write<T>(&mut self, cx: &mut Context<'_>, written: IoPoll<T>) -> IoPoll<T> {
        if self.pending_diagnosis.is_some() && matches!(written, Poll::Ready(Err(_))) {
            let mut response = [0; STATUS_LINE_BYTES_MAX];
            // A broken socket is always readable, but the runtime may not have seen that yet.
            let _recorded = ready!(Pin::new(&mut *self).poll_read(cx, &mut ReadBuf::new(&mut response)));
        }
        written
    }
}

fn classify_first_response(response: &[u8]) -> Option<EarlyFailure> {
    match response {
        [] => Some(EarlyFailure::Closed),
        [TLS_ALERT, ..] => Some(EarlyFailure::ExpectsTls),
        [b'H', b'T', b'T', b'P', b'/', line @ ..] => {
            let printable = line.iter().take(STATUS_LINE_BYTES_MAX).take_while(|byte| (b' '..=b'~').contains(byte));
            let status = printable.skip_while(|byte| **byte != b' ').skip(1);
            Some(EarlyFailure::Http1(status.copied().map(char::from).collect()))
        }
        [_, _, _, frame, ..] if *frame != SETTINGS_FRAME_TYPE => Some(EarlyFailure::OtherProtocol),
        _ => None,
    }
}

impl AsyncRead for DiagnosticStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> IoPoll<()> {
        let start = buf.filled().len();
        let read = ready!(Pin::new(&mut *self.stream).poll_read(cx, buf));
        if self.pending_diagnosis.is_some() {
            self.record_failure(match &read {
                Ok(()) => classify_first_response(&buf.filled()[start..]),
                Err(error) => {
                    Some(as_tls_error(error).map(describe_tls_error).map_or(EarlyFailure::Closed, EarlyFailure::Tls))
                }
            });
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for DiagnosticStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> IoPoll<usize> {
        let written = Pin::new(&mut *self.stream).poll_write(cx, buf);
        self.diagnose_failed_write(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        let flushed = Pin::new(&mut *self.stream).poll_flush(cx);
        self.diagnose_failed_write(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        Pin::new(&mut *self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> IoPoll<usize> {
        let written = Pin::new(&mut *self.stream).poll_write_vectored(cx, bufs);
        self.diagnose_failed_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
