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

/**
 * Imports a Node.js built-in module. The specifier is computed so that browser bundlers do not try to resolve it.
 *
 * The CommonJS build turns `import()` into a computed `require`, which bundlers replace with a stub that throws. The `module` condition in
 * package.json therefore directs bundlers to the ES module build. `getBuiltinModule` (Node.js 20.16) covers those that ignore it.
 */
export async function importBuiltin<K extends keyof Modules>(name: K): Promise<Modules[K]> {
  const builtin = globalThis.process?.getBuiltinModule?.(NAMES[name]) as Modules[K] | undefined;
  return builtin ?? import(/* webpackIgnore: true */ /* @vite-ignore */ NAMES[name]);
}
