// Controls a process that runs blocking-program.ts.

import assert from "node:assert/strict";
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";
import { fileURLToPath } from "node:url";

import type { Locks } from "../src/index.js";
import type { Plan } from "./blocking-program.js";
import { until } from "./steps.js";

export const PROGRAM = fileURLToPath(new URL("blocking-program.js", import.meta.url));
export const TTL_MS = 6_000;

export class BlockedHolder {
  token = 0n;
  readonly name: string;
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #lines: AsyncIterator<string>;
  readonly #errors: Promise<string>;
  readonly #exited: Promise<unknown[]>;

  /** `command` runs the program. The lock has the name of the test. The process is killed when the test ends. */
  constructor(context: TestContext, [program = "", ...args]: readonly string[], env: NodeJS.ProcessEnv, plan: Partial<Plan> = {}) {
    this.name = context.fullName.replace(/\W+/g, "-");
    const argument = JSON.stringify({ ...plan, name: this.name, options: { ttlMs: TTL_MS, ...plan.options } });
    this.#child = spawn(program, [...args, argument], { env: { ...process.env, ...env } });
    this.#lines = createInterface(this.#child.stdout)[Symbol.asyncIterator]();
    this.#errors = text(this.#child.stderr);
    this.#exited = once(this.#child, "exit");
    context.after(() => this.#child.kill());
  }

  async nextLine(): Promise<string> {
    const { done, value } = await this.#lines.next();
    return done ? assert.fail(`the program has ended: ${await this.#errors}`) : value;
  }

  async untilHeld(): Promise<this> {
    const line = await this.nextLine();
    assert.match(line, /^held \d+$/);
    this.token = BigInt(line.slice("held ".length));
    return this;
  }

  write(command: string): void {
    this.#child.stdin.write(`${command}\n`);
  }

  send(command: "check" | "release" | "turn" | "return"): Promise<string> {
    this.write(command);
    return this.nextLine();
  }

  /** Returns the error that `check` throws, once it does. */
  async untilLost(): Promise<string> {
    await until("the holder detects the loss", async () => (await this.send("check")) !== "valid");
    return this.send("check");
  }

  /** Requires that the lock outlasts any lease that it can have now. The holder does not check it until then. */
  async requireRenewed(observer: Locks): Promise<void> {
    const end = performance.now() + 1.5 * TTL_MS;
    await until("the lease would have expired", async () => {
      const isLast = performance.now() > end;
      const { holders } = await observer.get(this.name);
      assert.equal(holders[0]?.token, this.token);
      return isLast;
    });
  }

  /** Ends the work, and requires that `request` succeeds and the process exits by itself. Returns what it has logged. */
  async finish(): Promise<string> {
    assert.equal(await this.send("return"), "done");
    this.#child.stdin.end();
    assert.deepEqual(await this.#exited, [0, null]);
    return this.#errors;
  }
}
