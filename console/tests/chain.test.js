import assert from "node:assert/strict";
import test from "node:test";

import { countBlocked, WaitGraph } from "../../crates/frontend/src/http/console/chain.js";

const LONG = 60_000;

const holder = (owner, lease, actor = null, held_ms = LONG) => ({ owner, lease, actor, held_ms });
const waiter = (owner, lease, actor = null, waited_ms = LONG) => ({ owner, lease, actor, waited_ms });
const lock = (name, holders, waiters) => ({ name, holders, waiters, waiter_count: waiters.length });

function chain(...locks) {
  const { links, isCycle } = new WaitGraph([{ locks, fetchedAt: 0 }]).chain({ lock: locks[0], fetchedAt: 0 });
  return [links.map((link) => `${link.holder?.owner} has ${link.lock.name}${link.isMatchedByOwner ? " ?" : ""}`), isCycle];
}

test("the root blocker is found by lease and actor", () => {
  const found = chain(
    lock("a", [holder("bob", "1", "x")], [waiter("carol", "9")]),
    lock("b", [holder("dave", "2", "x")], [waiter("other name", "1", "x")]),
    lock("c", [holder("alice", "3")], [waiter("dave", "2", "x")]),
  );
  assert.deepEqual(found, [["bob has a", "dave has b", "alice has c"], false]);
});

test("a link falls back to the owner name and is marked as such", () => {
  const found = chain(lock("a", [holder("bob", "1")], [waiter("carol", "9")]), lock("b", [holder("alice", "3")], [waiter("bob", "7")]));
  assert.deepEqual(found, [["bob has a ?", "alice has b"], false]);
});

test("different actors of the same owner are not linked", () => {
  const found = chain(lock("a", [holder("bob", "1", "x")], []), lock("b", [holder("alice", "3")], [waiter("bob", "1", "y")]));
  assert.deepEqual(found, [["bob has a"], false]);
});

test("a cycle is reported only if both waits are old enough", () => {
  const one = (waited_ms) => lock("a", [holder("bob", "1")], [waiter("alice", "2", null, waited_ms)]);
  const two = lock("b", [holder("alice", "2")], [waiter("bob", "1")]);
  assert.deepEqual(chain(one(LONG), two), [["bob has a", "alice has b"], true]);
  assert.deepEqual(chain(one(500), two), [["bob has a", "alice has b"], false]);
});

test("workers with the same owner name do not form a cycle", () => {
  assert.deepEqual(chain(lock("a", [holder("worker", "1")], [waiter("worker", "2")])), [["worker has a"], false]);
});

test("the chain follows the shared holder that is itself waiting", () => {
  const found = chain(
    lock("a", [holder("reader-1", "1"), holder("reader-2", "2")], []),
    lock("b", [holder("alice", "3")], [waiter("reader-2", "2")]),
  );
  assert.deepEqual(found, [["reader-2 has a", "alice has b"], false]);
});

test("an oversized wait is part of no chain or cycle", () => {
  const found = chain(
    lock("a", [holder("bob", "1")], [waiter("alice", "2")]),
    lock("b", [holder("alice", "2")], [{ ...waiter("bob", "1"), oversized: true }]),
  );
  assert.deepEqual(found, [["bob has a"], false]);
});

test("holders block only the waiters that are not oversized", () => {
  const [large, small] = [{ ...waiter("large", "1"), oversized: true }, waiter("small", "2")];
  assert.equal(countBlocked(lock("a", [], [large, small])), 1);
  assert.equal(countBlocked({ ...lock("a", [], [large, small]), waiter_count: 10 }), 9);
  assert.equal(countBlocked({ ...lock("a", [], [large]), waiter_count: 10 }), 0);
});
