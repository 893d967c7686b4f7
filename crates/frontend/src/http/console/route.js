// @generated from console/src by console/build.js. Do not edit.
import { Store } from "./cell.js";
const DEFAULT_ROUTE = { view: "waits", namespace: "default", scope: "", find: "", lock: "", pages: "" };
const KEYS = Object.keys(DEFAULT_ROUTE);
function parseRoute() {
 if (!location.hash)
  return { ...DEFAULT_ROUTE, view: "overview", scope: "all" };
 const params = new URLSearchParams(location.hash.slice(1));
 return Object.fromEntries(KEYS.map((key) => [key, params.get(key) || DEFAULT_ROUTE[key]]));
}
export const route = new Store(parseRoute());
addEventListener("hashchange", () => {
 route.value = parseRoute();
});
const listKey = (shown) => JSON.stringify([shown.view, namespaceFilter(shown), shown.find]);
export function href(change) {
 const next = { ...route.value, ...change };
 if (listKey(next) !== listKey(route.value))
  next.pages = "";
 const params = KEYS.filter((key) => key === "view" || next[key] !== DEFAULT_ROUTE[key]).map((key) => [key, next[key]]);
 return `#${new URLSearchParams(params)}`;
}
export const isAllNamespaces = ({ view, scope }) => view !== "sessions" && scope === "all";
export const namespaceFilter = (current) => (isAllNamespaces(current) ? "" : current.namespace);
export const namespacesOf = (current) => (isAllNamespaces(current) ? { all_namespaces: true } : { namespace: current.namespace });
export const pageTokens = ({ pages }) => (pages ? pages.split(",") : []);
export function navigate(change) {
 location.hash = href(change);
 route.value = parseRoute();
}
export function replaceRoute(change) {
 history.replaceState(null, "", href(change));
 route.value = parseRoute();
}
