import { Cell } from "./cell.js";

export type View = "waits" | "locks" | "sessions" | "cluster";

/** What is shown. It stands in the address, so that it can be sent to somebody, and the browser's way back works. */
export interface Route {
  view: View;
  namespace: string;
  /** `all`: the contended locks of every namespace are listed. `namespace` then only locates the open lock. */
  scope: "" | "all";
  /** How the names of the listed locks begin. */
  find: string;
  /** The lock that is open. */
  lock: string;
}

const START: Route = { view: "waits", namespace: "default", scope: "", find: "", lock: "" };
const KEYS = Object.keys(START) as (keyof Route)[];

function read(): Route {
  const said = new URLSearchParams(location.hash.slice(1));
  return Object.fromEntries(KEYS.map((key) => [key, said.get(key) || START[key]])) as unknown as Route;
}

const KEPT = "leasehold.namespace";

/** Remembers for this tab which namespace could be read last: a page that is opened without any address begins there. */
export const keepNamespace = (name: string) => sessionStorage.setItem(KEPT, name);

const kept = sessionStorage.getItem(KEPT);
if (!location.hash && kept && kept !== START.namespace) history.replaceState(null, "", `#${new URLSearchParams({ namespace: kept })}`);

export const route = new Cell(read());

addEventListener("hashchange", () => {
  route.value = read();
});

export function href(change: Partial<Route>): string {
  const next = { ...route.value, ...change };
  const said = KEYS.filter((key) => next[key] !== START[key]).map((key) => [key, next[key]]);
  return `#${new URLSearchParams(said)}`;
}

export const isAllNamespaces = ({ view, scope }: Route) => view === "waits" && scope === "all";

/** The fields of a list request that select its namespaces. */
export const namespacesOf = (shown: Route) => (isAllNamespaces(shown) ? { all_namespaces: true } : { namespace: shown.namespace });

export function go(change: Partial<Route>): void {
  location.hash = href(change);
  route.value = read();
}

/** Goes on without a step for the way back: for what is typed letter by letter. */
export function replace(change: Partial<Route>): void {
  history.replaceState(null, "", href(change));
  route.value = read();
}
