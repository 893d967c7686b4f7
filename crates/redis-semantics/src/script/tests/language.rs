//! Tests for the supported Lua subset and the rejection of everything else.

use super::{expect_rejection, held_entry, reply_and_effect, run_script, script_reply};
use crate::{Effect, Entry, Reply, Script, sha1};

fn integer_array(numbers: &[i64]) -> Reply {
    Reply::Array(numbers.iter().map(|number| Reply::Integer(*number)).collect())
}

#[test]
fn lua_to_reply_conversion_matches_redis() {
    assert_eq!(script_reply("return 3.99"), Reply::Integer(3));
    assert_eq!(script_reply("return -3.99"), Reply::Integer(-3));
    assert_eq!(script_reply("return 1 % 0"), Reply::Integer(i64::MIN));
    assert_eq!(script_reply("return 2 ^ 63"), Reply::Integer(i64::MIN));
    assert_eq!(script_reply("return '3.99'"), Reply::text("3.99"));
    assert_eq!(script_reply("return true"), Reply::Integer(1));
    assert_eq!(script_reply("return false"), Reply::Nil);
    assert_eq!(script_reply("return nil"), Reply::Nil);
    assert_eq!(script_reply("local x = 1"), Reply::Nil);
    assert_eq!(script_reply("return {1, 2, nil, 4}"), integer_array(&[1, 2]));
    assert_eq!(script_reply("return {1, {2, {ok = 'fine'}}}"), {
        let inner = Reply::Array(vec![Reply::Integer(2), Reply::Status("fine".into())]);
        Reply::Array(vec![Reply::Integer(1), inner])
    });
    assert_eq!(script_reply("return redis.status_reply('FINE')"), Reply::Status("FINE".into()));
    assert_eq!(script_reply("return redis.error_reply('BAD thing')"), Reply::Error("BAD thing".into()));
    assert_eq!(script_reply("return redis.error_reply('bad')"), Reply::Error("ERR bad".into()));
    assert_eq!(script_reply("return {err = 'BAD thing'}"), Reply::Error("BAD thing".into()));
    assert_eq!(script_reply("return 1, 2"), Reply::Integer(1));
    assert_eq!(script_reply("return redis.call"), Reply::Nil);
}

#[test]
fn reply_to_lua_conversion_matches_redis() {
    let body = "return {type(redis.call('GET', KEYS[1])), redis.call('SET', KEYS[1], 'v', 'PX', 5).ok,
        type(redis.call('PTTL', KEYS[1])), #redis.call('MGET', KEYS[1])}";
    let texts = ["boolean", "OK", "number"].map(Reply::text);
    let expected = Reply::Array(texts.into_iter().chain([Reply::Integer(1)]).collect());
    assert_eq!(reply_and_effect(body, &[], &[Entry::Absent]).0, expected);
}

#[test]
fn operator_precedence_matches_lua() {
    assert_eq!(script_reply("return {1 + 2 * 3, (1 + 2) * 3, 2 ^ 3 ^ 2, -2 ^ 2, 7 % 3, -7 % 3, 7 / 2}"), {
        integer_array(&[7, 9, 512, -4, 1, 2, 3])
    });
    assert_eq!(script_reply("return '10' + 5 .. ''"), Reply::text("15"));
    assert_eq!(script_reply("return 'a' .. 1 .. 2.5"), Reply::text("a12.5"));
    assert_eq!(script_reply("return #'abc' + #{1, 2}"), Reply::Integer(5));
    assert_eq!(script_reply("return not nil == true"), Reply::Integer(1));
    assert_eq!(script_reply("return 1 < 2 and 'b' > 'a' and 2 <= 2 and 'x' >= 'x' and 1 ~= '1'"), Reply::Integer(1));
    assert_eq!(script_reply("return nil and 1 or 'other'"), Reply::text("other"));
    assert_eq!(script_reply("return 0 and 'zero is true'"), Reply::text("zero is true"));
}

