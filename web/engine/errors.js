const MESSAGES = {
  unsupported: "This browser lacks WebAssembly features that the verifier needs, or has them turned off.",
  download: "The verifier could not be downloaded. Reload the page to try again.",
  memory: "This model needs more memory than the browser gives a page.",
  unreadable: "The browser could not read a file. It may have changed since you chose it.",
  fault: "The verifier stopped with an internal error. This says nothing about the model.",
  stopped: "You stopped the verifier.",
};

/** Why the engine gave no result. It is never a finding about the model. */
export class EngineError extends Error {
  constructor(reason, detail = "", message = MESSAGES[reason]) {
    super(message);
    this.name = "EngineError";
    this.reason = reason;
    this.detail = detail;
  }

  /** Classify whatever JavaScript, WebAssembly or Python threw. */
  static from(error) {
    if (error instanceof EngineError) return error;
    const detail = String(error?.stack ?? error);
    if (error instanceof WebAssembly.CompileError) return new EngineError("unsupported", detail);
    const isFailedAllocation = error instanceof RangeError && /memory|allocat/i.test(error.message);
    const isPythonMemoryError = /MemoryError$/.test(error?.type);
    return new EngineError(isFailedAllocation || isPythonMemoryError ? "memory" : "fault", detail);
  }
}
