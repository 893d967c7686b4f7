import { Cell } from "./cell.js";
const START = { view: "waits", namespace: "default", scope: "", find: "", lock: "" };
const KEYS = Object.keys(START);
function read() {
 const said = new URLSearchParams(location.hash.slice(1));
 return Object.fromEntries(KEYS.map((key) => [key, said.get(key) || START[key]]));
}
const KEPT = "leasehold.namespace";
export const keepNamespace = (name) => sessionStorage.setItem(KEPT, name);
const kept = sessionStorage.getItem(KEPT);
if (!location.hash && kept && kept !== START.namespace)
 history.replaceState(null, "", `#${new URLSearchParams({ namespace: kept })}`);
export const route = new Cell(read());
addEventListener("hashchange", () => {
 route.value = read();
});
export function href(change) {
 const next = { ...route.value, ...change };
 const said = KEYS.filter((key) => next[key] !== START[key]).map((key) => [key, next[key]]);
 return `#${new URLSearchParams(said)}`;
}
export const isAllNamespaces = ({ view, scope }) => view === "waits" && scope === "all";
export const namespacesOf = (shown) => (isAllNamespaces(shown) ? { all_namespaces: true } : { namespace: shown.namespace });
export function go(change) {
 location.hash = href(change);
 route.value = read();
}
export function replace(change) {
 history.replaceState(null, "", href(change));
 route.value = read();
}
