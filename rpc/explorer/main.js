// The application shell: routing, loading and reloading of pages, and error states.

import { h, patch } from "./lib/dom.js";
import * as format from "./lib/format.js";
import * as ui from "./components/common.js";
import { updateRelativeTimes } from "./components/common.js";
import { Rpc, RpcError, NodeDown, NO_INDEX, UNKNOWN, isUnknown } from "./lib/rpc.js";
import { ChainHead } from "./lib/chain_head.js";
import { mountFrame, showConnection, markSection } from "./components/frame.js";
import { nodeDown, originRefused } from "./components/connection_errors.js";
import { mountSearch } from "./components/search.js";
import { overviewPage } from "./pages/overview.js";
import { blocksPage, blockPage } from "./pages/blocks.js";
import { extrinsicsPage, extrinsicPage } from "./pages/extrinsics.js";
import { eventsPage } from "./pages/events.js";
import { accountPage } from "./pages/account.js";
import { validatorsPage } from "./pages/validators.js";
import { workersPage, workerPage } from "./pages/workers.js";
import { tasksPage } from "./pages/tasks.js";
import { taskPage } from "./pages/task.js";
import { comparePage } from "./pages/compare.js";
import { programPage } from "./pages/program.js";
import { holdersPage, placementPage } from "./pages/holders.js";
import { jackpotsPage } from "./pages/jackpots.js";
import { disputesPage } from "./pages/disputes.js";
import { disputePage } from "./pages/dispute.js";
import { governancePage, referendumPage } from "./pages/governance.js";
import { searchPage } from "./pages/search.js";
import { faucetPage, joinPage } from "./pages/faucet.js";
import { sendPage } from "./pages/send.js";

/** The first segment of a route -> its pages. */
const PAGES = {
  "": { withoutParameter: overviewPage },
  blocks: { withoutParameter: blocksPage },
  block: { withParameter: blockPage },
  extrinsics: { withoutParameter: extrinsicsPage },
  extrinsic: { withParameter: extrinsicPage },
  events: { withoutParameter: eventsPage, withParameter: eventsPage },
  account: { withParameter: accountPage },
  validators: { withoutParameter: validatorsPage },
  workers: { withoutParameter: workersPage, withParameter: workersPage },
  worker: { withParameter: workerPage },
  tasks: { withoutParameter: tasksPage, withParameter: tasksPage },
  task: { withParameter: taskPage },
  compare: { withoutParameter: comparePage, withParameter: comparePage },
  program: { withParameter: programPage },
  disputes: { withoutParameter: disputesPage, withParameter: disputesPage },
  dispute: { withParameter: disputePage },
  holders: { withoutParameter: holdersPage },
  placement: { withParameter: placementPage },
  jackpots: { withoutParameter: jackpotsPage },
  governance: { withoutParameter: governancePage },
  referendum: { withParameter: referendumPage },
  search: { withParameter: searchPage },
  send: { withoutParameter: sendPage, withParameter: sendPage },
  faucet: { withoutParameter: faucetPage, withParameter: faucetPage },
  join: { withParameter: joinPage },
};

const SKELETON_AFTER_MS = 150;
const MIN_RELOAD_MS = 600;
const main = document.getElementById("main");

const rpc = new Rpc();
const chainHead = new ChainHead(rpc);

/** The state of an open page, and its access to the node. It lives until the user navigates away. */
class PageContext {
  constructor(page, parameter) {
    this.page = page;
    this.parameter = parameter;
    this.rpc = rpc;
    this.chainHead = chainHead;
    this.state = {};
    this.cleanups = [];
    this.data = undefined;
    this.isShown = false;
    this.isEnded = false;
    this.lastLoad = -Infinity;
  }

  call(method, params) {
    return rpc.call(method, params);
  }

