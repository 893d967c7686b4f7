//! Tests that every script terminates quickly and uses bounded memory and stack.

use bytes::Bytes;

use super::{Script, expect_rejection, reply_and_effect, script_reply};
use crate::{Entry, Reply};

#[test]
fn infinite_loops_are_aborted() {
    for body in ["while true do end", "for i = 2, 1, 0 do end", "local function f() return f() end return f()"] {
        let kind = expect_rejection(body, &[], &[]).kind;
        assert!(matches!(kind, "steps" | "depth" | "memory"), "{body}: {kind}");
    }
    assert_eq!(expect_rejection("while true do end", &[], &[]).kind, "steps");
}

#[test]
fn unbounded_allocation_is_rejected() {
    for body in [
        "local s = 'xxxxxxxxxxxxxxxx' while true do s = s .. s end",
        "local t = {} while true do t = {t} end",
        "local t = {} while true do table.insert(t, 1) end",
        "local t = {} local i = 0 while true do i = i + 2 t[i] = i end",
        "local t = {} for i = 1, 16 do t = {t, t, t, t} end return t",
        "local s = '0123456789' for i = 1, 12 do s = s .. s end local t = {} for i = 1, 500 do t[i] = s end return t",
        "return {unpack({}, 1, 100000000)}",
        "local t = {} t[1] = t return t",
    ] {
        let kind = expect_rejection(body, &[], &[]).kind;
        assert!(matches!(kind, "memory" | "steps" | "depth"), "{body}: {kind}");
    }
}

#[test]
fn operations_on_long_strings_count_against_budget() {
    let long = "x".repeat(512 * 1024);
    for expression in ["a == b", "a < b", "t[a]", "string.upper(a)", "redis.pcall('GET', KEYS[1])"] {
        let body = format!("local a, b, t = ARGV[1], ARGV[2], {{}} for i = 1, 1000 do local x = {expression} end");
        let script = Script::parse(body.as_bytes()).expect("understood");
        let [key, a, b] = [&long; 3].map(|text| Bytes::copy_from_slice(text.as_bytes()));
        let rejection = script.evaluate(&[key], &[a, b], &[Entry::Absent]).expect_err("refused");
        assert!(matches!(rejection.kind, "steps" | "memory"), "{expression}: {rejection}");
    }
    // Long strings are not parsed as numbers, so this stays within the budget.
    let body = "local n = 0 for i = 1, 1000 do n = n + (tonumber(ARGV[1]) or 1) end return n";
    assert_eq!(reply_and_effect(body, &[&"1".repeat(512 * 1024)], &[]).0, Reply::Integer(1000));
}

/// A `GET` of a key that the script has set must not copy the value without charging for it, or a single request could
/// allocate gigabytes.
#[test]
fn repeated_get_does_not_copy_value() {
    let body = "redis.call('SET', KEYS[1], ARGV[1], 'PX', 60000) local t = {} for i = 1, 1000 do t[i] = redis.call('GET', KEYS[1]) end return #t";
    let long = Bytes::from("x".repeat(512 * 1024));
    let bytes = allocation_counter::measure(|| {
        let script = Script::parse(body.as_bytes()).expect("understood");
        // Only the allocations matter, not the result.
        let _ = script.evaluate(&[Bytes::from_static(b"k")], std::slice::from_ref(&long), &[Entry::Absent]);
    });
    assert!(bytes.bytes_max < 16 << 20, "{} bytes", bytes.bytes_max);
}

#[test]
fn script_with_1000_keys_fits_budget() {
    let entries = vec![Entry::Absent; 1000];
    let body = "for i, k in ipairs(KEYS) do if redis.call('EXISTS', k) == 1 then return 0 end end
        for i, k in ipairs(KEYS) do redis.call('SET', k, ARGV[1], 'PX', ARGV[2]) end return #KEYS";
    assert_eq!(reply_and_effect(body, &["me", "5"], &entries).0, Reply::Integer(1000));
}

/// The stack size for these tests, which is half that of the threads that run scripts in production.
const STACK_BYTES: usize = 1 << 20;

fn run_with_small_stack(run: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run).expect("a thread");
    thread.join().expect("panicked");
}

#[test]
fn deep_nesting_is_rejected_before_stack_overflow() {
    run_with_small_stack(|| {
        let repeated =
            |before: &str, part: &str, after: &str| format!("{before}{}{after}", part.repeat(16_000 / part.len()));
        for body in [
            repeated("return ", "(", "1"),
            repeated("return ", "{", "}"),
            repeated("return ", "not ", "1"),
            repeated("return ", "- ", "1"),
            repeated("return 1", " + 1", ""),
            repeated("return 1", " .. 1", ""),
            repeated("return 1", " and 1", ""),
            repeated("return KEYS", "[1]", ""),
            repeated("return redis.call", "('GET')", ""),
            repeated("", "do ", ""),
            repeated("", "if 1 then ", ""),
            repeated("", "while 1 do ", ""),
            repeated("if 1 then ", "else if 1 then ", ""),
            repeated("", "local function f() ", ""),
            repeated("return ", "function() return ", ""),
        ] {
            let message = Script::parse(body.as_bytes()).expect_err("refused").message;
            assert!(message.contains("40 levels"), "{message}");
        }
    });
}

#[test]
fn deep_recursion_is_rejected_before_stack_overflow() {
    run_with_small_stack(|| {
        let nested = format!("{}f(n + 1){}", "(1 + ".repeat(10), ")".repeat(10));
        for body in [
            "local function f(n) return 1 + f(n + 1) end return f(1)".to_owned(),
            format!("local function f(n) if n then do return {nested} end end end return f(1)"),
            "local function f(n) return {f({n, {f(n)}})} end return f(1)".to_owned(),
        ] {
            assert_eq!(expect_rejection(&body, &[], &[]).kind, "depth", "{body}");
        }
    });
}

#[test]
fn recursion_of_depth_20_succeeds() {
    let body = "local function sum(n) if n == 0 then return 0 end return n + sum(n - 1) end return sum(20)";
    assert_eq!(script_reply(body), Reply::Integer(210));
}
