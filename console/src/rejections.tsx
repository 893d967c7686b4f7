import type { RedisRejections } from "./api.js";
import { h } from "./preact.js";
import { Duration, Text } from "./text.js";
import { pluralize } from "./words.js";

/** The Redis commands that the nodes have rejected. Renders nothing if there are none. */
export function RejectionList({ rejections, fetchedAt }: { rejections: RedisRejections; fetchedAt: number }) {
  if (!rejections.entries.length) return null;
  const missing = rejections.unreachable_nodes.map((node) => `node ${node} (unreachable)`);
  return (
    <section class="rejections" aria-label="Rejected Redis commands">
      <h2>Rejected Redis commands</h2>
      <p class="dim">Some libraries ignore these errors. An entry is removed a day after its last occurrence.</p>
      {missing.length > 0 && <p class="warn">Not included: {missing.join(", ")}</p>}
      <ul>
        {rejections.entries.map(({ namespace, client_name, library, address, kind, command, message, count, age_ms, nodes }) => (
          <li key={JSON.stringify([namespace, client_name, library, kind, command])}>
            <strong>
              <Text of={command} /> from <Text of={client_name ?? library ?? address} /> in namespace <Text of={namespace} />
            </strong>
            <p>
              <Text of={message} />
            </p>
            <small>
              {pluralize(count, "time")} on {nodes.length > 1 ? "nodes" : "node"} {nodes.join(", ")}; last{" "}
              <Duration ms={age_ms} at={fetchedAt} /> ago from {address}
            </small>
          </li>
        ))}
      </ul>
    </section>
  );
}
