import type { Cluster, Node } from "./api.js";
import { Fragment, h } from "./preact.js";
import { UNREACHABLE_MESSAGE, type Poll } from "./poll.js";
import { RejectionList } from "./rejections.js";
import { href } from "./route.js";
import { StaleNotice, Command, Details, Placeholder } from "./text.js";
import { TrendCharts } from "./trends.js";
import { formatNumber, pluralize } from "./words.js";

interface HealthSummary {
  tone: "good" | "warn" | "bad" | "dim";
  text: string;
}

function summarizeHealth({ data, error }: Poll<Cluster>): HealthSummary {
  if (error) return { tone: "bad", text: error };
  if (!data) return { tone: "dim", text: "Loading…" };
  const { nodes, leader, unavailable_reason: problem, failures_tolerated: tolerated } = data;
  // Show only the first sentence. The cluster view shows the advice that follows it.
  if (problem || leader === null) return { tone: "bad", text: problem?.split(". ")[0] ?? "No leader" };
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

/** The cluster status in the page header. The leader's badge is filled, and unreachable nodes are struck through. */
export function Health({ cluster }: { cluster: Poll<Cluster> }) {
  const { tone, text } = summarizeHealth(cluster);
  return (
    <div class={`health ${tone}`}>
      <a href={href({ view: "cluster", lock: "" })}>
        {cluster.data?.nodes.map(({ id, role, up }) => (
          <i key={id} class={up ? role : "down"} title={`node ${id}: ${up ? role : "unreachable"}`}>
            {id}
          </i>
        ))}
        <span role="status">{text}</span>
      </a>
      {!!cluster.data?.redis_rejections?.entries.length && (
        <a class="elsewhere warn" href={href({ view: "cluster", lock: "" })}>
          Redis commands rejected
        </a>
      )}
      {cluster.error === UNREACHABLE_MESSAGE && <OtherNodeLinks nodes={cluster.data?.nodes.filter((node) => node.up) ?? []} />}
      {cluster.data?.unavailable_reason && <OtherNodeLinks nodes={cluster.data.nodes.filter((node) => !node.up)} />}
    </div>
  );
}

function warnings({ nodes, level, advice, failures_tolerated: tolerated }: Cluster): string[] {
  const up = nodes.filter((node) => node.up);
  const versions = new Set(up.map((node) => node.version));
  const highest = Math.min(...up.map((node) => node.level_max ?? level));
  // Without a majority, the advice to remove a node cannot be followed.
  const messages = (tolerated === null ? up : nodes).flatMap((node) => node.problem ?? []);
  if (advice) messages.push(advice);
  if (versions.size > 1) messages.push("The nodes are running different versions. Finish the upgrade.");
  else if (up.length === nodes.length && highest > level)
    messages.push(`All nodes support format level ${highest}: run leasehold cluster raise-level.`);
  return messages;
}

function NodeCard({ node, highestApplied }: { node: Node; highestApplied: number }) {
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
    <li class="card">
      <header>
        <h3>Node {node.id}</h3>
        <span class={`badge ${!node.up ? "bad" : role === "leader" ? "good" : "dim"}`}>{node.up ? role : "unreachable"}</span>
        {node.differs_at !== null ? (
          <span class="badge bad">diverged at {node.differs_at}</span>
        ) : (
          node.up && node.agreed_at !== null && <small>state is consistent</small>
        )}
      </header>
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

export function ClusterView({ cluster }: { cluster: Poll<Cluster> }) {
  const { data, fetchedAt, error } = cluster;
  const highestApplied = Math.max(0, ...(data?.nodes ?? []).map((node) => node.applied));
  return (
    <section class="list" aria-label="Cluster">
      <header>
        <h2>Cluster</h2>
        <small>{data?.cluster_id}</small>
        <StaleNotice fetchedAt={fetchedAt} error={error} />
      </header>
      {data?.unavailable_reason && <p class="bad">{data.unavailable_reason}</p>}
      {data &&
        warnings(data).map((warning) => (
          <p key={warning} class="warn">
            {warning}
          </p>
        ))}
      {data ? <ClusterFacts cluster={data} /> : <Placeholder error={error} />}
      <ol class="nodes">
        {data?.nodes.map((node) => (
          <NodeCard key={node.id} node={node} highestApplied={highestApplied} />
        ))}
      </ol>
      <TrendCharts />
      {data?.redis_rejections && <RejectionList rejections={data.redis_rejections} fetchedAt={fetchedAt} />}
      <Command subcommand="cluster status" isClusterWide />
    </section>
  );
}
