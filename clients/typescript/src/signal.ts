/**
 * Returns a controller whose signal calls `look` before it says whether it is aborted. So code that runs without a break
 * hears of what the clock has ended, although no event and no timer gets through to it.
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