#[test]
fn statements_behave_as_in_lua() {
    assert_eq!(script_reply("local a, b, c = 1, 2 a, b = b, a return {a, b, c}"), integer_array(&[2, 1]));
    assert_eq!(script_reply("local s = 0 for i = 10, 1, -3 do s = s + i end return s"), Reply::Integer(22));
    assert_eq!(
        script_reply("local s = 0 while true do s = s + 1 if s == 5 then break end end return s"),
        Reply::Integer(5)
    );
    assert_eq!(script_reply("local x = 1 do local x = 2 end return x"), Reply::Integer(1));
    assert_eq!(script_reply("if nil then return 1 elseif false then return 2 else return 3 end"), Reply::Integer(3));
    assert_eq!(
        script_reply("local s = 0 for i, v in ipairs({5, 6, nil, 7}) do s = s + i * v end return s"),
        Reply::Integer(17)
    );
    assert_eq!(
        script_reply("local n = 0 for k, v in pairs({1, 2, x = 3}) do n = n + v end return n"),
        Reply::Integer(6)
    );
    assert_eq!(script_reply("return 1;"), Reply::Integer(1));
    assert_eq!(script_reply("-- a comment\n--[[ two\nlines ]] return [[x]] --[==[ y ]==]"), Reply::text("x"));
}

#[test]
fn functions_support_closures_and_recursion() {
    let factorial = "local function f(n) if n < 2 then return 1 end return n * f(n - 1) end return f(5)";
    assert_eq!(script_reply(factorial), Reply::Integer(120));
    let counter = "local n = 0 local function up(by) n = n + (by or 1) return n, 'more' end up() up(5) return {up()}";
    let expected = Reply::Array(vec![Reply::Integer(7), Reply::text("more")]);
    assert_eq!(script_reply(counter), expected);
    let per_iteration_capture = "local fs = {} for i = 1, 3 do fs[i] = function() i = i + 10 return i end end
        fs[1]() return {fs[1](), fs[2](), (fs[3]())}";
    assert_eq!(script_reply(per_iteration_capture), integer_array(&[21, 12, 13]));
    let nested_capture =
        "local x = 1 local function a() local function b() x = x + 1 return x end return b() end a() return a()";
    assert_eq!(script_reply(nested_capture), Reply::Integer(3));
}

#[test]
fn tables_support_insert_remove_and_named_fields() {
    assert_eq!(script_reply("local t = {} t[2] = 2 t[1] = 1 table.insert(t, 3) table.insert(t, 1, 0) return t"), {
        integer_array(&[0, 1, 2, 3])
    });
    assert_eq!(script_reply("local t = {1, 2, 3} t[3] = nil return #t"), Reply::Integer(2));
    assert_eq!(script_reply("local t = {a = {b = 1}, ['c d'] = 2} return t.a.b + t['c d']"), Reply::Integer(3));
    assert_eq!(script_reply("return {unpack({1, 2, 3}, 2)}"), integer_array(&[2, 3]));
    assert_eq!(script_reply("return {table.unpack({1, 2}), 3}"), integer_array(&[1, 3]));
    assert_eq!(script_reply("local t = {} t[-0.0] = 1 return t[0]"), Reply::Integer(1));
}

#[test]
fn builtin_functions_behave_as_in_lua() {
    assert_eq!(script_reply("return tonumber(' 0x10 ') + tonumber('1e2') + (tonumber('x') or 1)"), Reply::Integer(117));
    assert_eq!(script_reply("return tostring(nil) .. tostring(true) .. tostring(1.50)"), Reply::text("niltrue1.5"));
    assert_eq!(script_reply("return string.sub('abcdef', 2, -2) .. string.sub('abc', -1) .. string.sub('abc', 4)"), {
        Reply::text("bcdec")
    });
    assert_eq!(script_reply("return string.format('%s-%d%%', 'a', 7.9)"), Reply::text("a-7%"));
    assert_eq!(script_reply("return string.len('abc') + math.max(1, 5, 3) + math.min(2, 4) + math.floor(1.9)"), {
        Reply::Integer(11)
    });
    assert_eq!(script_reply("return type(type) .. type('') .. type({})"), Reply::text("functionstringtable"));
    assert_eq!(script_reply("local call = redis.call return type(call)"), Reply::text("function"));
}

#[test]
fn runtime_errors_match_redis() {
    let text = |body: &str| match reply_and_effect(body, &[], &[held_entry("x")]).0 {
        Reply::Error(text) => text,
        other => panic!("not an error: {other:?}"),
    };
    let body = "local n\nreturn n + 1";
    let expected = "ERR user_script:2: attempt to perform arithmetic on a nil value script: ";
    assert_eq!(text(body), format!("{expected}{}, on @user_script:2.", sha1(body.as_bytes())));
    assert!(text("return 1 < 'x'").contains("attempt to compare number with string"));
    assert!(text("return {} .. ''").contains("attempt to concatenate a table value"));
    assert!(text("local t return t.x").contains("attempt to index a nil value"));
    assert!(text("local f = 1 return f()").contains("attempt to call a number value"));
    assert!(text("return #5").contains("attempt to get length of a number value"));
    assert!(text("return redis.call('GET')").starts_with("ERR Wrong number of args calling Redis command from script"));
    assert!(text("return redis.call('SET', KEYS[1], nil)").contains("arguments must be strings or integers"));
    assert!(text("for i = 1, 'x' do end").contains("'for' limit must be a number"));
    assert!(text("local t = {} t[nil] = 1").contains("table index is nil"));
    assert_eq!(text("return redis.status_reply(1)"), "ERR wrong number or type of arguments");
    assert!(text("return redis.call()").contains("Please specify at least one argument"));
}

