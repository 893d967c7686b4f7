// @generated from console/src by console/build.js. Do not edit.
import { Fragment, h } from "./preact.js";
import { RejectionList } from "./rejections.js";
import { href } from "./route.js";
import { StaleNotice, Command, Details, Placeholder } from "./text.js";
import { TrendCharts } from "./trends.js";
import { formatNumber, pluralize } from "./words.js";
const outageReason = ({ unavailable_reason: reason, leader }) => reason ?? (leader === null ? "no leader" : undefined);
const isSick = (node) => node.up && node.catching_up === null && (!!node.problem || node.differs_at !== null);
export const isVoid = ({ data, error }) => !!data && !!error;
const servingNodeName = (cluster) => (cluster ? `Node ${cluster.console.node_id}` : "The node");
function summarizeHealth({ data, error, isUnreachable }) {
 if (data && isUnreachable)
  return { tone: "bad", text: `${servingNodeName(data)} is unreachable: cluster state unknown` };
 if (data && error)
  return { tone: "bad", text: `Cluster state unknown: ${error}` };
 if (error)
  return { tone: "bad", text: error };
 if (!data)
  return { tone: "dim", text: "Loading…" };
 const { nodes, failures_tolerated: tolerated } = data;
 if (outageReason(data))
  return { tone: "bad", text: "Unavailable" };
 const diverged = nodes.find((node) => node.differs_at !== null);
 if (diverged)
  return { tone: "bad", text: `Node ${diverged.id} has diverged` };
 const tolerance = tolerated ? `tolerates ${pluralize(tolerated, "node failure")}` : "cannot tolerate another node failure";
 const unreachable = nodes.filter((node) => !node.up).map((node) => node.id);
 if (unreachable.length)
  return { tone: "warn", text: `${unreachable.length > 1 ? "Nodes" : "Node"} ${unreachable.join(", ")} unreachable: ${tolerance}` };
 const nodeProblem = nodes.find((node) => node.problem)?.problem?.split(" (")[0];
 if (nodeProblem)
  return { tone: "warn", text: `Degraded: ${nodeProblem}; ${tolerance}` };
 if (nodes.length === 1)
  return { tone: "good", text: "Healthy (single node, no redundancy)" };
 return tolerated ? { tone: "good", text: `Healthy: ${tolerance}` } : { tone: "warn", text: `Degraded: ${tolerance}` };
}
function OtherNodeLinks({ nodes }) {
 const hosts = nodes.map(({ id, address }) => ({ id, host: address.replace(/:\d+$/, "") }));
 const others = hosts.filter(({ host }) => host && host !== location.hostname && !/^(127\.|localhost)/.test(host));
 return (h(Fragment, null, others.map(({ id, host }) => (h("a", { key: id, class: "elsewhere", href: `${location.protocol}//${host}:${location.port}/${location.hash}` },
  "Try node ",
  id)))));
}
function NodeBadge({ node }) {
 const state = isSick(node) ? `${node.role} sick` : node.role;
 return (h("i", { class: node.up ? state : "down", title: `node ${node.id}: ${node.up ? state.replace(" ", ", ") : "unreachable"}` }, node.id));
}
export function OutageBanner({ cluster: { data, error, isUnreachable } }) {
 if (data && error)
  return (h("section", { class: "outage", role: "alert" },
   h("h2", null,
    servingNodeName(data),
    ", which serves this page, ",
    isUnreachable ? "is not responding" : "reports an error"),
   h("p", null,
    !isUnreachable && `The last request failed: ${error}. `,
    "Everything below is out of date. The other nodes may still be working: open the console on one of them, or run",
    " ",
    h("code", null, "leasehold cluster status"),
    ".",
    " ",
    h(OtherNodeLinks, { nodes: data.nodes.filter((node) => node.up && node.id !== data.console.node_id) }))));
 const reason = data && outageReason(data);
 if (!reason)
  return null;
 const [summary, ...advice] = reason.split(". ");
 return (h("section", { class: "outage", role: "alert" },
  h("h2", null, summary),
  h("p", null,
   "Locks cannot be acquired through this node.",
   " ",
   advice.map((sentence) => `${sentence}. `.split("`").map((part, index) => (index % 2 ? h("code", null, part) : part))),
   h(OtherNodeLinks, { nodes: data.nodes.filter((node) => !node.up) }))));
}
export function Health({ cluster }) {
 const { tone, text } = summarizeHealth(cluster);
 return (h("div", { class: `health ${tone}` },
  h("a", { href: href({ view: "cluster", lock: "" }) },
   cluster.data?.nodes.map((node) => isVoid(cluster) && node.id !== cluster.data?.console.node_id ? (h("i", { key: node.id, class: "unknown", title: `node ${node.id}: unknown` }, node.id)) : (h(NodeBadge, { key: node.id, node: isVoid(cluster) ? { ...node, up: false } : node }))),
   h("span", { role: "status" }, text)),
  !!cluster.data?.redis_rejections?.entries.length && (h("a", { class: "elsewhere warn", href: href({ view: "cluster", lock: "" }) }, "Redis commands rejected"))));
}
function warnings({ nodes, level, advice }) {
 const up = nodes.filter((node) => node.up);
 const versions = new Set(up.map((node) => node.version));
 const highest = Math.min(...up.map((node) => node.level_max ?? level));
 const messages = advice ? [advice] : [];
 if (versions.size > 1)
  messages.push("The nodes are running different versions. Finish the upgrade.");
 else if (up.length === nodes.length && highest > level)
  messages.push(`All nodes support format level ${highest}: run leasehold cluster raise-level.`);
 return messages;
}
function NodeCard({ node, highestApplied, hasMajority }) {
 const isWell = node.up && hasMajority && !isSick(node);
 const problem = (node.up || hasMajority) && node.problem;
 const role = node.catching_up === null ? node.role : `joining (${node.catching_up}%)`;
 const roundTrips = (node.round_trips ?? []).map((to) => [`RTT to node ${to.node}`, `${formatNumber(to.micros / 1_000)} ms`]);
 const details = {
  Address: node.address,
  "Peer address": node.peer_address,
  Applied: node.up && `${node.applied} (lag ${highestApplied - node.applied})`,
  ...Object.fromEntries(roundTrips),
  "Clock skew": typeof node.clock_skew_ms === "number" && `${node.clock_skew_ms} ms`,
  "Leader priority": !!node.leader_priority && `${node.leader_priority}`,
  Version: node.version,
  TLS: node.encryption,
 };
 return (h("li", { class: !node.up ? "card down" : isSick(node) ? "card sick" : "card" },
  h("header", null,
   h("h3", null,
    "Node ",
    node.id),
   h("span", { class: `badge ${!node.up ? "bad" : role === "leader" && isWell ? "good" : "dim"}` }, node.up ? role : "unreachable"),
   node.differs_at !== null ? (h("span", { class: "badge bad" },
    "diverged at ",
    node.differs_at)) : isSick(node) ? (h("span", { class: "badge warn" }, "sick")) : (isWell && node.agreed_at !== null && h("small", null, "state is consistent"))),
  problem && h("p", { class: node.up ? "warn" : "bad" }, problem),
  h(Details, { of: details })));
}
function ClusterFacts({ cluster: { nodes, leader, term, level, failures_tolerated: tolerated } }) {
 const reachable = nodes.filter((node) => node.up).length;
 const facts = [
  ["Reachable nodes", `${reachable} of ${nodes.length}`, reachable < nodes.length ? "warn" : ""],
  ["Failures tolerated", tolerated ?? "–", tolerated ? "" : "warn"],
  [`Leader in term ${term}`, leader === null ? "none" : `node ${leader}`, leader === null ? "bad" : ""],
  ["Format level", level, ""],
 ];
 return (h("div", { class: "tiles" }, facts.map(([label, value, tone]) => (h("p", { class: "card fact" },
  h("span", null, label),
  " ",
  h("strong", { class: tone }, value))))));
}
function UnknownNodes({ cluster }) {
 const card = ({ id, address }) => (h("li", { key: id, class: "card" },
  h("header", null,
   h("h3", null,
    "Node ",
    id),
   h("span", { class: "badge" }, id === cluster.console.node_id ? "unreachable" : "unknown")),
  h(Details, { of: { Address: address } })));
 return h("ol", { class: "nodes" }, cluster.nodes.map(card));
}
export function ClusterView({ cluster }) {
 const { fetchedAt, error } = cluster;
 const data = error ? undefined : cluster.data;
 const highestApplied = Math.max(0, ...(data?.nodes ?? []).map((node) => node.applied));
 return (h("section", { class: "list", "aria-label": "Cluster" },
  h("header", null,
   h("h2", null, "Cluster"),
   h("small", null, data?.cluster_id),
   h(StaleNotice, { fetchedAt: fetchedAt, error: error })),
  data &&
   warnings(data).map((warning) => (h("p", { key: warning, class: "warn" }, warning))),
  data ? h(ClusterFacts, { cluster: data }) : cluster.data ? h(UnknownNodes, { cluster: cluster.data }) : h(Placeholder, { error: error }),
  h("ol", { class: "nodes" }, data?.nodes.map((node) => (h(NodeCard, { key: node.id, node: node, highestApplied: highestApplied, hasMajority: data.failures_tolerated !== null })))),
  !error && h(TrendCharts, null),
  data?.redis_rejections && h(RejectionList, { rejections: data.redis_rejections, fetchedAt: fetchedAt }),
  h(Command, { subcommand: "cluster status", isClusterWide: true })));
}
