// The reader's inputs: two folders, and the command's options.

import { FolderField } from "./folder_field.js";
import { fetchExample, findBase, findModel, readDropped, shareWeights } from "./folders.js";

const byId = (id) => document.getElementById(id);
const readLines = (id) =>
  byId(id)
    .value.split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
const readGenesis = () =>
  byId("genesis")
    .value.trim()
    .toLowerCase()
    .replace(/^(0x)?(?=.)/, "0x");

const CHOOSE_AGAIN =
  "Choose the folder again, so that the page sees it as it is now. If you drop it instead, each check reads it again.";

export class Form {
  /** The latest model, which outlasts an empty field. */
  #model = null;
  #checkedModel = null;
  #needsBase = false;

  constructor({ onChange, onSubmit, onExample }) {
    const changed = () => {
      byId("problem").textContent = "";
      byId("verify").hidden = !readGenesis(); // without a chain, only a replay shows anything
      onChange();
    };
    const modelChanged = () => {
      if (this.model.folder) this.#adopt(this.model.folder);
      changed();
    };
    this.model = new FolderField("model", {
      prompt: "Drop the folder that has certificate.json",
      accept: findModel,
      onChange: modelChanged,
    });
    this.base = new FolderField("base", {
      prompt: "Drop its folder, or a safetensors file",
      accept: findBase,
      onChange: changed,
    });
    byId("form").addEventListener("input", changed);
    byId("form").addEventListener("submit", (event) => {
      event.preventDefault();
      onSubmit(event.submitter === byId("replay"));
    });
    byId("example").addEventListener("click", onExample);
    this.#acceptDrops();
  }

  /** What the reader has accepted holds for one model, not for the next. */
  #adopt(model) {
    const previous = this.#model;
    this.#model = model;
    if (!previous || (previous.name === model.name && shareWeights(previous, model))) return;
    byId("allow").value = "";
    byId("accept").value = "";
    this.#needsBase = false;
  }

  /** Show the field that a report asks the reader to change, if it names one. */
  reveal(id) {
    this.#needsBase = id === "base";
    if (id) byId(id).closest("details")?.setAttribute("open", "");
  }

  lock(isLocked) {
    byId("inputs").disabled = isLocked;
  }

  selectAllSegments() {
    byId("segments").value = "";
  }

  /** Returns whether the example has loaded. */
  loadExample() {
    byId("genesis").value = ""; // it was trained without a chain
    this.base.clear();
    this.selectAllSegments();
    return this.model.load(fetchExample());
  }

  /** The inputs of a check, or null after showing what is wrong with them. */
  async read(withReplay) {
    await Promise.all([this.model.refresh(), this.base.refresh()]);
    const refuse = (selector, problem) => {
      byId("problem").textContent = problem;
      document.querySelector(selector).focus();
      return null;
    };
    const genesis = readGenesis();
    const replay = withReplay ? byId("segments").value.trim() || "all" : "";
    if (this.model.pending || this.base.pending) return refuse("#replay", "A folder is still being read.");
    if (!this.model.folder) return refuse("#model button", "Choose the model's folder.");
    if (genesis && !/^0x[0-9a-f]{64}$/.test(genesis)) {
      byId("chain").open = true;
      return refuse("#genesis", "A genesis hash is 0x and 64 hex digits.");
    }
    if (replay && !/^(all|[1-9]\d{0,8})$/.test(replay)) {
      byId("options").open = true;
      return refuse("#segments", "Enter a positive number of segments, or all.");
    }
    const base = replay ? this.base.folder : null;
    // The report would count the publisher's tensors as the reader's.
    if (base && shareWeights(this.model.folder, base))
      return refuse("#base button", "That base has files of the model's own folder. Choose only the base, or none.");
    const model = this.model.folder;
    if (model === this.#checkedModel && !model.isExample) return refuse("#model button", CHOOSE_AGAIN);
    this.#checkedModel = model;
    return { model, base, genesis, replay, allow: readLines("allow"), accept: readLines("accept") };
  }

  /** All of the page takes a model, except the base's field, and the result once that has asked for a base. */
  #acceptDrops() {
    const highlight = (target) => {
      for (const field of [this.model, this.base]) field.element.classList.toggle("targeted", field === target);
    };
    const claim = (event) => {
      if (!event.dataTransfer.types.includes("Files")) return null;
      event.preventDefault(); // or the browser would leave the page, to show the folder
      const isLocked = byId("inputs").disabled;
      event.dataTransfer.dropEffect = isLocked ? "none" : "copy";
      if (isLocked) return null;
      const isAnswer = this.#needsBase && byId("output").contains(event.target);
      return isAnswer || this.base.element.parentElement.contains(event.target) ? this.base : this.model;
    };
    for (const type of ["dragenter", "dragover"]) addEventListener(type, (event) => highlight(claim(event)));
    addEventListener("dragleave", () => highlight(null));
    addEventListener("drop", (event) => {
      highlight(null);
      claim(event)?.load(readDropped(event.dataTransfer));
    });
  }
}