#[test]
fn unsupported_syntax_error_reports_line_and_sha1() {
    for (body, line, word) in [
        ("return cjson.encode(KEYS)", 1, "'cjson'"),
        ("local a = 1\nx = a", 2, "assignment to global variable 'x'"),
        ("\n\nfunction f() end", 3, "global function definition"),
        ("return redis.sha1hex('x')", 1, "'redis.sha1hex'"),
        ("repeat local x until true", 1, "'repeat'"),
        ("local s = 'x'\nreturn s:len()", 2, "method calls"),
        ("local function f(...) end", 1, "'...'"),
        ("for k in next, {} do end", 1, "expected 'ipairs' or 'pairs', found 'next'"),
        ("goto done", 1, "'goto'"),
        ("return 1 return 2", 1, "'return' after 'return'"),
        ("KEYS[1]", 1, "expected an assignment or a function call, found end of script"),
        ("return 'x\ny'", 1, "an unescaped line break in a string"),
        ("return 3x", 1, "the number '3x'"),
        ("return @", 1, "'@'"),
        ("#!lua name=x\nreturn 1", 1, "'!'"),
        ("if true then", 1, "expected 'end', found end of script"),
        ("(KEYS) = 2", 1, "an assignment to something other than a variable or field"),
    ] {
        let rejection = expect_rejection(body, &[], &[]);
        assert_eq!(rejection.kind, "not_understood");
        let expected = format!("LEASEHOLD script {} is not supported: line {line}: ", sha1(body.as_bytes()));
        assert!(rejection.message.starts_with(&expected), "{body}: {}", rejection.message);
        assert!(rejection.message.contains(word), "{body}: {}", rejection.message);
    }
}

#[test]
fn disallowed_command_is_rejected_only_when_executed() {
    let body =
        "if redis.call('DEL', KEYS[1]) == 0 then return 'free' end\nreturn redis.pcall('H' .. 'DEL', KEYS[1], 'f')";
    assert_eq!(reply_and_effect(body, &[], &[Entry::Absent]).0, Reply::text("free"));
    let rejection = expect_rejection(body, &[], &[held_entry("x")]);
    assert_eq!(rejection.kind, "not_understood");
    let name = sha1(body.as_bytes());
    let expected = format!("LEASEHOLD Unknown Redis command called from script script: {name}, on @user_script:2. ");
    assert!(rejection.message.starts_with(&expected) && rejection.message.contains("'HDEL'"), "{}", rejection.message);
    for (body, redis) in [
        ("return redis.call('TIME')", "LEASEHOLD Unknown Redis command called from script script: "),
        ("return redis.call('eval', '', 0)", "ERR This Redis command is not allowed from script script: "),
        ("return redis.pcall('MULTI')", "ERR This Redis command is not allowed from script script: "),
    ] {
        let message = run_script(body, &[], &[]).expect_err("refused").message;
        assert!(message.starts_with(redis), "{message}");
    }
}

#[test]
fn pcall_catches_syntax_errors_but_not_unsupported_options() {
    let body = "local r = redis.pcall('SET', KEYS[1], 'x', 'PX', 5, 'IFNE', 'x') return r.err";
    assert_eq!(reply_and_effect(body, &[], &[held_entry("x")]), (Reply::text("ERR syntax error"), Effect::None));
    let option = expect_rejection("return redis.pcall('SET', KEYS[1], 'x', 'KEEPTTL')", &[], &[Entry::Absent]);
    assert!(option.message.contains("the SET option KEEPTTL"), "{}", option.message);
    let condition = expect_rejection("return redis.pcall('DELEX', KEYS[1], 'IFNE', 'x')", &[], &[held_entry("x")]);
    assert!(condition.message.contains("DELEX with IFNE"), "{}", condition.message);
}

#[test]
fn oversized_script_is_rejected() {
    let body = " ".repeat(Script::BYTES_MAX + 1);
    assert_eq!(Script::parse(body.as_bytes()).expect_err("refused").kind, "script_length");
}
