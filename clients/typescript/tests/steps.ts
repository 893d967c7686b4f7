// Small steps that several tests share.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

/** After this long, a condition counts as hung. */
const DEADLINE_MS = 60_000;
const POLL_INTERVAL_MS = 200;

export async function until(description: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + DEADLINE_MS;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`timed out waiting until ${description}`);
    await sleep(POLL_INTERVAL_MS);
  }
}

/** Returns a directory that is removed when the test ends. */
export function temporaryDirectory(context: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), "leasehold-test-"));
  context.after(() => rmSync(directory, { recursive: true, force: true, maxRetries: 10 }));
  return directory;
}
