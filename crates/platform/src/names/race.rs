//! Races staggered attempts and returns the first success.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};

/// Returns the first success and its position in `inputs`. The next attempt starts when one fails or `attempt_delay`
/// after the previous one started. Once the first `primary_count` attempts have all failed, returns the errors so far.
pub(super) async fn first_success<I, T, E, F: Future<Output = Result<T, E>>>(
    inputs: &[I],
    primary_count: usize,
    attempt_delay: Duration,
    attempt: impl Fn(&I) -> F,
) -> Result<(usize, T), Vec<E>> {
    let mut waiting = inputs.iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    let mut primaries_left = primary_count;
    loop {
        if let Some((position, input)) = waiting.next() {
            running.push(attempt(input).map(move |result| (position, result)));
        }
        tokio::select! {
            biased;
            ended = running.next() => match ended {
                Some((position, Ok(value))) => return Ok((position, value)),
                Some((position, Err(error))) => {
                    errors.push(error);
                    primaries_left -= usize::from(position < primary_count);
                    if primaries_left == 0 {
                        return Err(errors);
                    }
                }
                None => return Err(errors),
            },
            () = tokio::time::sleep(attempt_delay), if waiting.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn next_attempt_starts_after_delay_or_failure() {
        let attempt_delay = Duration::from_millis(50);
        let attempt = |input: &i32| match *input {
            0 => pending().boxed(),
            input if input < 0 => ready(Err(input)).boxed(),
            input => async move { Ok(tokio::time::sleep(attempt_delay * 2).map(|()| input).await) }.boxed(),
        };
        assert_eq!(first_success(&[0, -1, 7, 8], 4, attempt_delay, attempt).await, Ok((2, 7)));
        assert_eq!(first_success(&[-1, -2], 2, attempt_delay, attempt).await, Err(vec![-1, -2]));
        assert_eq!(first_success(&[-1, 0], 1, attempt_delay, attempt).await, Err(vec![-1]));
        assert_eq!(first_success(&[], 0, attempt_delay, attempt).await, Err(Vec::new()));
    }
}
