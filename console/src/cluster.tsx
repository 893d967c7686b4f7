import type { Cluster, Node } from "./api.js";
import { Fragment, h } from "./preact.js";
import type { Poll } from "./poll.js";
import { RejectionList } from "./rejections.js";
import { href } from "./route.js";
import { StaleNotice, Command, Details, Placeholder } from "./text.js";
import { TrendCharts } from "./trends.js";
import { formatNumber, pluralize } from "./words.js";

interface HealthSummary {
  tone: "good" | "warn" | "bad" | "dim";
  text: string;
}

const outageReason = ({ unavailable_reason: reason, leader }: Cluster) => reason ?? (leader === null ? "no leader" : undefined);

/** A joining node is not expected to serve yet. */
const isSick = (node: Node) => node.up && node.catching_up === null && (!!node.problem || node.differs_at !== null);

/** Whether the node that serves the page has stopped responding or reports an error, so that nothing that it reported can be relied on. */
export const isVoid = ({ data, error }: Poll<Cluster>) => !!data && !!error;

const servingNodeName = (cluster: Cluster | undefined) => (cluster ? `Node ${cluster.console.node_id}` : "The node");

function summarizeHealth({ data, error, isUnreachable }: Poll<Cluster>): HealthSummary {
  if (data && isUnreachable) return { tone: "bad", text: `${servingNodeName(data)} is unreachable: cluster state unknown` };
  if (data && error) return { tone: "bad", text: `Cluster state unknown: ${error}` };
  if (error) return { tone: "bad", text: error };
  if (!data) return { tone: "dim", text: "Loading…" };
  const { nodes, failures_tolerated: tolerated } = data;
  // The banner shows the reason.
  if (outageReason(data)) return { tone: "bad", text: "Unavailable" };
  const diverged = nodes.find((node) => node.differs_at !== null);
  if (diverged) return { tone: "bad", text: `Node ${diverged.id} has diverged` };
  const tolerance = tolerated ? `tolerates ${pluralize(tolerated, "node failure")}` : "cannot tolerate another node failure";
  const unreachable = nodes.filter((node) => !node.up).map((node) => node.id);
  if (unreachable.length)
    return { tone: "warn", text: `${unreachable.length > 1 ? "Nodes" : "Node"} ${unreachable.join(", ")} unreachable: ${tolerance}` };
  // The cluster view shows the remedy, which follows in parentheses.
  const nodeProblem = nodes.find((node) => node.problem)?.problem?.split(" (")[0];
  if (nodeProblem) return { tone: "warn", text: `Degraded: ${nodeProblem}; ${tolerance}` };
  if (nodes.length === 1) return { tone: "good", text: "Healthy (single node, no redundancy)" };
  return tolerated ? { tone: "good", text: `Healthy: ${tolerance}` } : { tone: "warn", text: `Degraded: ${tolerance}` };
}

/** Links to the consoles of other nodes, for when this node is down or partitioned. Assumes that they use the same port. */
function OtherNodeLinks({ nodes }: { nodes: Node[] }) {
  const hosts = nodes.map(({ id, address }) => ({ id, host: address.replace(/:\d+$/, "") }));
  const others = hosts.filter(({ host }) => host && host !== location.hostname && !/^(127\.|localhost)/.test(host));
  return (
    <>
      {others.map(({ id, host }) => (
        <a key={id} class="elsewhere" href={`${location.protocol}//${host}:${location.port}/${location.hash}`}>
          Try node {id}
        </a>
      ))}
    </>
  );
}

/** The leader's badge is filled, that of a sick node is marked, and that of an unreachable one is struck through. */
function NodeBadge({ node }: { node: Node }) {
  const state = isSick(node) ? `${node.role} sick` : node.role;
  return (
    <i class={node.up ? state : "down"} title={`node ${node.id}: ${node.up ? state.replace(" ", ", ") : "unreachable"}`}>
      {node.id}
    </i>
  );
}

/** Shown above every view while this node cannot serve locks. */
export function OutageBanner({ cluster: { data, error, isUnreachable } }: { cluster: Poll<Cluster> }) {
  if (data && error)
    return (
      <section class="outage" role="alert">
        <h2>
          {servingNodeName(data)}, which serves this page, {isUnreachable ? "is not responding" : "reports an error"}
        </h2>
        <p>
          {!isUnreachable && `The last request failed: ${error}. `}
          Everything below is out of date. The other nodes may still be working: open the console on one of them, or run{" "}
          <code>leasehold cluster status</code>.{" "}
          <OtherNodeLinks nodes={data.nodes.filter((node) => node.up && node.id !== data.console.node_id)} />
        </p>
      </section>
    );
  const reason = data && outageReason(data);
  if (!reason) return null;
  const [summary, ...advice] = reason.split(". ");
  return (
    <section class="outage" role="alert">
      <h2>{summary}</h2>
      <p>
        Locks cannot be acquired through this node.{" "}
        {advice.map((sentence) => `${sentence}. `.split("`").map((part, index) => (index % 2 ? <code>{part}</code> : part)))}
        <OtherNodeLinks nodes={data.nodes.filter((node) => !node.up)} />
      </p>
    </section>
  );
}

