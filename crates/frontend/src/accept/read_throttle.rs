//! Throttles reads from unauthenticated HTTP and gRPC connections.
//!
//! This limits input that never reaches a handler: incomplete messages, HTTP/2 frames, and discarded bodies.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Sleep;

use super::slots::ConnectionSlot;
use crate::auth::QuotaClass;
use crate::calls::context::CallContext;

/// Number of bytes that a connection may send before it is throttled.
pub(crate) const UNTHROTTLED_BYTES: usize = 16 * 1024;
/// Beyond `UNTHROTTLED_BYTES`, this many bytes count as one unauthenticated request.
pub(crate) const BYTES_PER_REQUEST: usize = 8 * 1024;
/// Time that a connection has to authenticate after using up its unthrottled bytes, before it is closed. Together with
/// the rate limit on unauthenticated requests, this caps the additional data buffered by all throttled connections at
/// 50 MiB.
const THROTTLED_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct ReadThrottle {
    call_context: Arc<CallContext>,
    credit_bytes: usize,
    refill: Option<BoxFuture<'static, ()>>,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl ReadThrottle {
    pub(super) fn new(call_context: Arc<CallContext>) -> Self {
        Self { call_context, credit_bytes: UNTHROTTLED_BYTES, refill: None, deadline: None }
    }

    /// Returns the number of bytes that may be read now, or `None` if there is no limit.
    pub(super) fn poll_credit(
        &mut self,
        cx: &mut Context<'_>,
        slot: &ConnectionSlot,
    ) -> Poll<io::Result<Option<usize>>> {
        if self.credit_bytes == 0 {
            slot.register_waker(cx.waker());
        }
        if slot.quota_class() != QuotaClass::Unauthenticated {
            (self.credit_bytes, self.refill, self.deadline) = (UNTHROTTLED_BYTES, None, None);
            return Poll::Ready(Ok(None));
        }
        if self.credit_bytes == 0 && self.deadline.is_none() {
            self.deadline = Some(Box::pin(tokio::time::sleep(THROTTLED_TIME_MAX)));
        }
        if self.deadline.as_mut().is_some_and(|deadline| deadline.poll_unpin(cx).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        if self.credit_bytes == 0 {
            let refill = self.refill.get_or_insert_with(|| self.call_context.reserve_unauthenticated(1).wait().boxed());
            ready!(refill.poll_unpin(cx));
            (self.credit_bytes, self.refill) = (BYTES_PER_REQUEST, None);
        }
        Poll::Ready(Ok(Some(self.credit_bytes)))
    }

    pub(super) fn spend(&mut self, bytes: usize) {
        self.credit_bytes -= bytes;
    }
}
