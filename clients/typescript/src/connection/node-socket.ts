import type { ClientRequest } from "node:http";
import type { Socket as TcpSocket } from "node:net";
import { failureOfError } from "./failure.js";
import { CLOSE, encodeFrame, FrameReader, PING, PONG, TEXT } from "./frames.js";
import { type Socket, type SocketListener, SUBPROTOCOL } from "./network.js";

type Crypto = typeof import("node:crypto");

/** From RFC 6455, section 1.3. */
const ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const [NORMAL_CLOSURE, POLICY_VIOLATION] = [1000, 1008];

/**
 * A minimal WebSocket client. The one built into Node.js accepts neither a custom CA nor an IP address to dial.
 *
 * The package `ws` fails webpack.test.ts. If it is bundled, an application's build warns that ws's optional native modules are missing.
 * If it is hidden from the bundler, the bundle cannot load it.
 */
export class NodeSocket implements Socket {
  readonly #upgrade: ClientRequest;
  readonly #crypto: Crypto;
  readonly #listener: SocketListener;
  #socket: TcpSocket | undefined;
  #isUpgraded = false;
  #keepsProcessAlive = false;

  /** `start` must create a GET request with the given headers. */
  constructor(start: (headers: Record<string, string>) => ClientRequest, crypto: Crypto, listener: SocketListener) {
    this.#crypto = crypto;
    this.#listener = listener;
    const key = crypto.randomBytes(16).toString("base64");
    this.#upgrade = start({
      connection: "Upgrade",
      upgrade: "websocket",
      "sec-websocket-version": "13",
      "sec-websocket-key": key,
      "sec-websocket-protocol": SUBPROTOCOL,
    });
    this.#upgrade.on("socket", (socket) => {
      this.#socket = socket;
      this.keepProcessAlive(this.#keepsProcessAlive);
      socket.once("encrypted" in socket ? "secureConnect" : "connect", () => listener.connected());
    });
    this.#upgrade.on("error", (error) => listener.closed("closed", failureOfError(error)));
    this.#upgrade.on("response", ({ statusCode }) => listener.closed(statusCode === 401 ? "unauthorized" : "closed"));
    this.#upgrade.on("upgrade", ({ headers }, socket, head) => {
      socket.on("error", (error) => listener.closed("closed", failureOfError(error)));
      const accept = crypto.createHash("sha1").update(`${key}${ACCEPT_SUFFIX}`).digest("base64");
      if (headers["sec-websocket-accept"] === accept) this.#read(socket, head);
      else listener.closed("malformed");
    });
    this.#upgrade.end();
  }

  send(text: string): void {
    this.#write(TEXT, text);
  }

  keepProcessAlive(keepAlive: boolean): void {
    this.#keepsProcessAlive = keepAlive;
    if (keepAlive) this.#socket?.ref();
    else this.#socket?.unref();
  }

  /** Closes the socket without waiting for the peer's close frame, because the peer may be hung. */
  close(): void {
    if (this.#isUpgraded) this.#write(CLOSE, Buffer.from([NORMAL_CLOSURE >> 8, NORMAL_CLOSURE & 0xff]));
    else this.#upgrade.destroy();
    this.#socket?.destroy();
  }

  #read(socket: TcpSocket, head: Buffer): void {
    this.#isUpgraded = true;
    const frames = new FrameReader((opcode, payload) => {
      if (opcode === TEXT) this.#listener.message(payload.toString());
      else if (opcode === PING) this.#write(PONG, payload);
      else if (opcode === CLOSE) {
        const code = payload.length >= 2 ? payload.readUInt16BE(0) : NORMAL_CLOSURE;
        this.#listener.closed(code === POLICY_VIOLATION ? "unauthorized" : "closed");
      }
    });
    const read = (chunk: Buffer) => {
      if (!frames.read(chunk)) this.#listener.closed("malformed");
    };
    const closed = () => this.#listener.closed("closed");
    socket.setNoDelay(true).on("data", read).on("end", closed).on("close", closed);
    read(head);
  }

  #write(opcode: number, payload: string | Buffer): void {
    if (this.#socket?.writable) this.#socket.write(encodeFrame(opcode, payload, this.#crypto.randomInt(2 ** 32)));
  }
}
