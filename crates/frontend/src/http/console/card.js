// @generated from console/src by console/build.js. Do not edit.
import { useContext } from "./hooks.js";
import { LockName } from "./list.js";
import { createContext, h } from "./preact.js";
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
export const ClusterContext = createContext(undefined);
function missingReason(id, cluster) {
 const node = cluster?.nodes.find((node) => node.id === id);
 if (node && !node.up)
  return "unreachable";
 const isOlder = node && cluster && (node.version ?? "").localeCompare(cluster.version, "en", { numeric: true }) < 0;
 return isOlder ? "older version" : "no response in time";
}
export function MissingNodes({ nodes = [] }) {
 const cluster = useContext(ClusterContext);
 if (!nodes.length)
  return null;
 return h("p", { class: "note warn" },
  "Calls to ",
  nodes.map((id) => `node ${id} (${missingReason(id, cluster)})`).join(", "),
  " are not included.");
}
