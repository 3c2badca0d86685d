// A field that takes a folder.

import * as ui from "./explorer/components/common.js";
import { h, patch } from "./explorer/lib/dom.js";
import * as format from "./explorer/lib/format.js";
import { FolderError, readPicked } from "./folders.js";

const ICON_REMOVE = "M4 4l8 8M12 4l-8 8";
const UNREADABLE = "The browser could not read that folder. Use Choose, or copy the folder elsewhere first.";

export const folderName = ({ name }) => h("bdi", { class: "mono", translate: "no" }, format.sanitize(name, 120));

export function folderSize({ entries }) {
  const sizes = entries.filter(({ file }) => file).map(({ file }) => file.size);
  return `${format.count(sizes.length, "file")}, ${format.bytes(sizes.reduce((sum, size) => sum + size, 0))}`;
}

export class FolderField {
  folder = null;
  /** The promise of the latest choice, until it is read. */
  pending = null;
  #problem = "";

  /** `accept` returns the folder to use for a chosen one, or throws a `FolderError`. */
  constructor(id, { prompt, accept, onChange }) {
    Object.assign(this, { prompt, accept, onChange });
    this.element = document.getElementById(id);
    this.picker = document.getElementById(`${id}-picker`);
    this.picker.addEventListener("change", () => {
      const files = [...this.picker.files];
      this.picker.value = ""; // or choosing the same folder again would not read it again
      this.load(Promise.resolve(files).then(readPicked));
    });
    this.#draw();
  }

  /** Take the folder that a promise gives, unless the reader has chosen another by then. Returns whether it did. */
  async load(pending) {
    this.#set({ pending });
    const outcome = await pending.then(this.accept).then(
      (folder) => ({ folder }),
      (error) => ({ problem: error instanceof FolderError ? error.message : UNREADABLE }),
    );
    if (this.pending !== pending) return false;
    this.#set(outcome);
    return Boolean(this.folder);
  }

  /** Take the folder as it is now, where the browser allows that. */
  async refresh() {
    if (this.folder?.listAgain) await this.load(this.folder.listAgain());
  }

  clear() {
    this.#set({});
  }

  #set({ folder = null, pending = null, problem = "" }) {
    this.folder = folder;
    this.pending = pending;
    this.#problem = problem;
    this.#draw();
    this.onChange();
  }

  #draw() {
    const { folder, element } = this;
    const content = folder
      ? [h("p", {}, folderName(folder)), h("p", { class: "dim small" }, folderSize(folder))]
      : h("p", { class: "dim" }, this.pending ? "Reading …" : this.prompt);
    const remove = () => {
      this.clear();
      element.querySelector("button").focus();
    };
    const parts = [
      h("div", { role: "status" }, content),
      h("button", { type: "button", on: { click: () => this.picker.click() } }, "Choose"),
      folder &&
        h(
          "button",
          { type: "button", class: "tool", "aria-label": "Remove", on: { click: remove } },
          ui.icon(ICON_REMOVE),
        ),
      this.#problem &&
        h("p", { class: "bad-text small", role: "alert", translate: "no" }, format.sanitize(this.#problem)),
    ];
    element.classList.toggle("filled", Boolean(folder));
    element.setAttribute("aria-busy", Boolean(this.pending));
    patch(element, parts.filter(Boolean));
  }
}
