import { Store } from "./cell.js";

export type View = "waits" | "locks" | "sessions" | "cluster";

/** The navigation state. It is stored in the URL fragment, so that links can be shared and the back button works. */
export interface Route {
  view: View;
  namespace: string;
  /** With `all`, the contended locks of every namespace are listed, and `namespace` applies only to the detail panel. */
  scope: "" | "all";
  /** The name prefix that filters the list. */
  find: string;
  /** The name of the lock shown in the detail panel, or an empty string. */
  lock: string;
}

const DEFAULT_ROUTE: Route = { view: "waits", namespace: "default", scope: "", find: "", lock: "" };
const KEYS = Object.keys(DEFAULT_ROUTE) as (keyof Route)[];

function parseRoute(): Route {
  const params = new URLSearchParams(location.hash.slice(1));
  return Object.fromEntries(KEYS.map((key) => [key, params.get(key) || DEFAULT_ROUTE[key]])) as unknown as Route;
}

const NAMESPACE_STORAGE_KEY = "leasehold.namespace";

/** Stores the last readable namespace for this tab. The page starts there if the URL has no fragment. */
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

/** Returns the fields of a list request that select its namespaces. */
export const namespacesOf = (current: Route) => (isAllNamespaces(current) ? { all_namespaces: true } : { namespace: current.namespace });

export function navigate(change: Partial<Route>): void {
  location.hash = href(change);
  route.value = parseRoute();
}

/** Like `navigate`, but does not add a history entry. Used while the user is typing. */
export function replaceRoute(change: Partial<Route>): void {
  history.replaceState(null, "", href(change));
  route.value = parseRoute();
}
