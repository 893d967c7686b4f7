import { Store } from "./cell.js";
const DEFAULT_ROUTE = { view: "waits", namespace: "default", scope: "", find: "", lock: "" };
const KEYS = Object.keys(DEFAULT_ROUTE);
function parseRoute() {
 const params = new URLSearchParams(location.hash.slice(1));
 return Object.fromEntries(KEYS.map((key) => [key, params.get(key) || DEFAULT_ROUTE[key]]));
}
const NAMESPACE_STORAGE_KEY = "leasehold.namespace";
export const rememberNamespace = (name) => sessionStorage.setItem(NAMESPACE_STORAGE_KEY, name);
const savedNamespace = sessionStorage.getItem(NAMESPACE_STORAGE_KEY);
if (!location.hash && savedNamespace && savedNamespace !== DEFAULT_ROUTE.namespace)
 history.replaceState(null, "", `#${new URLSearchParams({ namespace: savedNamespace })}`);
export const route = new Store(parseRoute());
addEventListener("hashchange", () => {
 route.value = parseRoute();
});
export function href(change) {
 const next = { ...route.value, ...change };
 const params = KEYS.filter((key) => next[key] !== DEFAULT_ROUTE[key]).map((key) => [key, next[key]]);
 return `#${new URLSearchParams(params)}`;
}
export const isAllNamespaces = ({ view, scope }) => view === "waits" && scope === "all";
export const namespacesOf = (current) => (isAllNamespaces(current) ? { all_namespaces: true } : { namespace: current.namespace });
export function navigate(change) {
 location.hash = href(change);
 route.value = parseRoute();
}
export function replaceRoute(change) {
 history.replaceState(null, "", href(change));
 route.value = parseRoute();
}