  /** Call a method that needs the block index. Returns null if the node has none. */
  async callIndexed(method, params) {
    try {
      return await rpc.call(method, params);
    } catch (error) {
      if (error instanceof RpcError && error.code === NO_INDEX) return null;
      throw error;
    }
  }

  onEnd(cleanup) {
    this.cleanups.push(cleanup);
  }

  onBlock(handler) {
    this.onEnd(chainHead.onBlock(handler));
  }

  subscribe(method, params, handler) {
    this.onEnd(rpc.subscribe(method, params, (result) => !this.isEnded && handler(result)));
  }

  end() {
    this.isEnded = true;
    clearTimeout(this.timer);
    this.cleanups.forEach((cleanup) => cleanup());
  }

  /** Schedule a reload. Loads never overlap, and are `MIN_RELOAD_MS` apart. */
  reload() {
    if (this.isEnded || this.timer) return;
    const wait = this.isLoading ? MIN_RELOAD_MS : Math.max(0, this.lastLoad + MIN_RELOAD_MS - performance.now());
    this.timer = setTimeout(() => {
      this.timer = undefined;
      if (this.isLoading) this.reload();
      else this.load();
    }, wait);
  }

  /** Load again within some time, even if no block arrives. */
  reloadAfter(milliseconds) {
    const due = performance.now() + milliseconds;
    if (this.reloadDue <= due) return;
    this.reloadDue = due;
    clearTimeout(this.laterTimer);
    this.laterTimer = setTimeout(() => {
      this.reloadDue = undefined;
      this.reload();
    }, milliseconds);
  }

  async load() {
    this.isLoading = true;
    try {
      const data = await this.page.load(this, this.parameter);
      if (this.isEnded) return;
      this.data = data;
      this.draw();
    } catch (error) {
      if (!this.isEnded) this.fail(error);
    } finally {
      this.isLoading = false;
      this.lastLoad = performance.now();
    }
  }

  /** Render the loaded data. Pages also call this when their own state changes. */
  draw() {
    if (this.isEnded || this.data === undefined) return;
    const isFirst = !this.isShown;
    const content =
      this.data === null ? this.page.notFound(this.parameter) : this.page.view(this.data, this, this.parameter);
    // An update keeps what the reader has typed or opened, which must not pass to another page.
    if (isFirst) main.replaceChildren();
    show([content].flat(), isFirst);
    this.isShown = true;
    main.removeAttribute("aria-busy");
    document.title = `${this.data === null ? "Not found" : this.page.title(this.data, this.parameter)} · Solvent`;
    updateRelativeTimes();
    if (isFirst) this.restoreFocusAndScroll();
  }

  restoreFocusAndScroll() {
    if (document.activeElement === document.body || main.contains(document.activeElement)) {
      if (arrivedByLink) main.querySelector("h1")?.focus({ preventScroll: true });
    }
    if (arrivedByLink) scrollTo(0, scrollPositions.get(location.hash) ?? 0);
    this.page.arrived?.(this, this.parameter);
  }

  fail(error) {
    if (error instanceof NodeDown) {
      // What is on screen stays, with the banner above it; the connection's return reloads it.
      if (this.data === undefined) showUnreachable();
      return;
    }
    if (error.code === UNKNOWN) show(this.page.partialView?.(error) ?? unavailablePage(error), true);
    else if (isUnknown(error)) show([this.page.notFound(this.parameter)].flat(), true);
    else if (error.code === NO_INDEX)
      show(
        [
          ui.heading("No index", this.page.indexedFeature ?? "This page"),
          ui.noIndex(this.page.indexedFeature ?? "This page"),
        ],
        true,
      );
    else
      show(
        errorPage(error, () => this.load()),
        true,
      );
    if (!(error instanceof RpcError)) console.error(error);
    this.isShown = false;
    main.removeAttribute("aria-busy");
  }
}

function show(nodes, isNew) {
  patch(main, nodes, isNew);
  ui.fitTables();
}

