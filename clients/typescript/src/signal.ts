/**
 * Returns a controller whose signal calls `check` whenever `aborted` or `reason` is read. Code that blocks the event loop therefore still
 * detects an expiry, although no timer can fire.
 */
export function createCheckingController(check: () => void): AbortController {
  const controller = new AbortController();
  const { signal } = controller;
  const checkedProperty = (name: "aborted" | "reason") => ({
    configurable: true,
    get: () => {
      check();
      return Reflect.get(AbortSignal.prototype, name, signal);
    },
  });
  Object.defineProperties(signal, { aborted: checkedProperty("aborted"), reason: checkedProperty("reason") });
  signal.throwIfAborted = () => {
    if (signal.aborted) throw signal.reason;
  };
  return controller;
}
