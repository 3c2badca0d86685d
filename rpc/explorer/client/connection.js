// JSON-RPC 2.0 over one WebSocket, with HTTP as the fallback. It reconnects with back-off, renews every
// subscription, and reports what each one missed.

import { UNSUBSCRIBE } from "./tables.js";

/** A JSON-RPC error from the node, with its `code`, `message` and `data`. */
export class RpcError extends Error {
  name = "RpcError";

  constructor({ code, message, data }) {
    super(message);
    this.code = code;
    this.data = data;
  }
}

/** The node cannot be reached at all, over neither transport. */
export class NodeDown extends Error {
  name = "NodeDown";
}

const TIMEOUT_MS = 20_000;
const FIRST_DELAY_MS = 400;
const LONGEST_DELAY_MS = 10_000;
const MOST_EARLY = 64;

export const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** The blocks between two results that are about blocks: {first, last}, or null when none is missing. */
function between(before, after) {
  const [last, next] = [Number(before?.number), Number(after?.number)];
  return next > last + 1 ? { first: last + 1, last: next - 1 } : null;
}

/**
 * Events: "state" whenever `state` changes ("connecting" | "live" | "polling" | "down"), "restored" when the socket is
 * back after a loss.
 */
export class Connection extends EventTarget {
  #waiting = new Map();
  #subscriptions = new Set();
  #byIdentity = new Map();
  #early = new Map();
  #number = 0;
  #delay = FIRST_DELAY_MS;
  #everLive = false;
  #timer;
  #socket = null;
  #isClosed = false;

  /** Connect to a node. `patience` is the time in seconds that a call waits for an unreachable node. */
  constructor(url, { patience = 10 } = {}) {
    super();
    this.url = new URL(url).href;
    this.patience = patience;
    this.state = "connecting";
    this.retryAt = 0;
    if (typeof WebSocket === "undefined") this.state = "polling";
    else this.#connect();
  }

  // --- calls

