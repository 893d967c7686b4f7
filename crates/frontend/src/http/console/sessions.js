// @generated from console/src by console/build.js. Do not edit.
import { call } from "./api.js";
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
const COLLAPSED_COUNT = 3;
const key = ({ session, grants, owner, metadata }) => session || (grants[0]?.token ?? `${owner}\n${metadata}`);
function SessionRow({ session, fetchedAt, isRemoved, onClose, }) {
 const [isExpanded, setExpanded] = useState(false);
 const { grants, grant_count, wait_count } = session;
 const shown = isExpanded ? grants : grants.slice(0, COLLAPSED_COUNT);
 const more = grant_count - shown.length;
 return (h("tr", { class: isRemoved ? "gone" : "" },
  h("th", { scope: "row" },
   h(Text, { of: session.owner }),
   session.metadata && (h("small", null,
    h(Text, { of: session.metadata })))),
  h("td", { class: "holds" },
   shown.map((grant) => (h("a", { key: grant.token, href: href({ lock: grant.name }) },
    h(Text, { of: grant.name }),
    h("small", null, formatMode({ ...grant, limit: 0 }))))),
   more > 0 && (isExpanded ? h("small", null,
    "and ",
    more,
    " more") : h("button", { onClick: () => setExpanded(true) },
    "and ",
    more,
    " more")),
   wait_count > 0 && h("small", null, pluralize(wait_count, "queued request"))),
  h("td", { class: "n for" },
   h(Duration, { ms: session.open_ms, at: fetchedAt })),
  h("td", { class: "n for" }, isRemoved ? "ended" : h(Duration, { ms: session.left_ms, at: fetchedAt, isCountdown: true })),
  h("td", { class: "n" },
   h("button", { type: "button", "data-row": true, disabled: isRemoved, onClick: onClose }, "Close\u2026"))));
}
function NamespaceLinks() {
 const { namespace } = route.use();
 const seen = seenNamespaces.use();
 useEffect(() => {
  if (namespace === "default" && seen[0] && !seen.includes(namespace))
   replaceRoute({ namespace: seen[0] });
 }, []);
 return (h("nav", { class: "choices", "aria-label": "Namespaces" }, seen.map((name) => (h("a", { key: name, href: href({ namespace: name, lock: "" }), "aria-current": name === namespace },
  h(Text, { of: name }))))));
}
export function SessionsView() {
 const { namespace, scope } = route.use();
 const request = { namespace, page_size: PAGE_SIZE, page_token: pageTokens(route.value).at(-1) ?? "" };
 const { data, fetchedAt, queryKey, error, refresh } = usePoll("sessions", request, POLL_MS);
 const { rows, interactionHandlers } = useStableRows(data?.sessions ?? [], key, queryKey);
 const [selected, select] = useState();
 const [closed, setClosed] = useState();
 const outcome = useRef(null);
 useLayoutEffect(() => closed && outcome.current.focus(), [closed]);
 const run = async (credential) => {
  const response = await call("session/close", { session: selected.session }, credential);
  return { owner: selected.owner, ended: response.grants_ended };
 };
 const done = (result) => {
  setClosed(result);
  refresh();
 };
 return (h("section", { class: "list", "aria-label": "Sessions" },
  h("header", null,
   h("h2", null, "Sessions and their locks"),
   h(StaleNotice, { fetchedAt: fetchedAt, error: error })),
  scope === "all" && h(NamespaceLinks, null),
  h("p", { class: "outcome", role: "status", tabIndex: -1, ref: outcome }, closed && (h(Fragment, null,
   "Closed the session of ",
   h(Text, { of: closed.owner }),
   " and released ",
   pluralize(closed.ended, "lock"),
   "."))),
  h("table", { class: "sessions", ...interactionHandlers },
   h("thead", null,
    h("tr", null,
     h("th", { scope: "col" }, "Owner"),
     h("th", { scope: "col" }, "Locks"),
     h("th", { scope: "col", class: "n for" }, "Open for"),
     h("th", { scope: "col", class: "n for" }, "Expires in"),
     h("td", null))),
   h("tbody", null, rows.map(({ item, isRemoved }) => (h(SessionRow, { key: key(item), session: item, fetchedAt: fetchedAt, isRemoved: isRemoved, onClose: () => select(item) }))))),
  !data && h(Placeholder, { error: error }),
  data && !rows.length && (h("p", { class: "empty" },
   "No open sessions",
   h(InNamespace, null),
   ". HTTP and Redis clients hold locks without a session.")),
  h(Pagination, { next: data?.next_page_token }),
  h(Command, { subcommand: "session ls" }),
  selected && !selected.session && h(AdminSignInDialog, { onClose: () => select(undefined) }),
  selected?.session && (h(Dialog, { title: h(Fragment, null,
    "Close the session of ",
    h(Text, { of: selected.owner }),
    "?"), label: "Close session", command: () => h(Command, { subcommand: "session close", rest: selected.session }), run: run, onDone: done, onClose: () => select(undefined) },
   h("ul", null,
    h("li", null,
     "This releases ",
     pluralize(selected.grant_count, "lock"),
     " and cancels ",
     pluralize(selected.wait_count, "queued request"),
     " ",
     "immediately."),
    h("li", null, "The client is not notified until its next request and may keep writing until then."))))));
}
