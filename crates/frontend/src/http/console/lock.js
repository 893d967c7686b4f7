import { call } from "./api.js";
import { Dialog } from "./dialog.js";
import { Events } from "./events.js";
import { HistoryOf } from "./history.js";
import { HolderCard, useRenewals } from "./holder.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { modeText } from "./list.js";
import { Fragment, h } from "./preact.js";
import { askAgain, usePoll } from "./poll.js";
import { ChainOf } from "./root.js";
import { href, route } from "./route.js";
import { Age, Command, NoAnswer, Span, Text } from "./text.js";
import { ending, operands, quoted } from "./words.js";
const POLL_MS = 3_000;
const FEW = 10;
function Still({ children }) {
 const part = useRef(null);
 useLayoutEffect(() => {
  part.current.style.minHeight = `${part.current.offsetHeight}px`;
 });
 return h("section", { ref: part }, children);
}
function Few({ of, count, children }) {
 const [isAll, setAll] = useState(false);
 const shown = isAll ? of : of.slice(0, FEW);
 return (h("ol", null,
  shown.map(children),
  count > shown.length && (h("li", null, isAll ? `and ${count - shown.length} more` : h("button", { onClick: () => setAll(true) },
   "Show all ",
   count)))));
}
function Queue({ lock, at }) {
 const line = (waiter) => (h("li", { key: waiter.position, class: "waiter" },
  h("span", { class: "n" },
   waiter.position,
   "."),
  h("span", null,
   h(Text, { of: waiter.owner }),
   h("small", null,
    modeText(waiter),
    waiter.converts && " upgrading to exclusive")),
  h(Span, { ms: waiter.waited_ms, at: at })));
 return (h(Fragment, null,
  h("h3", null, lock.waiter_count ? `Queue (${lock.waiter_count})` : "Queue (empty)"),
  h(Few, { of: lock.waiters, count: lock.waiter_count }, line)));
}
function Outcome({ taken: { from, isDone }, lock, at }) {
 const words = useRef(null);
 useLayoutEffect(() => words.current.focus(), []);
 const next = lock.holders.find((holder) => BigInt(holder.token) > BigInt(from.token));
 return (h("p", { class: "outcome", role: "status", tabIndex: -1, ref: words },
  isDone ? "Released from " : "The lock was no longer held by ",
  h(Text, { of: from.owner }),
  ".",
  " ",
  next ? (h(Fragment, null,
   h(Text, { of: next.owner }),
   " now holds it.")) : lock.delay_left_ms ? (h(Fragment, null,
   "It cannot be acquired for another ",
   h(Span, { ms: lock.delay_left_ms, at: at, isLeft: true }),
   " (lock delay).")) : (!lock.holders.length && "It is now free.")));
}
function Take({ lock, holder, onDone, onEnd }) {
 const { namespace } = route.value;
 const next = lock.waiters.find((waiter) => !waiter.converts);
 const run = async (credential, reason) => {
  const wanted = { namespace, name: lock.name, token: holder.token, reason };
  onDone((await call("force-release", wanted, credential)).released);
 };
 const who = h(Text, { of: holder.owner });
 const command = (reason) => (h(Command, { verb: "force-release", rest: `--reason ${quoted(reason || "…")} ${operands(lock.name, holder.token)}` }));
 return (h(Dialog, { title: h(Fragment, null,
   "Force-release ",
   h(Text, { of: lock.name }),
   ", held by ",
   who,
   "?"), label: "Force release", toldTo: who, command: command, run: run, onEnd: onEnd },
  h("ul", null,
   h("li", null,
    who,
    " loses the lock immediately. The client is not notified until its next request and may keep writing until then."),
   h("li", null, next ? (h(Fragment, null,
    h(Text, { of: next.owner }),
    " is next in the queue.")) : ("The queue is empty, so the lock will be free.")))));
}
function Answered({ lock, at, top }) {
 const [asked, ask] = useState();
 const [taken, setTaken] = useState();
 const renewed = useRenewals(lock.holders, at);
 const { last_lost: lost } = lock;
 const done = (isDone) => {
  setTaken({ from: asked, isDone });
  askAgain();
 };
 return (h(Fragment, null,
  taken && h(Outcome, { key: taken.from.token, taken: taken, lock: lock, at: at }),
  h("div", { key: taken && lock.holders[0]?.token },
   h(Still, null,
    lock.delay_left_ms > 0 && (h("p", { class: "warn" },
     "Cannot be acquired for another ",
     h(Span, { ms: lock.delay_left_ms, at: at, isLeft: true }),
     " (lock delay).")),
    !lock.holders.length && !lock.delay_left_ms && h("p", null, "Not held."),
    h(Few, { of: lock.holders, count: lock.holder_count }, (holder) => h(HolderCard, { key: holder.token, holder: holder, at: at, renewed: renewed(holder), onTake: () => ask(holder) }))),
   h(Still, null, lock.waiter_count > 0 && h(ChainOf, { start: { lock, at }, top: top })),
   h(Still, null,
    h(Queue, { lock: lock, at: at })),
   lost && (h("p", { class: "dim before" },
    "Previous holder: token ",
    lost.token,
    ", ",
    ending(lost.reason),
    " ",
    h(Span, { ms: lost.ago_ms, at: at }),
    " ago",
    lost.note && (h("q", null,
     h(Text, { of: lost.note })))))),
  asked && h(Take, { lock: lock, holder: asked, onDone: done, onEnd: () => ask(undefined) })));
}
export function LockPanel({ namespace, name, top }) {
 const { data, at, error, again } = usePoll("lock", { namespace, name }, POLL_MS);
 const [listed] = useState({ lock: top.data?.locks.find((lock) => lock.namespace === namespace && lock.name === name), at: top.at });
 const shown = data ? { lock: data, at } : listed;
 const title = useRef(null);
 useLayoutEffect(() => title.current.focus({ preventScroll: true }), []);
 return (h("aside", { class: "panel", "aria-labelledby": "lock" },
  h("header", null,
   h("h2", { id: "lock", tabIndex: -1, ref: title },
    h(Text, { of: name })),
   h("a", { class: "close", href: href({ lock: "" }), "aria-label": "Close" }, "\u00D7")),
  h(Age, { at: shown.lock ? shown.at : 0, error: error }),
  shown.lock ? h(Answered, { lock: shown.lock, at: shown.at, top: top }) : h(NoAnswer, { error: error }),
  shown.lock && h(HistoryOf, { namespace: namespace, name: name }),
  shown.lock && h(Events, { namespace: namespace, name: name, onNews: again }),
  h(Command, { verb: "get", rest: operands(name) })));
}