  /** Call an RPC method. Throws `RpcError`, or `NodeDown` if the node stays unreachable for `patience` seconds. */
  async call(method, params = []) {
    const deadline = performance.now() + 1000 * this.patience;
    for (;;) {
      try {
        return await this.callOnce(method, params);
      } catch (error) {
        if (!(error instanceof NodeDown) || performance.now() >= deadline || this.#isClosed) throw error;
      }
      await pause(FIRST_DELAY_MS);
    }
  }

  /** Call an RPC method without waiting for an unreachable node. If the socket fails, call `onLost` and try HTTP. */
  async callOnce(method, params = [], onLost = () => {}) {
    if (this.isOpen()) {
      try {
        return await this.#callSocket(method, params);
      } catch (error) {
        if (!(error instanceof NodeDown)) throw error;
        onLost();
      }
    }
    return this.#callHttp(method, params);
  }

  #callSocket(method, params) {
    const id = ++this.#number;
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#settle(id, { lost: true }), TIMEOUT_MS);
      this.#waiting.set(id, { resolve, reject, timer });
      this.#socket.send(JSON.stringify({ jsonrpc: "2.0", id, method, params }));
    });
  }

  async #callHttp(method, params) {
    let message;
    try {
      const response = await fetch(this.url, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ jsonrpc: "2.0", id: ++this.#number, method, params }),
        signal: AbortSignal.timeout(TIMEOUT_MS),
      });
      message = await response.json();
    } catch {
      if (!this.isOpen()) this.#setState("down");
      throw new NodeDown(`cannot reach a node at ${this.url}`);
    }
    if (this.state === "down") this.#setState("polling");
    if (message.error) throw new RpcError(message.error);
    return message.result;
  }

  #settle(id, message) {
    const waiting = this.#waiting.get(id);
    if (!waiting) return;
    this.#waiting.delete(id);
    clearTimeout(waiting.timer);
    if (message.lost) waiting.reject(new NodeDown("the connection was lost"));
    else if (message.error) waiting.reject(new RpcError(message.error));
    else waiting.resolve(message.result);
  }

  // --- subscriptions

  /**
   * Call `onResult(result, missed)` for each notification until the returned function is called. The subscription survives
   * reconnections. `missed` is null, or {seconds, blocks}: the length of the gap before this
   * result and, for block subscriptions, the skipped blocks as {first, last}. `onRefused` receives the node's error.
   */
  subscribe(method, params, onResult, onRefused = (error) => console.info(`${method}: ${error.message}`)) {
    const subscription = {
      method,
      params,
      onResult,
      onRefused,
      identity: null,
      ended: false,
      last: null,
      lostAt: null,
    };
    this.#subscriptions.add(subscription);
    if (this.isOpen()) this.#start(subscription);
    return () => this.#end(subscription);
  }

  async #start(subscription) {
    const socket = this.#socket;
    try {
      const identity = await this.#callSocket(subscription.method, subscription.params);
      if (socket !== this.#socket) return;
      if (subscription.ended) this.#callSocket(UNSUBSCRIBE[subscription.method], [identity]).catch(() => {});
      else {
        subscription.identity = identity;
        this.#byIdentity.set(identity, subscription);
        for (const early of this.#early.get(identity) ?? []) this.#tell(subscription, early);
        this.#early.delete(identity);
      }
    } catch (error) {
      if (error instanceof NodeDown) return;
      this.#subscriptions.delete(subscription);
      subscription.onRefused(error);
    }
  }

  #tell(subscription, result) {
    const { last, lostAt } = subscription;
    const blocks = between(last, result);
    const seconds = lostAt === null ? 0 : (performance.now() - lostAt) / 1000;
    subscription.last = result;
    subscription.lostAt = null;
    subscription.onResult(result, blocks || lostAt !== null ? { seconds, blocks } : null);
  }

  #end(subscription) {
    subscription.ended = true;
    this.#subscriptions.delete(subscription);
    if (subscription.identity === null) return;
    this.#byIdentity.delete(subscription.identity);
    if (this.isOpen()) this.#callSocket(UNSUBSCRIBE[subscription.method], [subscription.identity]).catch(() => {});
  }

  // --- the socket

  isOpen() {
    return this.#socket?.readyState === 1;
  }

  /** Close the connection and end all subscriptions. */
  close() {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#subscriptions.clear();
    this.#socket?.close();
  }

  #setState(state) {
    if (state === this.state) return;
    this.state = state;
    this.dispatchEvent(new Event("state"));
  }

  #connect() {
    clearTimeout(this.#timer);
    let socket;
    try {
      socket = new WebSocket(this.url.replace(/^http/, "ws"));
    } catch {
      this.#retry();
      return;
    }
    this.#socket = socket;
    socket.onopen = () => this.#onOpen();
    socket.onmessage = (event) => socket === this.#socket && this.#onMessage(event.data);
    socket.onclose = () => socket === this.#socket && this.#onClose();
  }

  #onOpen() {
    this.#delay = FIRST_DELAY_MS;
    this.#early = new Map();
    for (const subscription of this.#subscriptions) this.#start(subscription);
    const back = this.#everLive || this.state === "down" || this.state === "polling";
    this.#everLive = true;
    this.#setState("live");
    if (back) this.dispatchEvent(new Event("restored"));
  }

  #onMessage(text) {
    let message;
    try {
      message = JSON.parse(text);
    } catch {
      return;
    }
    if (message.id !== undefined && message.id !== null) this.#settle(message.id, message);
    else if (message.params?.subscription !== undefined) this.#onNotification(message.params);
  }

  #onNotification({ subscription: identity, result }) {
    const subscription = this.#byIdentity.get(identity);
    if (subscription) this.#tell(subscription, result);
    else if (this.#early.size < MOST_EARLY) this.#early.set(identity, [...(this.#early.get(identity) ?? []), result]);
  }

  #onClose() {
    this.#socket = null;
    this.#byIdentity.clear();
    for (const subscription of this.#subscriptions) {
      if (subscription.identity !== null) subscription.lostAt ??= performance.now();
      subscription.identity = null;
    }
    for (const id of [...this.#waiting.keys()]) this.#settle(id, { lost: true });
    if (this.#isClosed) return;
    this.#retry();
    this.#probe();
  }

  #retry() {
    const wait = this.#delay * (0.8 + 0.4 * Math.random());
    this.retryAt = performance.now() + wait;
    this.#timer = setTimeout(() => this.#connect(), wait);
    this.#delay = Math.min(this.#delay * 1.7, LONGEST_DELAY_MS);
  }

  /** Try again right now: the reader asked, came back to the tab, or the network did. */
  hurry() {
    if (this.#isClosed || this.isOpen() || this.#socket?.readyState === 0) return;
    this.#delay = FIRST_DELAY_MS;
    this.#connect();
  }

  /** Without a socket: is the node gone, or does only the socket fail (an old proxy, say)? */
  async #probe() {
    try {
      await this.#callHttp("system_health", []);
      if (!this.isOpen()) this.#setState("polling");
    } catch (error) {
      if (error instanceof RpcError && !this.isOpen()) this.#setState("polling");
    }
  }
}
