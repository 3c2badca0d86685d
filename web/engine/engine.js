import { EngineError } from "./errors.js";

export { EngineError };

const FEATURES = ["Worker", "WebAssembly", "DecompressionStream"];

/**
 * Solvent's Python package in a web worker.
 *
 * `ready` gives { version, cannotReplay } after the self-tests; `cannotReplay` is null or { reason, message }.
 * Promises reject only with an EngineError. The worker has ended by then, so further calls need a new Engine.
 */
export class Engine {
  #worker;
  #script;
  #error;
  /** The start and the calls that have no result yet. The worker answers them in order. */
  #pending = [];

  /** `onStage` is called with "download", "python" and "self-test". */
  constructor({ onStage } = {}) {
    this.ready = this.#expect(onStage);
    this.ready.catch(() => {}); // a caller may learn of it from `call` instead
    try {
      this.#start();
    } catch (error) {
      this.#end(new EngineError("unsupported", String(error)));
    }
  }

  /**
   * Call the Python function "module:name" with `request` and a function that passes events to `onEvent`.
   *
   * `folders` maps names to lists of { path, file }, where `file` is a Blob, or null for a directory. During the call
   * they are read-only folders of Python's working directory.
   */
  async call(target, request, { folders = {}, onEvent } = {}) {
    await this.ready;
    if (this.#error) throw this.#error;
    this.#worker.postMessage({ target, request: JSON.stringify(request), folders });
    return this.#expect(onEvent);
  }

  /** End the worker at once, and free its memory. */
  stop() {
    this.#end(new EngineError("stopped"));
  }

  #start() {
    const missing = FEATURES.filter((name) => !globalThis[name]);
    if (missing.length) throw new Error(`missing: ${missing.join(", ")}`);
    // A worker from a blob inherits the page's Content Security Policy. One from a URL would need a header.
    const source = `import ${JSON.stringify(new URL("worker.js", import.meta.url))};`;
    this.#script = URL.createObjectURL(new Blob([source], { type: "text/javascript" }));
    this.#worker = new Worker(this.#script, { type: "module" });
    this.#worker.onmessage = ({ data }) => this.#receive(data);
    // The event has no message if a script could not be fetched.
    this.#worker.onerror = ({ message }) => this.#end(new EngineError(message ? "fault" : "download", message));
  }

  #expect(onEvent) {
    return new Promise((resolve, reject) => this.#pending.push({ resolve, reject, onEvent }));
  }

  #receive({ type, value }) {
    if (this.#error) return;
    if (type === "event") this.#pending[0].onEvent?.(value);
    else if (type === "result") this.#pending.shift().resolve(value);
    else this.#end(new EngineError(value.reason, value.detail, value.message));
  }

  #end(error) {
    this.#error ??= error;
    this.#worker?.terminate();
    URL.revokeObjectURL(this.#script);
    for (const { reject } of this.#pending.splice(0)) reject(this.#error);
  }
}