function showUnreachable() {
  show(rpc.isRefused ? originRefused() : nodeDown(rpc), true);
  context.isShown = false;
}

const skeleton = () => [
  h(
    "div",
    { class: "skeleton", "aria-hidden": "true" },
    [60, 100, 100, 90, 100, 80].map((width) => h("span", { style: { width: `${width}%` } })),
  ),
  h("p", { class: "offscreen" }, "Loading"),
];

const errorPage = (error, retry) => [
  ui.heading("Error", "This page could not be loaded"),
  ui.notice(
    "error",
    error instanceof RpcError ? `The node returned an error: ${error.message}` : "The page failed to render",
    h("p", {}, error instanceof RpcError ? `JSON-RPC error ${error.code}.` : String(error)),
    h("p", {}, h("button", { type: "button", on: { click: retry } }, "Try again")),
  ),
];

/** For something that may exist, but that the node has pruned or never had. */
const unavailablePage = (error) => [
  ui.heading("History", "Not available on this node"),
  ui.notice("plain", "The node reports", h("p", { class: "wrap" }, format.sanitize(error.message, 400))),
];

const notFoundPage = {
  name: "nowhere",
  load: async () => ({}),
  view: () => [
    ui.heading("Not found", "There is no such page"),
    ui.notice("plain", "Check the URL", h("p", {}, h("a", { href: "#/" }, "Back to the overview"))),
  ],
  title: () => "Not found",
};

// --- routing

let context = null;
let arrivedByLink = false;
const scrollPositions = new Map();
let isTraversal = false;

function parseRoute() {
  const [section = "", ...rest] = location.hash.replace(/^#\/?/, "").split("/");
  const page = PAGES[section];
  if (!page) return [notFoundPage, null, ""];
  try {
    const parameter = rest.length ? decodeURIComponent(rest.join("/")) : null;
    return [
      (parameter === null || parameter === "" ? page.withoutParameter : page.withParameter) ?? notFoundPage,
      parameter || null,
      section,
    ];
  } catch {
    return [notFoundPage, null, ""];
  }
}

function navigate() {
  if (location.hash === "#main") {
    main.querySelector("h1")?.focus();
    return;
  }
  const [page, parameter, section] = parseRoute();
  if (!isTraversal) scrollPositions.delete(location.hash);
  isTraversal = false;
  context?.end();
  context = new PageContext(page, parameter);
  markSection(section);
  const current = context;
  main.setAttribute("aria-busy", "true");
  setTimeout(() => {
    if (current === context && current.data === undefined && current.isLoading) show(skeleton(), true);
  }, SKELETON_AFTER_MS);
  page.watch?.(context, parameter);
  context.load();
}

document.getElementById("skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.querySelector("h1")?.focus();
});
addEventListener("resize", ui.fitTables);
main.addEventListener("toggle", ui.fitTables, true);
addEventListener("popstate", () => (isTraversal = true));
addEventListener("scroll", () => scrollPositions.set(location.hash, scrollY), { passive: true });
addEventListener("click", (event) => {
  if (event.target.closest?.("a[href^='#/']")) isTraversal = false;
});
addEventListener("hashchange", () => {
  arrivedByLink = true;
  navigate();
});
rpc.addEventListener("state", () => {
  showConnection(rpc, chainHead);
  if (rpc.state === "polling" || rpc.state === "live") context?.reload();
});
rpc.addEventListener("refusal", () => {
  showConnection(rpc, chainHead);
  if (rpc.state === "down" && (rpc.isRefused || context.data === undefined)) showUnreachable();
});
rpc.addEventListener("restored", () => context?.reload());
chainHead.addEventListener("lag", () => context?.reload());
chainHead.addEventListener("change", () => showConnection(rpc, chainHead));
setInterval(() => {
  updateRelativeTimes();
  showConnection(rpc, chainHead);
}, 1000);

mountFrame(rpc, chainHead);
mountSearch(document.getElementById("search"), rpc);
navigate();
