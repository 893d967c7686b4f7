interface Modules {
  crypto: typeof import("node:crypto");
  dns: typeof import("node:dns/promises");
  fs: typeof import("node:fs");
  http: typeof import("node:http");
  https: typeof import("node:https");
  os: typeof import("node:os");
  timers: typeof import("node:timers");
}

const NAMES = {
  crypto: "node:crypto",
  dns: "node:dns/promises",
  fs: "node:fs",
  http: "node:http",
  https: "node:https",
  os: "node:os",
  timers: "node:timers",
};

/** Imports a Node.js built-in module. The specifier is computed so that browser bundlers do not try to resolve it. */
export function importBuiltin<K extends keyof Modules>(name: K): Promise<Modules[K]> {
  return import(/* webpackIgnore: true */ /* @vite-ignore */ NAMES[name]);
}
