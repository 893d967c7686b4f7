// @generated from console/src by console/build.js. Do not edit.
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { href, namespaceFilter, route } from "./route.js";
import { Text } from "./text.js";
const PAGE_SIZE = 100;
const POLL_MS = 10_000;
const NAMES_MAX = 5;
export function InNamespace({ name }) {
 const selected = namespaceFilter(route.use());
 const namespace = name ?? selected;
 if (!namespace)
  return null;
 return (h(Fragment, null,
  " in namespace ",
  h(Text, { of: namespace })));
}
export function OtherNamespaces({ namespace, prefix, isExact = false, isContendedOnly = false }) {
 const request = { all_namespaces: true, prefix, longest_wait_first: isContendedOnly, page_size: PAGE_SIZE };
 const { data } = usePoll("locks", request, POLL_MS);
 const matches = (data?.locks ?? []).filter((lock) => lock.namespace !== namespace && (!isExact || lock.name === prefix));
 const names = [...new Set(matches.map((lock) => lock.namespace))];
 const hasMore = names.length > NAMES_MAX || !!data?.next_page_token;
 if (!names.length && !hasMore)
  return null;
 return (h("span", { class: "others" },
  !!names.length && (isExact ? " A lock with this name is in:" : " There are some in:"),
  names.slice(0, NAMES_MAX).map((name) => (h("a", { key: name, href: href({ namespace: name }) },
   h(Text, { of: name })))),
  hasMore && h("a", { href: href({ view: "locks", scope: "all", find: prefix, lock: "" }) }, "Search all namespaces")));
}
