// Runs checks on one engine, which is slow to start and so is kept until it fails or is stopped.

import { Engine, EngineError } from "./engine/engine.js";

const STAGES = {
  download: "downloading the verifier",
  python: "starting the verifier",
  "self-test": "testing this browser's arithmetic",
};
const STOPPED = {
  verdict: "stopped",
  title: "Stopped",
  reason: "The check did not finish, so it says nothing about this folder.",
};

function reportError(error) {
  if (error.reason === "stopped") return STOPPED;
  const isExpected = error instanceof EngineError;
  return {
    verdict: "unchecked",
    title: "Not checked",
    reason: isExpected ? error.message : "This page has a fault, which says nothing about the folder.",
    detail: isExpected ? error.detail : String(error),
  };
}

function record(check, { losses = [], ...news }) {
  Object.assign(check, news);
  for (const point of losses) check.losses.push({ ...point, loss: Number(point.loss) });
}

export class Checker {
  /** The latest check: its `inputs`, `work`, `progress` and `losses`, and a `report` once it has ended. */
  check = null;
  version = "";
  /** What the engine does until it is ready. */
  stage = "";
  #engine = null;

  constructor(onChange) {
    this.onChange = onChange;
  }

  get isRunning() {
    return Boolean(this.check && !this.check.report);
  }

  /** Start the engine ahead of a check. If that fails, the check tries again. */
  prepare() {
    if (this.#engine) return this.#engine;
    const onStage = (stage) => {
      this.stage = STAGES[stage];
      this.onChange();
    };
    this.stage = STAGES.download;
    const engine = new Engine({ onStage });
    engine.ready.catch(() => this.#discard(engine));
    this.#engine = engine;
    return engine;
  }

  async run(inputs) {
    const check = { inputs, losses: [] };
    const engine = this.prepare();
    this.check = check;
    this.onChange();
    try {
      check.report = await this.#call(engine, check);
    } catch (error) {
      this.#discard(engine);
      check.report = reportError(error);
    }
    this.onChange();
    return check.report;
  }

  stop() {
    if (this.isRunning) this.#discard(this.#engine);
  }

  forget() {
    this.stop();
    this.check = null;
    this.onChange();
  }

  #discard(engine) {
    engine?.stop();
    if (this.#engine === engine) this.#engine = null;
  }

  async #call(engine, check) {
    const onEvent = (event) => {
      record(check, event);
      this.onChange();
    };
    const { version, cannotReplay } = await engine.ready;
    this.version = version;
    onEvent({ cannotReplay, progress: { text: "checking the certificate and the weights" } });

    const { model, base, ...options } = check.inputs;
    const basePath = base && (base.isFile ? `base/${base.name}` : "base");
    const folders = { model: model.entries, ...(base && { base: base.entries }) };
    return engine.call(
      "web.python.entry:verify",
      { ...options, folder: "model", base: basePath },
      { folders, onEvent },
    );
  }
}
