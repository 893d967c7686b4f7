import { call, locked } from "./api.js";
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
const NAMED = 3;
const key = ({ session, grants, owner, metadata }) => session || (grants[0]?.token ?? `${owner}\n${metadata}`);
function SessionRow({ session, at, isGone, onClose }) {
 const [isAll, setAll] = useState(false);
 const { grants, grant_count, wait_count } = session;
 const shown = isAll ? grants : grants.slice(0, NAMED);
 const more = grant_count - shown.length;
 return (h("tr", { class: isGone ? "gone" : "" },
  h("th", { scope: "row" },
   h(Text, { of: session.owner }),
   session.metadata && (h("small", null,
    h(Text, { of: session.metadata })))),
  h("td", { class: "holds" },
   shown.map((grant) => (h("a", { key: grant.token, href: href({ lock: grant.name }) },
    h(Text, { of: grant.name }),
    h("small", null, modeText(grant))))),
   more > 0 && (isAll ? h("small", null,
    "and ",
    more,
    " more") : h("button", { onClick: () => setAll(true) },
    "and ",
    more,
    " more")),
   wait_count > 0 && h("small", null, counted(wait_count, "queued request"))),
  h("td", { class: "n for" },
   h(Span, { ms: session.open_ms, at: at })),
  h("td", { class: "n for" }, isGone ? "ended" : h(Span, { ms: session.left_ms, at: at, isLeft: true })),
  h("td", { class: "n" },
   h("button", { type: "button", "data-row": true, disabled: isGone, onClick: onClose }, "Close\u2026"))));
}
export function SessionsView() {
 const { namespace } = route.use();
 const [pages, setPages] = useState([]);
 const wanted = { namespace, page_size: PAGE_SIZE, page_token: pages.at(-1) ?? "" };
 const { data, at, of, error, again } = usePoll("sessions", wanted, POLL_MS);
 const { rows, reading } = useSteady(data?.sessions ?? [], key, of);
 const [asked, ask] = useState();
 const [closed, setClosed] = useState();
 const close = (session) => {
  if (session.session)
   ask(session);
  else
   locked.value = "closing another client's session requires an admin token";
 };
 const run = async (credential) => {
  const answer = await call("session/close", { session: asked.session }, credential);
  setClosed({ owner: asked.owner, ended: answer.grants_ended });
  again();
 };
 return (h("section", { class: "list", "aria-label": "Sessions" },
  h("header", null,
   h("h2", null, "Sessions and their locks"),
   h(Age, { at: at, error: error })),
  h("p", { class: "outcome", role: "status" }, closed && (h(Fragment, null,
   "Closed the session of ",
   h(Text, { of: closed.owner }),
   " and released ",
   counted(closed.ended, "lock"),
   "."))),
  h("table", { class: "sessions", ...reading },
   h("thead", null,
    h("tr", null,
     h("th", { scope: "col" }, "Owner"),
     h("th", { scope: "col" }, "Locks"),
     h("th", { scope: "col", class: "n for" }, "Open for"),
     h("th", { scope: "col", class: "n for" }, "Expires in"),
     h("td", null))),
   h("tbody", null, rows.map(({ item, isGone }) => (h(SessionRow, { key: key(item), session: item, at: at, isGone: isGone, onClose: () => close(item) }))))),
  !data && h(NoAnswer, { error: error }),
  data && !rows.length && h("p", { class: "empty" }, "No open sessions. HTTP and Redis clients hold locks without a session."),
  h(Pages, { pages: pages, next: data?.next_page_token, onTurn: setPages }),
  h(Command, { verb: "session ls" }),
  asked && (h(Dialog, { title: h(Fragment, null,
    "Close the session of ",
    h(Text, { of: asked.owner }),
    "?"), label: "Close session", command: () => h(Command, { verb: "session close", rest: asked.session }), run: run, onEnd: () => ask(undefined) },
   h("ul", null,
    h("li", null,
     "This releases ",
     counted(asked.grant_count, "lock"),
     " and cancels ",
     counted(asked.wait_count, "queued request"),
     " immediately."),
    h("li", null, "The client is not notified until its next request and may keep writing until then."))))));
}
