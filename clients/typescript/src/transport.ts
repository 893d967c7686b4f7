import { builtin } from "./builtin.js";
import type { Answer } from "./reply.js";
import { IS_NODE } from "./runtime.js";
import type { Settings, Source } from "./settings.js";
import { overSockets } from "./sockets.js";

export interface Request {
  readonly url: string;
  readonly body: string;
  /** Ends the wait for the answer. */
  readonly signal: AbortSignal;
  /** Whether it goes out even if the page is closed right after. */
  readonly outlivesPage: boolean;
}

/** Sends one request to one node. It rejects when no answer comes, or when the signal aborts. */
export type Post = (request: Request) => Promise<Answer>;

export type Headers = Readonly<Record<string, string>>;

/** Returns how to reach the nodes with these settings. */
export async function transport(settings: Settings): Promise<Post> {
  const { nodes, ca, token } = settings;
  const headers = { "content-type": "application/json", ...(token && { authorization: await authorization(token) }) };
  const post = ca === undefined && !IS_NODE ? overFetch(headers) : await overSockets(nodes, ca && (await content(ca)), headers);
  if (token === undefined || "text" in token) return post;
  return async (request) => {
    const refused = headers.authorization ?? "";
    const answer = await post(request);
    if (answer.status !== 401) return answer;
    // After a rotation, the file has a new token.
    if (headers.authorization === refused) headers.authorization = await authorization(token).catch(() => refused);
    return headers.authorization === refused ? answer : post(request);
  };
}

async function authorization(token: Source): Promise<string> {
  const text = (await content(token)).trim();
  if (/[^\t -\xff]/.test(text)) throw new TypeError("token: contains line breaks or other invalid characters");
  return `Bearer ${text}`;
}

function overFetch(headers: Headers): Post {
  const always = { method: "POST", headers, redirect: "error", credentials: "omit", cache: "no-store" } as const;
  return async ({ url, body, signal, outlivesPage }) => {
    const response = await fetch(url, { ...always, body, signal, keepalive: outlivesPage });
    return { status: response.status, text: await response.text() };
  };
}

async function content(source: Source): Promise<string> {
  if ("text" in source) return source.text;
  const { readFile } = await builtin("fs");
  return readFile(source.file, "utf8").catch((cause: Error) => {
    throw new TypeError(`cannot read ${source.variable}: ${cause.message}`, { cause });
  });
}
