/** Ends the driver as a service would end. */
export class Shutdown {
  isOrderly = false;
  #stop = new AbortController();
  /** @type {Promise<unknown>[]} The workers and the leaders. */
  #work = [];
  /** @type {(() => Promise<unknown>)[]} */
  #hooks = [];
  #report;

  /** @param {(event: string) => void} report */
  constructor(report) {
    this.#report = report;
  }

  /** @returns {AbortSignal} Aborts when the shutdown begins. */
  get signal() {
    return this.#stop.signal;
  }

  enable() {
    if (this.isOrderly) return;
    this.isOrderly = true;
    process.once("SIGTERM", () => void this.exit());
    this.#report("done");
  }

  /** @type {<T>(work: Promise<T>) => Promise<T>} */
  waitFor(work) {
    this.#work.push(work);
    return work;
  }

  /** @param {() => Promise<unknown>} hook */
  addHook(hook) {
    this.#hooks.push(hook);
  }

  async exit() {
    if (this.signal.aborted) return;
    if (this.isOrderly) {
      this.#stop.abort();
      this.#report("waiting");
      await Promise.allSettled(this.#work);
      for (const hook of this.#hooks) await hook();
    }
    process.exit(0);
  }
}
