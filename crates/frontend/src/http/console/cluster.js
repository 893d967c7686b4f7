import { Fragment, h } from "./preact.js";
import { SILENT } from "./poll.js";
import { href } from "./route.js";
import { Age, Command, Text } from "./text.js";
import { counted } from "./words.js";
function verdict({ data, error }) {
 if (error)
  return { tone: "bad", text: error };
 if (!data)
  return { tone: "dim", text: "Loading…" };
 const { nodes, leader, trouble, failures_tolerated: left } = data;
 if (trouble || leader === null)
  return { tone: "bad", text: trouble?.split(". ")[0] ?? "No leader" };
 const differs = nodes.find((node) => node.differs_at !== null);
 if (differs)
  return { tone: "bad", text: `Node ${differs.id} has diverged` };
 const more = left ? `tolerates ${counted(left, "node failure")}` : "cannot tolerate another node failure";
 const silent = nodes.filter((node) => !node.up).map((node) => node.id);
 if (silent.length)
  return { tone: "warn", text: `${silent.length > 1 ? "Nodes" : "Node"} ${silent.join(", ")} unreachable: ${more}` };
 if (nodes.length === 1)
  return { tone: "good", text: "Healthy (single node, no redundancy)" };
 return left ? { tone: "good", text: `Healthy: ${more}` } : { tone: "warn", text: `Degraded: ${more}` };
}
function Elsewhere({ nodes }) {
 const hosts = nodes.map(({ id, address }) => ({ id, host: address.replace(/:\d+$/, "") }));
 const others = hosts.filter(({ host }) => host && host !== location.hostname && !/^(127\.|localhost)/.test(host));
 return (h(Fragment, null, others.map(({ id, host }) => (h("a", { key: id, class: "elsewhere", href: `${location.protocol}//${host}:${location.port}/${location.hash}` },
  "Try node ",
  id)))));
}
export function Health({ cluster }) {
 const { tone, text } = verdict(cluster);
 return (h("div", { class: `health ${tone}` },
  h("a", { href: href({ view: "cluster", lock: "" }) },
   cluster.data?.nodes.map(({ id, role, up }) => (h("i", { key: id, class: up ? role : "down", title: `node ${id}: ${up ? role : "unreachable"}` }, id))),
   h("span", { role: "status" }, text)),
  cluster.error === SILENT && h(Elsewhere, { nodes: cluster.data?.nodes.filter((node) => node.up) ?? [] }),
  cluster.data?.trouble && h(Elsewhere, { nodes: cluster.data.nodes.filter((node) => !node.up) })));
}
function remarks({ nodes, level, advice }) {
 const up = nodes.filter((node) => node.up);
 const versions = new Set(up.map((node) => node.version));
 const highest = Math.min(...up.map((node) => node.level_max ?? level));
 const said = [];
 if (advice)
  said.push(advice);
 if (versions.size > 1)
  said.push("The nodes are running different versions. Finish the upgrade.");
 else if (up.length === nodes.length && highest > level)
  said.push(`All nodes support format level ${highest}: run leasehold cluster raise-level.`);
 return said;
}
function NodeRow({ node, lead }) {
 const lag = node.up ? Math.max(0, lead - node.applied) : null;
 const role = node.catching_up === null ? node.role : `joining (${node.catching_up}%)`;
 return (h("tr", null,
  h("th", { scope: "row", class: "n" }, node.id),
  h("td", null,
   h(Text, { of: node.address })),
  h("td", null,
   h(Text, { of: node.peer_address ?? "" })),
  h("td", { class: node.up ? "" : "bad" }, node.up ? role : "unreachable"),
  h("td", { class: "n" }, node.up && node.applied),
  h("td", { class: "n" }, lag),
  h("td", { class: node.differs_at === null ? "" : "bad" }, node.differs_at !== null ? `diverged at ${node.differs_at}` : node.agreed_at !== null && "consistent"),
  h("td", null, node.version),
  h("td", null, node.encryption)));
}
export function ClusterView({ cluster }) {
 const { data, at, error } = cluster;
 const lead = Math.max(0, ...(data?.nodes ?? []).map((node) => node.applied));
 const heads = ["Node", "Address", "Peer address", "Role", "Applied", "Lag", "State", "Version", "TLS"];
 return (h("section", { class: "list", "aria-label": "Cluster" },
  h("header", null,
   h("h2", null, "Cluster"),
   h(Age, { at: at, error: error })),
  data?.trouble && h("p", { class: "bad" }, data.trouble),
  data &&
   remarks(data).map((remark) => (h("p", { key: remark, class: "warn" }, remark))),
  data && (h("div", { class: "wide" },
   h("table", { class: "nodes" },
    h("thead", null,
     h("tr", null, heads.map((head) => (h("th", { key: head, scope: "col", class: /Node|Applied|Lag/.test(head) ? "n" : "" }, head))))),
    h("tbody", null, data.nodes.map((node) => (h(NodeRow, { key: node.id, node: node, lead: lead }))))))),
  data && (h("p", { class: "dim" },
   "Format level ",
   data.level,
   ", term ",
   data.term,
   ", cluster ",
   data.cluster_id)),
  h(Command, { verb: "cluster status", isClusterWide: true })));
}
