import { Store } from "./cell.js";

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

const DEFAULT_ROUTE: Route = { view: "waits", namespace: "default", scope: "", find: "", lock: "" };
const KEYS = Object.keys(DEFAULT_ROUTE) as (keyof Route)[];

function parseRoute(): Route {
  const params = new URLSearchParams(location.hash.slice(1));
  return Object.fromEntries(KEYS.map((key) => [key, params.get(key) || DEFAULT_ROUTE[key]])) as unknown as Route;
}

const NAMESPACE_STORAGE_KEY = "leasehold.namespace";

/** Remembers for this tab which namespace could be read last: a page that is opened without any address begins there. */
export const rememberNamespace = (name: string) => sessionStorage.setItem(NAMESPACE_STORAGE_KEY, name);

const savedNamespace = sessionStorage.getItem(NAMESPACE_STORAGE_KEY);
if (!location.hash && savedNamespace && savedNamespace !== DEFAULT_ROUTE.namespace)
  history.replaceState(null, "", `#${new URLSearchParams({ namespace: savedNamespace })}`);

export const route = new Store(parseRoute());

addEventListener("hashchange", () => {
  route.value = parseRoute();
});

export function href(change: Partial<Route>): string {
  const next = { ...route.value, ...change };
  const params = KEYS.filter((key) => next[key] !== DEFAULT_ROUTE[key]).map((key) => [key, next[key]]);
  return `#${new URLSearchParams(params)}`;
}

export const isAllNamespaces = ({ view, scope }: Route) => view === "waits" && scope === "all";

/** The fields of a list request that select its namespaces. */
export const namespacesOf = (current: Route) => (isAllNamespaces(current) ? { all_namespaces: true } : { namespace: current.namespace });

export function navigate(change: Partial<Route>): void {
  location.hash = href(change);
  route.value = parseRoute();
}

/** Goes on without a step for the way back: for what is typed letter by letter. */
export function replaceRoute(change: Partial<Route>): void {
  history.replaceState(null, "", href(change));
  route.value = parseRoute();
}
