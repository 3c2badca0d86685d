// The one search box: a combobox over `explorer_search`, which knows blocks, extrinsics, accounts, tasks and disputes, and
// over the referenda.

import { h, patch } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { diagnoseAddress } from "../lib/addresses.js";
import { accountsNamed } from "../lib/known_accounts.js";
import { NO_INDEX, UNKNOWN } from "../lib/rpc.js";

const DEBOUNCE_MS = 140;

/** Where a result leads. */
export const resultHref = ({ kind, id }) => ui.href(kind, id);

/** Guess results from a query's format, for nodes without an index. */
function guessResults(query) {
  const text = query.trim();
  if (/^#?\d{1,15}$/.test(text)) return [{ kind: "block", id: text.replace("#", ""), label: `block ${text}` }];
  if (/^5[1-9A-HJ-NP-Za-km-z]{46,47}$/.test(text)) return [{ kind: "account", id: text, label: text }];
  const match = /^(?:0x)?([0-9a-f]{64})$/i.exec(text);
  if (!match) return [];
  const id = `0x${match[1].toLowerCase()}`;
  return [
    { kind: "block", id, label: "as a block" },
    { kind: "task", id, label: "as a task" },
  ];
}

/** The referendum of a number. `explorer_search` keeps to the kinds that it has always answered with. */
async function findReferendum(rpc, query) {
  const [, number] = /^#?(\d{1,15})$/.exec(query.trim()) ?? [];
  const found = number && (await rpc.call("governance_referendum", [Number(number)]).catch(() => null));
  return found ? [{ kind: "referendum", id: number, label: `referendum ${number}, ${found.status}` }] : [];
}

/** The results for a query, best first. */
export async function findResults(rpc, query) {
  if (!query.trim()) return [];
  try {
    const requests = [rpc.call("explorer_search", [query.trim().slice(0, 200)]), findReferendum(rpc, query)];
    return [accountsNamed(query), ...(await Promise.all(requests))].flat();
  } catch (error) {
    if (diagnoseAddress(query) && [NO_INDEX, UNKNOWN].includes(error.code)) return [];
    if (error.code === UNKNOWN) {
      const results = [...accountsNamed(query), ...(await findReferendum(rpc, query))];
      if (results.length) return results;
    }
    if (error.code === NO_INDEX) return guessResults(query);
    throw error;
  }
}

export function mountSearch(container, rpc) {
  const state = { results: [], active: -1, asked: "", message: "", timer: null };
  const input = h("input", {
    id: "search-input",
    type: "text",
    role: "combobox",
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    placeholder: "Search a hash, number, address or task name",
    "aria-label": "Search",
    "aria-expanded": "false",
    "aria-controls": "search-results",
    "aria-autocomplete": "list",
    enterkeyhint: "search",
    maxlength: 200,
    on: { input: onInput, keydown: onKey, focus: onInput, blur: () => setTimeout(close, 150) },
  });
  const list = h("ul", { id: "search-results", role: "listbox", "aria-label": "Results", hidden: true });
  container.append(
    h(
      "form",
      { role: "search", on: { submit: (event) => event.preventDefault() } },
      ui.icon("M7 2.500a4.500 4.500 0 1 0 0 9 4.500 4.500 0 0 0 0-9zM10.500 10.500l3.500 3.500"),
      input,
      h("kbd", { class: "hide-narrow", "aria-hidden": "true" }, "/"),
      list,
    ),
  );

  function close() {
    state.active = -1;
    list.hidden = true;
    input.setAttribute("aria-expanded", "false");
    input.removeAttribute("aria-activedescendant");
  }

  function open(result) {
    clearTimeout(state.timer);
    input.value = "";
    state.results = [];
    close();
    input.blur();
    location.hash = resultHref(result);
  }

  function draw() {
    const item = (result, index) =>
      h(
        "li",
        {
          id: `result-${index}`,
          role: "option",
          "aria-selected": index === state.active ? "true" : "false",
          on: {
            mousedown: (event) => {
              event.preventDefault();
              open(result);
            },
          },
        },
        h("span", { class: "kind" }, result.kind),
        h("span", { class: "label" }, h("bdi", {}, format.sanitize(result.label || result.id, 90))),
      );
    const rows = state.results.map(item);
    if (!rows.length && state.message) rows.push(h("li", { class: "none", role: "presentation" }, state.message));
    patch(list, rows, true);
    list.hidden = !rows.length || document.activeElement !== input;
    input.setAttribute("aria-expanded", String(!list.hidden));
    if (state.active >= 0) input.setAttribute("aria-activedescendant", `result-${state.active}`);
    else input.removeAttribute("aria-activedescendant");
    list.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" });
  }

  async function runQuery() {
    const query = input.value;
    state.asked = query;
    try {
      const results = await findResults(rpc, query);
      if (state.asked !== query) return;
      state.results = results;
      state.message = query.trim() ? (diagnoseAddress(query)?.title ?? "Nothing found") : "";
    } catch (error) {
      if (state.asked !== query) return;
      state.results = [];
      state.message = format.sanitize(error.message, 120);
    }
    state.active = -1;
    draw();
  }

  function onInput() {
    clearTimeout(state.timer);
    state.timer = setTimeout(runQuery, DEBOUNCE_MS);
  }

  async function enter() {
    clearTimeout(state.timer);
    const query = input.value.trim();
    if (!query) return;
    if (state.active >= 0) return open(state.results[state.active]);
    // Query again even if a request is pending: Enter must never act on the results of an earlier text.
    await runQuery();
    if (input.value.trim() !== query) return undefined;
    if (state.results.length) open(state.results[0]);
    else {
      close();
      input.blur();
      location.hash = ui.href("search", query);
    }
  }

  function onKey(event) {
    const count = state.results.length;
    if (event.key === "Enter") enter();
    else if (event.key === "Escape") {
      if (list.hidden) input.blur();
      close();
    } else if ((event.key === "ArrowDown" || event.key === "ArrowUp") && count) {
      event.preventDefault();
      state.active =
        (state.active +
          (event.key === "ArrowDown" ? 1 : -1) +
          count +
          (state.active < 0 && event.key === "ArrowUp" ? 1 : 0)) %
        count;
      draw();
    }
  }
}
