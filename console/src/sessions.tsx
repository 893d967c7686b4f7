import { call, type Session } from "./api.js";
import { Dialog } from "./dialog.js";
import { useEffect, useLayoutEffect, useRef, useState } from "./hooks.js";
import { formatMode, PAGE_SIZE, Pagination } from "./list.js";
import { seenNamespaces } from "./namespaces.js";
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { href, pageTokens, replaceRoute, route } from "./route.js";
import { InNamespace } from "./scope.js";
import { AdminSignInDialog } from "./signin.js";
import { useStableRows } from "./steady.js";
import { StaleNotice, Command, Placeholder, Duration, Text } from "./text.js";
import { pluralize } from "./words.js";

const POLL_MS = 5_000;
/** The number of a session's locks shown until the list is expanded. */
const COLLAPSED_COUNT = 3;

interface Sessions {
  sessions: Session[];
  next_page_token: string | null;
}

/** Returns a row key. With access control enabled, the session id is empty unless the user is allowed to use it. */
const key = ({ session, grants, owner, metadata }: Session) => session || (grants[0]?.token ?? `${owner}\n${metadata}`);

function SessionRow({
  session,
  fetchedAt,
  isRemoved,
  onClose,
}: {
  session: Session;
  fetchedAt: number;
  isRemoved: boolean;
  onClose: () => void;
}) {
  const [isExpanded, setExpanded] = useState(false);
  const { grants, grant_count, wait_count } = session;
  const shown = isExpanded ? grants : grants.slice(0, COLLAPSED_COUNT);
  const more = grant_count - shown.length;
  return (
    <tr class={isRemoved ? "gone" : ""}>
      <th scope="row">
        <Text of={session.owner} />
        {session.metadata && (
          <small>
            <Text of={session.metadata} />
          </small>
        )}
      </th>
      <td class="holds">
        {shown.map((grant) => (
          <a key={grant.token} href={href({ lock: grant.name })}>
            <Text of={grant.name} />
            {/* The list does not show whether a stored limit replaces that of the request. */}
            <small>{formatMode({ ...grant, limit: 0 })}</small>
          </a>
        ))}
        {more > 0 && (isExpanded ? <small>and {more} more</small> : <button onClick={() => setExpanded(true)}>and {more} more</button>)}
        {wait_count > 0 && <small>{pluralize(wait_count, "queued request")}</small>}
      </td>
      <td class="n for">
        <Duration ms={session.open_ms} at={fetchedAt} />
      </td>
      <td class="n for">{isRemoved ? "ended" : <Duration ms={session.left_ms} at={fetchedAt} isCountdown />}</td>
      <td class="n">
        <button type="button" data-row disabled={isRemoved} onClick={onClose}>
          Close…
        </button>
      </td>
    </tr>
  );
}

/** Sessions are listed for one namespace at a time. These links switch between namespaces without narrowing the other views. */
function NamespaceLinks() {
  const { namespace } = route.use();
  const seen = seenNamespaces.use();
  useEffect(() => {
    // The token may have no access to the default namespace.
    if (namespace === "default" && seen[0] && !seen.includes(namespace)) replaceRoute({ namespace: seen[0] });
  }, []);
  return (
    <nav class="choices" aria-label="Namespaces">
      {seen.map((name) => (
        <a key={name} href={href({ namespace: name, lock: "" })} aria-current={name === namespace}>
          <Text of={name} />
        </a>
      ))}
    </nav>
  );
}

export function SessionsView() {
  const { namespace, scope } = route.use();
  const request = { namespace, page_size: PAGE_SIZE, page_token: pageTokens(route.value).at(-1) ?? "" };
  const { data, fetchedAt, queryKey, error, refresh } = usePoll<Sessions>("sessions", request, POLL_MS);
  const { rows, interactionHandlers } = useStableRows(data?.sessions ?? [], key, queryKey);
  const [selected, select] = useState<Session>();
  const [closed, setClosed] = useState<{ owner: string; ended: number }>();
  const outcome = useRef<HTMLParagraphElement>(null);
  useLayoutEffect(() => closed && outcome.current!.focus(), [closed]);
  const run = async (credential: string) => {
    const response = await call<{ grants_ended: number }>("session/close", { session: selected!.session }, credential);
    return { owner: selected!.owner, ended: response.grants_ended };
  };
  const done = (result: typeof closed) => {
    setClosed(result);
    refresh();
  };
  return (
    <section class="list" aria-label="Sessions">
      <header>
        <h2>Sessions and their locks</h2>
        <StaleNotice fetchedAt={fetchedAt} error={error} />
      </header>
      {scope === "all" && <NamespaceLinks />}
      <p class="outcome" role="status" tabIndex={-1} ref={outcome}>
        {closed && (
          <>
            Closed the session of <Text of={closed.owner} /> and released {pluralize(closed.ended, "lock")}.
          </>
        )}
      </p>
      <table class="sessions" {...interactionHandlers}>
        <thead>
          <tr>
            <th scope="col">Owner</th>
            <th scope="col">Locks</th>
            <th scope="col" class="n for">
              Open for
            </th>
            <th scope="col" class="n for">
              Expires in
            </th>
            <td />
          </tr>
        </thead>
        <tbody>
          {rows.map(({ item, isRemoved }) => (
            <SessionRow key={key(item)} session={item} fetchedAt={fetchedAt} isRemoved={isRemoved} onClose={() => select(item)} />
          ))}
        </tbody>
      </table>
      {!data && <Placeholder error={error} />}
      {data && !rows.length && (
        <p class="empty">
          No open sessions
          <InNamespace />. HTTP and Redis clients hold locks without a session.
        </p>
      )}
      <Pagination next={data?.next_page_token} />
      <Command subcommand="session ls" />
      {/* The node omits the session id if the user is not allowed to use it. */}
      {selected && !selected.session && <AdminSignInDialog onClose={() => select(undefined)} />}
      {selected?.session && (
        <Dialog
          title={
            <>
              Close the session of <Text of={selected.owner} />?
            </>
          }
          label="Close session"
          command={() => <Command subcommand="session close" rest={selected.session} />}
          run={run}
          onDone={done}
          onClose={() => select(undefined)}
        >
          <ul>
            <li>
              This releases {pluralize(selected.grant_count, "lock")} and cancels {pluralize(selected.wait_count, "queued request")}{" "}
              immediately.
            </li>
            <li>The client is not notified until its next request and may keep writing until then.</li>
          </ul>
        </Dialog>
      )}
    </section>
  );
}
