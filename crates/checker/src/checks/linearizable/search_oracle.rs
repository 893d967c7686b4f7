//! Compares the search with stateright's exhaustive search, which has no memoization. It is too slow for real
//! histories, but is trusted to be correct.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

use super::model::{LockModel, Operation};
use super::search::{SearchResult, TimedOperation, search};
use crate::clock::Moment;
use crate::history::Mode;

#[derive(Clone)]
struct LockSpec(LockModel);

impl SequentialSpec for LockSpec {
    type Op = Operation;
    type Ret = ();

    /// Called for operations without a response, which may never take effect. An impossible operation is ignored.
    fn invoke(&mut self, operation: &Operation) {
        if let Some(after) = self.0.apply(operation) {
            self.0 = after;
        }
    }

    fn is_valid_step(&mut self, operation: &Operation, (): &()) -> bool {
        let after = self.0.apply(operation);
        let possible = after.is_some();
        self.0 = after.unwrap_or_default();
        possible
    }
}

fn is_linearizable_by_stateright(intervals: &[TimedOperation]) -> bool {
    let mut events: Vec<(Moment, bool, usize)> = Vec::new();
    for (operation, interval) in intervals.iter().enumerate() {
        events.push((interval.begin, false, operation));
        events.extend(interval.end.map(|end| (end, true, operation)));
    }
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(LockSpec(LockModel::default()));
    for (_, ends, operation) in events {
        let recorded = if ends {
            tester.on_return(operation, ()).map(drop)
        } else {
            tester.on_invoke(operation, intervals[operation].operation.clone()).map(drop)
        };
        recorded.unwrap();
    }
    tester.is_consistent()
}

fn random_mode(random: &mut StdRng) -> Mode {
    match random.random_range(0..4) {
        0 | 1 => Mode::Exclusive,
        2 => Mode::Shared,
        _ => Mode::Permits { permits: 1, limit: 2 },
    }
}

/// Generates a short, plausible history that may or may not be linearizable.
fn random_history(random: &mut StdRng) -> Vec<TimedOperation> {
    let grants = random.random_range(1..=3_u32);
    let mut intervals = Vec::new();
    let random_interval = |random: &mut StdRng, around: u64, open: bool| {
        let begin = Moment(around.saturating_sub(random.random_range(0..12)));
        let end = Moment(around + random.random_range(1..12));
        (begin, (!open).then_some(end))
    };
    for token in 0..grants {
        let at = u64::from(token) * 10 + 10;
        let replaces = (token > 0 && random.random_bool(0.15)).then(|| token - 1);
        let lease = replaces.unwrap_or(token);
        let grant = Operation::Grant { token, mode: random_mode(random), lease, replaces };
        let (begin, end) = random_interval(random, at, false);
        intervals.push(TimedOperation { operation: grant, begin, end });
        let end_operation = match random.random_range(0..5) {
            0 => Operation::Release(token),
            1 => Operation::CloseLease(token),
            _ => Operation::EndGrant(token),
        };
        let open = matches!(end_operation, Operation::EndGrant(_)) && random.random_bool(0.5);
        let (begin, end) = random_interval(random, at + 8, open);
        intervals.push(TimedOperation { operation: end_operation, begin, end });
    }
    for _ in 0..random.random_range(0..=3) {
        let token = random.random_range(0..grants);
        let observation = match random.random_range(0..7) {
            0 => Operation::ObserveHolder(token),
            1 => Operation::ObserveNonHolder(token),
            2 => Operation::LeaseAlive(token),
            3 => Operation::LeaseGone(token),
            4 => Operation::Denied(random_mode(random)),
            5 => Operation::Read(Vec::new()),
            _ => Operation::Read(vec![token]),
        };
        let around = random.random_range(5..u64::from(grants) * 10 + 20);
        let (begin, end) = random_interval(random, around, false);
        intervals.push(TimedOperation { operation: observation, begin, end });
    }
    intervals
}

#[test]
fn search_agrees_with_stateright_on_short_histories() {
    let mut counts = [0, 0];
    for seed in 0..20_000 {
        let intervals = random_history(&mut StdRng::seed_from_u64(seed));
        let expected = is_linearizable_by_stateright(&intervals);
        let found = search(&intervals, 1_000_000);
        assert_eq!(found == SearchResult::Linearizable, expected, "seed {seed}: {found:?} of {intervals:#?}");
        assert_ne!(found, SearchResult::Undecided);
        counts[usize::from(expected)] += 1;
    }
    assert!(counts.iter().all(|count| *count > 1_000), "{counts:?}");
}
