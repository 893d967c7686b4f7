// @generated from console/src by console/build.js. Do not edit.
import { h } from "./preact.js";
import { Duration, Text } from "./text.js";
import { pluralize } from "./words.js";
export function RejectionList({ rejections, fetchedAt }) {
 if (!rejections.entries.length)
  return null;
 const missing = rejections.unreachable_nodes.map((node) => `node ${node} (unreachable)`);
 return (h("section", { class: "rejections", "aria-label": "Rejected Redis commands" },
  h("h2", null, "Rejected Redis commands"),
  h("p", { class: "dim" }, "Some libraries ignore these errors. An entry is removed a day after its last occurrence."),
  missing.length > 0 && h("p", { class: "warn" },
   "Not included: ",
   missing.join(", ")),
  h("ul", null, rejections.entries.map(({ namespace, client_name, library, address, kind, command, message, count, age_ms, nodes }) => (h("li", { key: JSON.stringify([namespace, client_name, library, kind, command]) },
   h("strong", null,
    h(Text, { of: command }),
    " from ",
    h(Text, { of: client_name ?? library ?? address }),
    " in namespace ",
    h(Text, { of: namespace })),
   h("p", null,
    h(Text, { of: message })),
   h("small", null,
    pluralize(count, "time"),
    " on ",
    nodes.length > 1 ? "nodes" : "node",
    " ",
    nodes.join(", "),
    "; last",
    " ",
    h(Duration, { ms: age_ms, at: fetchedAt }),
    " ago from ",
    address)))))));
}
