import { Store } from "./cell.js";

export type View = "overview" | "waits" | "locks" | "tracked" | "top" | "sessions" | "cluster";

/** The navigation state. It is stored in the URL fragment, so that links can be shared and the back button works. */
export interface Route {
  view: View;
  namespace: string;
  /** With `all`, every readable namespace is listed, and `namespace` applies only to the detail panel and to sessions. */
  scope: "" | "all";
  /** The name prefix that filters the list. */
  find: string;
  /** The name of the lock shown in the detail panel, or an empty string. */
  lock: string;
  /** The page tokens that led to the list's current page, separated by commas. */
  pages: string;
}

/** The values of the keys that a fragment omits. Existing links depend on them. */
const DEFAULT_ROUTE: Route = { view: "waits", namespace: "default", scope: "", find: "", lock: "", pages: "" };
const KEYS = Object.keys(DEFAULT_ROUTE) as (keyof Route)[];

function parseRoute(): Route {
  if (!location.hash) return { ...DEFAULT_ROUTE, view: "overview", scope: "all" };
  const params = new URLSearchParams(location.hash.slice(1));
  return Object.fromEntries(KEYS.map((key) => [key, params.get(key) || DEFAULT_ROUTE[key]])) as unknown as Route;
}

export const route = new Store(parseRoute());

addEventListener("hashchange", () => {
  route.value = parseRoute();
});

/** Identifies the list that a route shows. A page token is valid only for its own list. */
const listKey = (shown: Route) => JSON.stringify([shown.view, namespaceFilter(shown), shown.find]);

export function href(change: Partial<Route>): string {
  const next = { ...route.value, ...change };
  if (listKey(next) !== listKey(route.value)) next.pages = "";
  // Always include the view, because an empty fragment is the overview.
  const params = KEYS.filter((key) => key === "view" || next[key] !== DEFAULT_ROUTE[key]).map((key) => [key, next[key]]);
  return `#${new URLSearchParams(params)}`;
}

export const isAllNamespaces = ({ view, scope }: Route) => view !== "sessions" && scope === "all";

/** Returns the selected namespace, or an empty string for all namespaces. */
export const namespaceFilter = (current: Route) => (isAllNamespaces(current) ? "" : current.namespace);

/** Returns the fields of a list request that select its namespaces. */
export const namespacesOf = (current: Route) => (isAllNamespaces(current) ? { all_namespaces: true } : { namespace: current.namespace });

export const pageTokens = ({ pages }: Route) => (pages ? pages.split(",") : []);

export function navigate(change: Partial<Route>): void {
  location.hash = href(change);
  route.value = parseRoute();
}

/** Like `navigate`, but does not add a history entry. Used while the user is typing. */
export function replaceRoute(change: Partial<Route>): void {
  history.replaceState(null, "", href(change));
  route.value = parseRoute();
}
