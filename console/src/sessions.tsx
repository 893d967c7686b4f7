import { call, locked, type Session } from "./api.js";
import { Dialog } from "./dialog.js";
import { useState } from "./hooks.js";
import { modeText, PAGE_SIZE, Pages } from "./list.js";
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { href, route } from "./route.js";
import { useSteady } from "./steady.js";
import { Age, Command, NoAnswer, Span, Text } from "./text.js";
import { counted } from "./words.js";

const POLL_MS = 5_000;
/** Of the locks of a session, so many are named at first. */
const NAMED = 3;

interface Sessions {
  sessions: Session[];
  next_page_token: string | null;
}

/** Where access is required, ids are shown only to who may use them. */
const key = ({ session, grants, owner, metadata }: Session) => session || (grants[0]?.token ?? `${owner}\n${metadata}`);

function SessionRow({ session, at, isGone, onClose }: { session: Session; at: number; isGone: boolean; onClose: () => void }) {
  const [isAll, setAll] = useState(false);
  const { grants, grant_count, wait_count } = session;
  const shown = isAll ? grants : grants.slice(0, NAMED);
  const more = grant_count - shown.length;
  return (
    <tr class={isGone ? "gone" : ""}>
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
            <small>{modeText(grant)}</small>
          </a>
        ))}
        {more > 0 && (isAll ? <small>and {more} more</small> : <button onClick={() => setAll(true)}>and {more} more</button>)}
        {wait_count > 0 && <small>{counted(wait_count, "queued request")}</small>}
      </td>
      <td class="n for">
        <Span ms={session.open_ms} at={at} />
      </td>
      <td class="n for">{isGone ? "ended" : <Span ms={session.left_ms} at={at} isLeft />}</td>
      <td class="n">
        <button type="button" data-row disabled={isGone} onClick={onClose}>
          Close…
        </button>
      </td>
    </tr>
  );
}

export function SessionsView() {
  const { namespace } = route.use();
  const [pages, setPages] = useState<string[]>([]);
  const wanted = { namespace, page_size: PAGE_SIZE, page_token: pages.at(-1) ?? "" };
  const { data, at, of, error, again } = usePoll<Sessions>("sessions", wanted, POLL_MS);
  const { rows, reading } = useSteady(data?.sessions ?? [], key, of);
  const [asked, ask] = useState<Session>();
  const [closed, setClosed] = useState<{ owner: string; ended: number }>();
  const close = (session: Session) => {
    // Its id is shown only to who may use it.
    if (session.session) ask(session);
    else locked.value = "closing another client's session requires an admin token";
  };
  const run = async (credential: string) => {
    const answer = await call<{ grants_ended: number }>("session/close", { session: asked!.session }, credential);
    setClosed({ owner: asked!.owner, ended: answer.grants_ended });
    again();
  };
  return (
    <section class="list" aria-label="Sessions">
      <header>
        <h2>Sessions and their locks</h2>
        <Age at={at} error={error} />
      </header>
      <p class="outcome" role="status">
        {closed && (
          <>
            Closed the session of <Text of={closed.owner} /> and released {counted(closed.ended, "lock")}.
          </>
        )}
      </p>
      <table class="sessions" {...reading}>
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
          {rows.map(({ item, isGone }) => (
            <SessionRow key={key(item)} session={item} at={at} isGone={isGone} onClose={() => close(item)} />
          ))}
        </tbody>
      </table>
      {!data && <NoAnswer error={error} />}
      {data && !rows.length && <p class="empty">No open sessions. HTTP and Redis clients hold locks without a session.</p>}
      <Pages pages={pages} next={data?.next_page_token} onTurn={setPages} />
      <Command verb="session ls" />
      {asked && (
        <Dialog
          title={
            <>
              Close the session of <Text of={asked.owner} />?
            </>
          }
          label="Close session"
          command={() => <Command verb="session close" rest={asked.session} />}
          run={run}
          onEnd={() => ask(undefined)}
        >
          <ul>
            <li>
              This releases {counted(asked.grant_count, "lock")} and cancels {counted(asked.wait_count, "queued request")} immediately.
            </li>
            <li>The client is not notified until its next request and may keep writing until then.</li>
          </ul>
        </Dialog>
      )}
    </section>
  );
}
