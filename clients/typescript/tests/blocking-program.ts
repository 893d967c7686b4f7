// Holds a lock with the built package, and blocks its event loop from the tick of the grant on, by reading commands synchronously.
// The argument is a `Plan` as JSON. Each command gets one line of output.

import { readSync, writeSync } from "node:fs";
import { type Lock, type LockOptions, locks } from "leasehold";

export interface Plan {
  readonly name: string;
  readonly options: LockOptions;
  /** Whether to call `close` on the client before blocking. */
  readonly closesClient?: boolean;
}

const print = (line: string) => writeSync(1, `${line}\n`);

function readLine(): string {
  const byte = new Uint8Array(1);
  let line = "";
  while (readSync(0, byte) === 1 && byte[0] !== 0x0a) line += String.fromCharCode(...byte);
  return line;
}

/** Returns `valid` only if every way to check the lock agrees. */
function describe(lock: Lock): string {
  try {
    lock.check();
    return lock.leftMs > 0 && !lock.signal.aborted ? "valid" : "inconsistent";
  } catch (error) {
    return lock.leftMs === 0 ? String(error) : "inconsistent";
  }
}

async function work(lock: Lock, { closesClient }: Plan): Promise<void> {
  if (closesClient) await locks.close();
  print(`held ${lock.token}`);
  for (let command = readLine(); command !== "return" && command !== ""; command = readLine()) {
    if (command === "release") lock.releaseInBackground();
    if (command === "turn") await new Promise((resolve) => setImmediate(resolve));
    print(describe(lock));
  }
}

async function main(plan: Plan): Promise<void> {
  do {
    const outcome = await locks.request(plan.name, plan.options, (lock) => lock && work(lock, plan)).then(() => "done", String);
    print(outcome);
  } while (readLine() === "again");
}

void main(JSON.parse(process.argv[2] ?? ""));
