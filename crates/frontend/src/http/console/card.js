// @generated from console/src by console/build.js. Do not edit.
import { LockName } from "./list.js";
import { h } from "./preact.js";
import { href } from "./route.js";
import { Placeholder, StaleNotice } from "./text.js";
export function Card({ title, poll, summary, more, children }) {
 return (h("section", { class: "card", "aria-label": title },
  h("header", null,
   h("h2", null, title),
   h("span", { class: "dim" }, !!poll.data && summary),
   more && (h("a", { href: href({ view: more, lock: "", find: "" }), "aria-label": `View all: ${title}` }, "View all"))),
  h(StaleNotice, { fetchedAt: poll.fetchedAt, error: poll.error }),
  poll.data ? children : h(Placeholder, { error: poll.error })));
}
export function Columns({ text, numeric = [] }) {
 return (h("thead", null,
  h("tr", null, [...text, ...numeric].map((heading, index) => (h("th", { key: heading, scope: "col", class: index < text.length ? "" : "n" }, heading))))));
}
export function LockLink({ lock }) {
 return (h("a", { class: "name", "data-row": true, href: href({ namespace: lock.namespace, lock: lock.name }) },
  h(LockName, { lock: lock })));
}
export function MissingNodes({ nodes = [] }) {
 if (!nodes.length)
  return null;
 return (h("p", { class: "note warn" },
  "Calls to ",
  nodes.length > 1 ? "nodes" : "node",
  " ",
  nodes.join(", "),
  " are not included (unreachable, or an older version)."));
}
