// The frame around every page: sections, connection, theme, keyboard shortcuts, footer.

import { h, svg, patch } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import * as coverage from "./coverage.js";
import { themeButton } from "./theme_button.js";

const SECTIONS = [
  ["", "Overview", "o"],
  ["tasks", "Tasks", "t"],
  ["disputes", "Disputes", "d"],
  ["workers", "Workers", "w"],
  ["jackpots", "Jackpots", "j"],
  ["holders", "Holders", "h"],
  ["blocks", "Blocks", "b"],
  ["extrinsics", "Extrinsics", "x"],
  ["events", "Events", "e"],
  ["validators", "Validators", "v"],
  ["governance", "Governance", "c"],
  ["send", "Send", "s"],
];
const PARENTS = {
  block: "blocks",
  extrinsic: "extrinsics",
  task: "tasks",
  compare: "tasks",
  program: "tasks",
  dispute: "disputes",
  worker: "workers",
  placement: "holders",
  referendum: "governance",
};

const helpButton = () =>
  h(
    "button",
    {
      type: "button",
      class: "tool hide-narrow",
      "aria-label": "Keyboard shortcuts",
      title: "Keyboard shortcuts (?)",
      on: { click: showHelp },
    },
    "?",
  );

let connection = null;

function drawTools() {
  patch(document.getElementById("tools"), [connectionStatus(), helpButton(), themeButton(drawTools)]);
}

function connectionStatus() {
  if (!connection) return h("span", { class: "connection" });
  const { rpc, chainHead } = connection;
  const words = {
    connecting: "connecting",
    live: "live",
    polling: "polling",
    down: rpc.isRefused ? "refused" : "node down",
  };
  const titles = {
    connecting: "Connecting to the node",
    live: "Live over a WebSocket",
    polling: "The node is reachable over HTTP only; polling every 3 s",
    down: `The node ${rpc.isRefused ? "refuses this page" : "is not responding"}; retrying automatically`,
  };
  const lag = rpc.state === "down" ? null : coverage.findLag();
  const best = chainHead.best
    ? h(
        "a",
        { class: "height num", href: ui.href("block", chainHead.best.number) },
        `#${format.grouped(chainHead.best.number)}`,
      )
    : null;
  return h(
    "span",
    { class: `connection ${lag ? "behind" : rpc.state}`, title: lag?.text ?? titles[rpc.state] },
    h("span", { class: "dot", "aria-hidden": "true" }),
    h("span", { class: "connection-word" }, lag?.word ?? words[rpc.state]),
    best,
  );
}

/** Show the state of the connection in the header and, while the node is down or behind, in a banner. */
export function showConnection(rpc, chainHead) {
  connection = { rpc, chainHead };
  drawTools();
  const banner = document.getElementById("banner");
  const isDown = rpc.state === "down" && !rpc.isRefused;
  const lag = rpc.state === "down" ? null : coverage.findLag();
  const isShown = isDown || lag !== null;
  if (banner.hidden === isShown) banner.hidden = !isShown;
  banner.classList.toggle("behind", lag !== null);
  if (lag) patch(banner, [h("span", {}, lag.text)]);
  if (!isDown) return;
  const wait = Math.max(0, Math.ceil((rpc.retryAt - performance.now()) / 1000));
  const last = chainHead.best ? ` Showing data as of block #${chainHead.best.number}.` : "";
  patch(banner, [
    h("span", {}, "The node is not responding.", last),
    h(
      "button",
      { type: "button", on: { click: () => rpc.hurry() } },
      wait ? `Retry now (next attempt in ${wait}\u202fs)` : "Retrying …",
    ),
  ]);
}

export function markSection(first) {
  const name = PARENTS[first] ?? first;
  for (const link of document.querySelectorAll("#nav a")) {
    if (link.dataset.section === name) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  // On a phone the sections scroll sideways: the chosen one comes to the middle.
  const [nav, current] = [document.getElementById("nav"), document.querySelector("#nav a[aria-current]")];
  if (current) nav.scrollLeft = current.offsetLeft - (nav.clientWidth - current.offsetWidth) / 2;
}

// --- keyboard

let prefixKeyTime = -Infinity;

function isTyping(target) {
  return target.closest?.("input:not([type=range]), textarea, select, [contenteditable]");
}

function onKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event.target)) return;
  if (event.key === "/") {
    event.preventDefault();
    const box = document.getElementById("search-input");
    box.focus();
    box.select();
  } else if (event.key === "?") showHelp();
  else if (event.key === "g") prefixKeyTime = performance.now();
  else if (performance.now() - prefixKeyTime < 1200) {
    prefixKeyTime = -Infinity;
    const section = SECTIONS.find(([, , key]) => key === event.key);
    if (section) location.hash = `#/${section[0]}`;
  } else if (event.key === "[" || event.key === "]")
    document.querySelector(event.key === "[" ? "a[rel=prev]" : "a[rel=next]")?.click();
}

function showHelp() {
  const rows = [
    ["/", "search"],
    ...SECTIONS.map(([, name, key]) => [`g ${key}`, name.toLowerCase()]),
    ["[ ]", "previous, next block, dispute or task"],
    ["?", "this help"],
    ["Esc", "close"],
  ];
  const keys = (text) => text.split(" ").map((key) => h("kbd", {}, key));
  const dialog = h(
    "dialog",
    { class: "help", "aria-labelledby": "help-title" },
    h("h2", { id: "help-title" }, "Keyboard shortcuts"),
    h(
      "dl",
      { class: "facts" },
      rows.map(([key, what]) => h("div", { class: "fact" }, h("dt", {}, keys(key)), h("dd", {}, what))),
    ),
    h(
      "p",
      { class: "close" },
      h("button", { type: "button", autofocus: true, on: { click: () => dialog.close() } }, "Close"),
    ),
  );
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

export function mountFrame(rpc, chainHead) {
  const link = ([path, name]) => h("a", { href: `#/${path}`, "data-section": path }, name);
  const [row, faucet] = [h("div", { class: "nav-row" }, SECTIONS.map(link)), link(["faucet", "Faucet"])];
  faucet.hidden = true;
  row.append(faucet);
  document.getElementById("nav").append(row);
  chainHead.addEventListener("change", () => (faucet.hidden = !chainHead.statistics?.hasFaucet));
  showConnection(rpc, chainHead);
  addEventListener("keydown", onKey);
  chainHead.addEventListener("change", () => drawFooter(chainHead));
  drawFooter(chainHead);
}

function drawFooter(chainHead) {
  const statistics = chainHead.statistics;
  patch(
    document.getElementById("foot"),
    [
      h(
        "span",
        {},
        statistics
          ? [format.sanitize(statistics.chain, 60), " · version ", format.sanitize(statistics.version, 30)]
          : "Solvent",
      ),
      statistics ? h("span", {}, "genesis ", ui.hash(statistics.genesisHash, { copy: "genesis hash" })) : null,
      h("span", {}, "All data comes from this node, over JSON-RPC."),
    ].filter(Boolean),
  );
}

export const chevron = (rel, to, label) =>
  h(
    "a",
    { class: "step", rel, href: to, "aria-label": label, title: `${label} (${rel === "prev" ? "[" : "]"})` },
    svg(
      "svg",
      { class: "icon", viewBox: "0 0 16 16", width: 14, height: 14, "aria-hidden": "true" },
      svg("path", { d: rel === "prev" ? "M10 3 5 8l5 5" : "M6 3l5 5-5 5" }),
    ),
  );
