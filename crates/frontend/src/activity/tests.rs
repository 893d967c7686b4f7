use prost::Message;

use super::trends::{Reading, Trends, TrendsReport};
use super::*;

const STEP: Duration = Duration::from_millis(STEP_MS);

fn new_activity() -> Activity {
    Activity::new(&FixedState::with_seed(7), Duration::ZERO)
}

fn record(activity: &mut Activity, namespace: &str, principal: &str, lock: &str, counts: CallCounts) {
    let key = FixedState::default().hash_one((namespace, principal));
    let resolve = || Some(Arc::new(CallSource { key, namespace: namespace.into(), principal: principal.into() }));
    activity.record(key, resolve, [lock], counts);
}

fn counts_by_name(entries: &[NamedCounts]) -> HashMap<&str, CallCounts> {
    sum_by_name(entries, |entry| ("", &entry.name)).into_iter().map(|((_, name), counts)| (name, counts)).collect()
}

/// Counts the tables that grow with the number of names, with 64 bytes of overhead per entry.
fn size_bytes(activity: &Activity) -> usize {
    let sketches = [&activity.busy_locks, &activity.contended_locks, &activity.sources, &activity.principals];
    let steps = activity.completed_steps.iter().flat_map(|(_, step)| [&step.locks, &step.sources, &step.principals]);
    let sketched = sketches.into_iter().flat_map(Sketch::entries).map(|entry| (&entry.namespace, &entry.name));
    let completed = steps.flatten().map(|entry| (&entry.namespace, &entry.name));
    let pending = activity.pending.values().map(|(source, _)| (&source.namespace, &source.principal));
    let names = sketched.chain(completed).chain(pending);
    names.map(|(namespace, name)| namespace.capacity() + name.capacity() + size_of::<NamedCounts>() + 64).sum()
}

#[test]
fn hot_lock_is_found_among_a_million_names_in_ten_thousand_namespaces() {
    let mut activity = new_activity();
    record(&mut activity, "jobs", "cron", "rare", CallCounts::CONTENDED);
    for index in 0..10_000 {
        let namespace = format!("tenant-{index}");
        for lock in index * 100..(index + 1) * 100 {
            record(&mut activity, &namespace, "importer", &lock.to_string(), CallCounts::CALL);
        }
        record(&mut activity, "jobs", "cron", "hot", CallCounts::CALL);
        if index % 2_000 == 0 {
            activity.end_step(STEP);
        }
    }
    assert!(size_bytes(&activity) < 2 << 20, "{}", size_bytes(&activity));
    let top = activity.top(STEP);
    let mut locks = counts_by_name(&top.locks);
    assert!((9_900..=10_000).contains(&locks.remove("hot").unwrap().calls));
    assert_eq!(locks.remove("rare"), Some(CallCounts::CONTENDED));
    assert!(locks.values().all(|counts| *counts == CallCounts::CALL));
    assert_eq!(counts_by_name(&top.principals)["importer"].calls, 1_000_000);
    let namespaces = activity.totals().namespaces;
    assert_eq!((namespaces.len(), &*namespaces[100].0), (101, "other"));
    assert_eq!(namespaces.iter().map(|(_, counts)| counts.calls).sum::<u64>(), 1_010_000);
}

#[test]
fn memory_is_bounded_with_the_longest_names() {
    let mut activity = new_activity();
    let padding = "x".repeat(507);
    for index in 10_000..26_000 {
        let lock = format!("{index}{padding}");
        for counts in [CallCounts::CALL, CallCounts::CONTENDED] {
            record(&mut activity, &lock[..128], &lock[..128], &lock, counts);
        }
        if index % 2_000 == 0 {
            activity.end_step(STEP);
        }
    }
    // The rest of the 8 MiB is for totals, trends and failed tries.
    assert!(size_bytes(&activity) < 6_700 << 10, "{}", size_bytes(&activity));
}

#[test]
fn calls_leave_top_after_a_minute_but_stay_in_the_totals() {
    let mut activity = new_activity();
    record(&mut activity, "jobs", "cron", "a", CallCounts::CALL);
    (1..=6).for_each(|step| activity.end_step(step * STEP));
    assert_eq!(counts_by_name(&activity.top(6 * STEP).locks)["a"].calls, 1);
    activity.end_step(7 * STEP);
    let top = activity.top(7 * STEP);
    assert_eq!((top.window_ms, top.locks.len(), top.sources.len(), top.principals.len()), (60_000, 0, 0, 0));
    assert_eq!(activity.totals().principals, [("cron".to_owned(), CallCounts::CALL)]);
}

/// Reports one step for each term, with 100 calls and 3 waiters.
fn trends_report(start_unix_ms: u64, latency_ms: u64, terms: &[u64]) -> TrendsReport {
    let mut now =
        Reading { unix_ms: start_unix_ms, latency_counts: vec![0; latency::BUCKETS], waiters: 3, ..Reading::default() };
    let mut trends = Trends::new(now.clone());
    for term in terms {
        now.monotonic += STEP;
        now.unix_ms += STEP_MS;
        now.calls += 100;
        now.latency_counts[latency::bucket_of(Duration::from_millis(latency_ms))] += 100;
        now.term = *term;
        trends.end_step(now.clone());
    }
    trends.report(&now)
}

#[test]
fn trends_add_calls_but_count_elections_and_waiters_once_despite_lag_and_clock_skew() {
    let points = trends::merge(&[trends_report(50_000, 2, &[4, 5, 5]), trends_report(900_000, 100, &[4, 4, 5])]);
    let rows: Vec<_> = points.iter().map(|p| (p.unix_ms, p.calls_per_second, p.waiters, p.elections)).collect();
    assert_eq!(rows, [(50_000, 20.0, 3, 0), (60_000, 20.0, 3, 1), (70_000, 20.0, 3, 0), (80_000, 0.0, 3, 0)]);
    assert_eq!((points[0].latency_p50_ms, points[0].latency_p99_ms), (Some(1.92), Some(106.496)));
    assert_eq!(points[3].latency_p50_ms, None);
}

#[test]
fn trends_keep_one_hour() {
    let points = trends::merge(&[trends_report(0, 1, &[1; 400])]);
    assert_eq!((points.len(), points[0].unix_ms), (360, 41 * STEP_MS));
}

#[test]
fn reports_are_encoded_as_in_earlier_versions() {
    let mut activity = new_activity();
    record(&mut activity, "", "p", "l", CallCounts::CALL);
    let top = activity.top(Duration::from_millis(1));
    assert_eq!(top.encode_to_vec(), b"\x08\x01\x12\x07\x12\x01l\x1a\x02\x08\x01\x22\x07\x12\x01p\x1a\x02\x08\x01");

    let lock = ("n".to_owned(), "l".to_owned());
    let failed_tries = FailedTriesReport::new([(lock, FailedTries { count: 1, last_unix_ms: 2 })].into());
    assert_eq!(failed_tries.encode_to_vec(), b"\x0a\x0c\x0a\x01n\x12\x01l\x1a\x04\x08\x01\x10\x02");

    let start = Reading { unix_ms: STEP_MS, latency_counts: vec![0], ..Reading::default() };
    let now = Reading { monotonic: STEP, unix_ms: 9, calls: 20, latency_counts: vec![7], waiters: 3, term: 4 };
    let trends = Trends::new(start).report(&now);
    let expected = b"\x08\x09\x12\x12\x08\x01\x11\0\0\0\0\0\0\0\x40\x1a\x01\x07\x20\x03\x28\x04";
    assert_eq!(trends.encode_to_vec(), expected);
}