/** The cluster status in the page header. */
export function Health({ cluster }: { cluster: Poll<Cluster> }) {
  const { tone, text } = summarizeHealth(cluster);
  return (
    <div class={`health ${tone}`}>
      <a href={href({ view: "cluster", lock: "" })}>
        {cluster.data?.nodes.map((node) =>
          isVoid(cluster) && node.id !== cluster.data?.console.node_id ? (
            <i key={node.id} class="unknown" title={`node ${node.id}: unknown`}>
              {node.id}
            </i>
          ) : (
            <NodeBadge key={node.id} node={isVoid(cluster) ? { ...node, up: false } : node} />
          ),
        )}
        <span role="status">{text}</span>
      </a>
      {!!cluster.data?.redis_rejections?.entries.length && (
        <a class="elsewhere warn" href={href({ view: "cluster", lock: "" })}>
          Redis commands rejected
        </a>
      )}
    </div>
  );
}

function warnings({ nodes, level, advice }: Cluster): string[] {
  const up = nodes.filter((node) => node.up);
  const versions = new Set(up.map((node) => node.version));
  const highest = Math.min(...up.map((node) => node.level_max ?? level));
  const messages = advice ? [advice] : [];
  if (versions.size > 1) messages.push("The nodes are running different versions. Finish the upgrade.");
  else if (up.length === nodes.length && highest > level)
    messages.push(`All nodes support format level ${highest}: run leasehold cluster raise-level.`);
  return messages;
}

function NodeCard({ node, highestApplied, hasMajority }: { node: Node; highestApplied: number; hasMajority: boolean }) {
  const isWell = node.up && hasMajority && !isSick(node);
  // Without a majority, the advice to remove a node cannot be followed.
  const problem = (node.up || hasMajority) && node.problem;
  const role = node.catching_up === null ? node.role : `joining (${node.catching_up}%)`;
  const roundTrips = (node.round_trips ?? []).map((to) => [`RTT to node ${to.node}`, `${formatNumber(to.micros / 1_000)} ms`] as const);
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
  return (
    <li class={!node.up ? "card down" : isSick(node) ? "card sick" : "card"}>
      <header>
        <h3>Node {node.id}</h3>
        <span class={`badge ${!node.up ? "bad" : role === "leader" && isWell ? "good" : "dim"}`}>{node.up ? role : "unreachable"}</span>
        {node.differs_at !== null ? (
          <span class="badge bad">diverged at {node.differs_at}</span>
        ) : isSick(node) ? (
          <span class="badge warn">sick</span>
        ) : (
          isWell && node.agreed_at !== null && <small>state is consistent</small>
        )}
      </header>
      {problem && <p class={node.up ? "warn" : "bad"}>{problem}</p>}
      <Details of={details} />
    </li>
  );
}

function ClusterFacts({ cluster: { nodes, leader, term, level, failures_tolerated: tolerated } }: { cluster: Cluster }) {
  const reachable = nodes.filter((node) => node.up).length;
  const facts = [
    ["Reachable nodes", `${reachable} of ${nodes.length}`, reachable < nodes.length ? "warn" : ""],
    ["Failures tolerated", tolerated ?? "–", tolerated ? "" : "warn"],
    [`Leader in term ${term}`, leader === null ? "none" : `node ${leader}`, leader === null ? "bad" : ""],
    ["Format level", level, ""],
  ] as const;
  return (
    <div class="tiles">
      {facts.map(([label, value, tone]) => (
        <p class="card fact">
          <span>{label}</span> <strong class={tone}>{value}</strong>
        </p>
      ))}
    </div>
  );
}

/** Replaces the status once it is void. Only the addresses remain useful. */
function UnknownNodes({ cluster }: { cluster: Cluster }) {
  const card = ({ id, address }: Node) => (
    <li key={id} class="card">
      <header>
        <h3>Node {id}</h3>
        <span class="badge">{id === cluster.console.node_id ? "unreachable" : "unknown"}</span>
      </header>
      <Details of={{ Address: address }} />
    </li>
  );
  return <ol class="nodes">{cluster.nodes.map(card)}</ol>;
}

export function ClusterView({ cluster }: { cluster: Poll<Cluster> }) {
  const { fetchedAt, error } = cluster;
  const data = error ? undefined : cluster.data;
  const highestApplied = Math.max(0, ...(data?.nodes ?? []).map((node) => node.applied));
  return (
    <section class="list" aria-label="Cluster">
      <header>
        <h2>Cluster</h2>
        <small>{data?.cluster_id}</small>
        <StaleNotice fetchedAt={fetchedAt} error={error} />
      </header>
      {data &&
        warnings(data).map((warning) => (
          <p key={warning} class="warn">
            {warning}
          </p>
        ))}
      {data ? <ClusterFacts cluster={data} /> : cluster.data ? <UnknownNodes cluster={cluster.data} /> : <Placeholder error={error} />}
      <ol class="nodes">
        {data?.nodes.map((node) => (
          <NodeCard key={node.id} node={node} highestApplied={highestApplied} hasMajority={data.failures_tolerated !== null} />
        ))}
      </ol>
      {!error && <TrendCharts />}
      {data?.redis_rejections && <RejectionList rejections={data.redis_rejections} fetchedAt={fetchedAt} />}
      <Command subcommand="cluster status" isClusterWide />
    </section>
  );
}
