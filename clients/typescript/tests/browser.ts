// Drives headless Chromium over a DevTools pipe. Each message is NUL-terminated JSON.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Readable, Writable } from "node:stream";

interface Message {
  id?: number;
  result?: unknown;
  error?: { message: string };
}

/** Returns the path of Chromium, or `undefined` if it is not installed. */
export function findChromium(): string | undefined {
  try {
    return process.env.LEASEHOLD_CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  } catch {
    return undefined;
  }
}

export class Browser {
  readonly #profile = mkdtempSync(join(tmpdir(), "leasehold-browser-"));
  readonly #process: ChildProcess;
  readonly #calls: ((message: Message) => void)[] = [];

  constructor(program: string) {
    const flags = [
      "--headless=new",
      "--remote-debugging-pipe",
      `--user-data-dir=${this.#profile}`,
      "--disable-dev-shm-usage",
      "--disable-gpu",
      // Disable all network access except to localhost.
      "--no-first-run",
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-sync",
      "--disable-quic",
      "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
      // Chromium does not start as root with the sandbox enabled.
      ...(process.getuid?.() === 0 ? ["--no-sandbox"] : []),
    ];
    this.#process = spawn(program, [...flags, "about:blank"], { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
    let rest = "";
    const output = this.#process.stdio[4] as Readable;
    output.setEncoding("utf8").on("data", (text: string) => {
      const messages = (rest + text).split("\0");
      rest = messages.pop() ?? "";
      for (const message of messages.map((each) => JSON.parse(each) as Message)) this.#calls[message.id ?? -1]?.(message);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const ended = once(this.#process, "exit");
    void this.call("Browser.close");
    await ended;
    rmSync(this.#profile, { recursive: true, force: true, maxRetries: 10 });
  }

  call<T>(method: string, params = {}, sessionId?: string): Promise<T> {
    return new Promise((resolve, reject) => {
      const id =
        this.#calls.push(({ error, result }) => (error ? reject(new Error(`${method}: ${error.message}`)) : resolve(result as T))) - 1;
      (this.#process.stdio[3] as Writable).write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    });
  }

  /** Opens `url` in a new tab, and waits until the client has loaded. */
  async open(url: string): Promise<Tab> {
    const { targetId } = await this.call<{ targetId: string }>("Target.createTarget", { url });
    const { sessionId } = await this.call<{ sessionId: string }>("Target.attachToTarget", { targetId, flatten: true });
    const tab = new Tab(this, targetId, sessionId);
    while (!(await tab.run("typeof locks === 'object'"))) await new Promise((resolve) => setTimeout(resolve, 20));
    return tab;
  }
}

export class Tab {
  readonly #browser: Browser;
  readonly #target: string;
  readonly #session: string;

  constructor(browser: Browser, target: string, session: string) {
    this.#browser = browser;
    this.#target = target;
    this.#session = session;
  }

  /** Evaluates an expression in the page and returns its value, which must be serializable as JSON. */
  async run<T>(expression: string): Promise<T> {
    const params = { expression, awaitPromise: true, returnByValue: true };
    const evaluation = await this.call<{ result: { value: T }; exceptionDetails?: object }>("Runtime.evaluate", params);
    if (evaluation.exceptionDetails) throw new Error(JSON.stringify(evaluation.exceptionDetails));
    return evaluation.result.value;
  }

  call<T>(method: string, params = {}): Promise<T> {
    return this.#browser.call(method, params, this.#session);
  }

  close(): Promise<void> {
    return this.#browser.call("Target.closeTarget", { targetId: this.#target });
  }
}
