"use strict";
// Drives a real browser over a pipe: each message is JSON and ends with a NUL byte. LEASEHOLD_CHROMIUM is the browser, and
// LEASEHOLD_PROFILE its profile directory.

const { spawn } = require("node:child_process");
const { once } = require("node:events");

const FLAGS = [
  "--headless=new",
  "--remote-debugging-pipe",
  `--user-data-dir=${process.env.LEASEHOLD_PROFILE}`,
  "--window-size=1440,900",
  // Chromium's sandbox does not work as root or in a container.
  "--no-sandbox",
  "--disable-dev-shm-usage",
  "--disable-gpu",
  // The browser does not trust the cluster's CA.
  "--ignore-certificate-errors",
  // The browser must connect only to this machine.
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1",
];
/** The timeout of each wait for a condition. */
const TIMEOUT_MS = 60_000;
const INTERVAL_MS = 50;
const KEYS = {
  ArrowLeft: { code: "ArrowLeft", windowsVirtualKeyCode: 37 },
  Enter: { code: "Enter", windowsVirtualKeyCode: 13, text: "\r" },
  Escape: { code: "Escape", windowsVirtualKeyCode: 27 },
};

/** Waits until `isTrue` resolves to a truthy value. */
async function eventually(what, isTrue) {
  const end = performance.now() + TIMEOUT_MS;
  while (!(await isTrue())) {
    if (performance.now() > end) throw new Error(`timed out waiting for ${what}`);
    await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
  }
}

class Browser {
  constructor() {
    this.process = spawn(process.env.LEASEHOLD_CHROMIUM, [...FLAGS, "about:blank"], {
      stdio: ["ignore", "ignore", "pipe", "pipe", "pipe"],
    });
    this.complaints = "";
    this.process.stderr.setEncoding("utf8").on("data", (text) => (this.complaints = (this.complaints + text).slice(-4_000)));
    this.calls = new Map();
    this.last = 0;
    this.events = [];
    let rest = "";
    this.process.stdio[4].setEncoding("utf8").on("data", (text) => {
      const messages = (rest + text).split("\0");
      rest = messages.pop();
      for (const message of messages) this.receive(JSON.parse(message));
    });
  }

  receive({ id, result, error, method, sessionId }) {
    const call = this.calls.get(id);
    if (call) {
      this.calls.delete(id);
      if (error) call.reject(new Error(error.message));
      else call.resolve(result);
    }
    this.events = this.events.filter((waiting) => {
      const isIt = waiting.method === method && waiting.sessionId === sessionId;
      if (isIt) waiting.resolve();
      return !isIt;
    });
  }

  call(method, params = {}, sessionId = undefined) {
    const id = ++this.last;
    this.process.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    return new Promise((resolve, reject) => this.calls.set(id, { resolve, reject }));
  }

  event(method, sessionId) {
    return new Promise((resolve) => this.events.push({ method, sessionId, resolve }));
  }

  /** Opens a page in a new tab, and returns it once it has loaded. */
  async open(url) {
    const { targetId } = await this.call("Target.createTarget", { url: "about:blank" });
    const { sessionId } = await this.call("Target.attachToTarget", { targetId, flatten: true });
    const page = new Page(
      (method, params) => this.call(method, params, sessionId),
      () => this.event("Page.loadEventFired", sessionId),
    );
    await page.call("Page.enable");
    const loaded = page.nextLoad();
    const { errorText } = await page.call("Page.navigate", { url });
    if (errorText) throw new Error(`${url}: ${errorText}`);
    await loaded;
    return page;
  }

  async end() {
    // Closing the browser also ends its child processes.
    const ended = once(this.process, "exit");
    await this.call("Browser.close");
    await ended;
  }
}

/** A tab, with the actions that a user can perform in it. */
class Page {
  constructor(call, nextLoad) {
    this.call = call;
    this.nextLoad = nextLoad;
  }

  /** Evaluates an expression in the page, and returns its value. */
  async evaluate(expression) {
    const { result, exceptionDetails } = await this.call("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true });
    if (exceptionDetails) throw new Error(`${expression}: ${JSON.stringify(exceptionDetails)}`);
    return result.value;
  }

  /** Returns the text of an element, or "" if the element does not exist. */
  text(selector) {
    return this.evaluate(`document.querySelector(${JSON.stringify(selector)})?.innerText ?? ""`);
  }

  /** Waits until an element contains all the words, in order. */
  async until(selector, ...words) {
    const end = performance.now() + TIMEOUT_MS;
    for (;;) {
      const text = await this.text(selector);
      let from = 0;
      const isThere = words.every((word) => (from = text.indexOf(word, from) + 1) > 0);
      if (text && isThere) return text;
      if (performance.now() > end) throw new Error(`${selector} never contained ${JSON.stringify(words)}; its text is: ${text}`);
      await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
    }
  }

  count(selector) {
    return this.evaluate(`document.querySelectorAll(${JSON.stringify(selector)}).length`);
  }

  /** Waits for an element, and calls one of its methods. */
  async invoke(selector, method) {
    await eventually(selector, () => this.count(selector));
    await this.evaluate(`document.querySelector(${JSON.stringify(selector)}).${method}()`);
  }

  click(selector) {
    return this.invoke(selector, "click");
  }

  /** Replaces the text of an input by typing. */
  async fill(selector, text) {
    await this.invoke(selector, "focus");
    await this.invoke(selector, "select");
    await this.type(text);
  }

  async press(key) {
    const event = { key, ...(KEYS[key] ?? { text: key }) };
    await this.call("Input.dispatchKeyEvent", { type: "keyDown", ...event });
    await this.call("Input.dispatchKeyEvent", { type: "keyUp", ...event });
  }

  /** Clicks an element that loads a new document, and waits for that document. */
  async clickAndLoad(selector) {
    await Promise.all([this.nextLoad(), this.evaluate(`document.querySelector(${JSON.stringify(selector)}).click()`)]);
  }

  type(text) {
    return this.call("Input.insertText", { text });
  }

  /** Takes the page offline, or back online. */
  async cutOff(offline) {
    await this.call("Network.enable");
    await this.call("Network.emulateNetworkConditions", { offline, latency: 0, downloadThroughput: -1, uploadThroughput: -1 });
  }
}

module.exports = { Browser, eventually };
