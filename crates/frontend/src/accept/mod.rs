//! Admission control for all APIs: limits on connections, limits on the open calls per connection, and throttling of
//! unauthenticated clients.

pub(crate) mod call_limits;
pub(crate) mod call_timeout;
pub(crate) mod connections;
mod gzip;
pub(crate) mod header_deadline;
pub(crate) mod pool;
mod read_end;
pub(crate) mod read_throttle;
pub(crate) mod rejections;
mod releases;
pub(crate) mod request_size;
pub(crate) mod request_throttle;
pub(crate) mod silence;
pub(crate) mod slots;
pub(crate) mod streaming;
mod write_errors;
