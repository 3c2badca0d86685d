// Components shared by all pages: links, amounts, times, badges, tables and notices.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { nameOf } from "../lib/known_accounts.js";
import { PAYMENT_ROLE } from "../lib/labels.js";

export const href = (...path) => "#/" + path.map((part) => encodeURIComponent(String(part))).join("/");

// --- copying

const ICON_COPY = "M5.5 5.5v-3h8v8h-3M2.5 5.5h8v8h-8z";

/** A stroked 16 x 16 icon. */
export const icon = (path, size = 14) =>
  svg(
    "svg",
    { class: "icon", viewBox: "0 0 16 16", width: size, height: size, "aria-hidden": "true" },
    svg("path", { d: path }),
  );

export function announce(text) {
  const region = document.getElementById("announcer");
  region.textContent = "";
  requestAnimationFrame(() => (region.textContent = text));
}

async function writeClipboard(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // Without a secure context (a node reached by plain http on another machine) only the old way works.
  const area = h("textarea", { class: "offscreen", "aria-hidden": "true" });
  area.value = text;
  document.body.append(area);
  area.select();
  const done = document.execCommand("copy");
  area.remove();
  if (!done) throw new Error("the browser refused");
  return undefined;
}

export function copyButton(text, what) {
  const copy = async (event) => {
    event.preventDefault();
    event.stopPropagation();
    const button = event.currentTarget;
    try {
      await writeClipboard(String(text));
      button.dataset.copied = "";
      announce(`${what} copied`);
      setTimeout(() => delete button.dataset.copied, 1200);
    } catch {
      announce("copying failed");
    }
  };
  return h(
    "button",
    { type: "button", class: "copy", "aria-label": `Copy ${what}`, title: `Copy ${what}`, on: { click: copy } },
    icon(ICON_COPY),
  );
}

/** A command to copy. Its lines break between words, not after an option's hyphens. */
export function command(text, what) {
  const words = text.split(" ").map((word, index) => [index ? " " : "", h("span", {}, word)]);
  return h("p", { class: "command" }, h("code", { class: "mono" }, words), copyButton(text, what));
}

// --- links to things

const mono = (text, full) => h("span", { class: "mono", title: full === text ? null : full }, text);

/** A hash, shortened; `to` makes it a link, `copy` names what the button copies, `full` shows all of it. */
export function hash(value, { to = null, copy = null, full = false } = {}) {
  if (value === null || value === undefined) return h("span", { class: "dim" }, "–");
  const text = format.sanitize(value, 200);
  const shown = mono(full ? text : format.shortHash(text), text);
  const body = to ? h("a", { href: to }, shown) : shown;
  return copy ? h("span", { class: full ? "copyable wrap" : "copyable" }, body, copyButton(value, copy)) : body;
}

/** An icon derived from an address, to distinguish accounts at a glance. */
function identicon(address) {
  let state = 2166136261;
  for (const letter of address) state = Math.imul(state ^ letter.codePointAt(0), 16777619) >>> 0;
  const cells = [];
  for (let column = 0; column < 3; column++) {
    for (let row = 0; row < 5; row++) {
      state = Math.imul(state ^ (state >>> 13), 1540483477) >>> 0;
      if (!((state >>> 16) & 1)) continue;
      for (const x of new Set([column, 4 - column])) cells.push(`M${x} ${row}h1v1h-1z`);
    }
  }
  return svg(
    "svg",
    { class: "identicon", viewBox: "0 0 5 5", width: 11, height: 11, "aria-hidden": "true" },
    svg("path", { d: cells.join("") || "M2 2h1v1h-1z" }),
  );
}

export function account(value, { copy = false, full = false, link = true } = {}) {
  if (value === null || value === undefined) return h("span", { class: "dim" }, "–");
  const text = format.sanitize(value, 100);
  const name = nameOf(value);
  const shown =
    name && !full
      ? h("span", { class: "name", title: text }, name)
      : mono(full ? text : format.shortAccount(text), text);
  const inner = [identicon(text), shown];
  const body = link
    ? h("a", { class: "account", href: href("account", value) }, inner)
    : h("span", { class: "account" }, inner);
  const extra = name && full ? h("span", { class: "dim" }, ` ${name}`) : null;
  return copy
    ? h("span", { class: full ? "copyable wrap" : "copyable" }, body, extra, copyButton(value, "address"))
    : [body, extra];
}

export const block = (height) =>
  height === null || height === undefined
    ? h("span", { class: "dim" }, "–")
    : h("a", { class: "num", href: href("block", Number(height)) }, format.grouped(Number(height)));

export const task = (id, options = {}) => hash(id, { to: href("task", id), ...options });
/** A task's name, which is untrusted text. */
export const taskName = (name) => h("bdi", { class: "task-name" }, format.sanitize(name, 48));
export const dispute = (id) => h("a", { class: "num", href: href("dispute", id) }, `#${id}`);
export const referendum = (id) => h("a", { class: "num", href: href("referendum", id) }, `#${id}`);
/** The page of an item of a block's body. The node finds only signed ones by their hash. */
export const extrinsicHref = ({ signer, hash: id, block, index }) =>
  href("extrinsic", signer === null ? `${Number(block)}-${index}` : id);
export const extrinsic = (id, options = {}) => hash(id, { to: href("extrinsic", id), ...options });

/** `{block, time}` as a link to the block with how long ago it was. */
export const blockAndTime = (at) =>
  at ? h("span", {}, "block ", block(at.block), " · ", time(at.time)) : h("span", { class: "dim" }, "–");

// --- values

/** An amount in SOLV, exact unless a `rounding` is given. Balances, stakes, bonds and transfers are never rounded. */
export function amount(units, { rounding = null, sign = false, unit = true } = {}) {
  if (units === null || units === undefined) return h("span", { class: "dim" }, "–");
  const text = rounding ? format.roundedTokens(units, rounding) : format.tokens(units);
  return h(
    "data",
    { class: "amount", value: units, title: `${format.tokens(units)} SOLV` },
    sign && !text.startsWith("−") ? "+" : "",
    text,
    unit ? h("span", { class: "unit" }, "\u202fSOLV") : null,
  );
}

/** A fee, a price or a statistic, without its insignificant decimals. The tooltip has the exact amount. */
export const roundedAmount = (units, rounding = "nearest") => amount(units, { rounding });

export function number(value, unit = "") {
  if (value === null || value === undefined) return h("span", { class: "dim" }, "–");
  return h(
    "span",
    { class: "num" },
    format.grouped(value),
    unit ? h("span", { class: "unit" }, `\u202f${unit}`) : null,
  );
}

/** Ascending integers, such as segments, as at most `limit` ranges. */
export function numberList(numbers = [], limit = 24) {
  const ranges = format.ranges(numbers.map(Number));
  return h("span", { class: "numbers" }, ranges.slice(0, limit).join(", "), ranges.length > limit ? " …" : "");
}

export function time(milliseconds, { both = false } = {}) {
  if (milliseconds === null || milliseconds === undefined) return h("span", { class: "dim" }, "time unknown");
  const exact = format.localTime(milliseconds);
  const relative = h(
    "time",
    { class: "num", datetime: format.isoTime(milliseconds), title: exact, "data-ago": milliseconds },
    format.ago(milliseconds),
  );
  return both
    ? h("span", {}, h("span", { class: "num" }, exact), h("span", { class: "dim" }, " · "), relative)
    : relative;
}

/** The finalized height and the block time, set by `lib/chain_head.js`. Deadlines count finalized blocks. */
export const finalityClock = { finalized: null, milliseconds: null };

/** From this time on, whole hours or days would hide too much: 47 hours are not "1 d". */
const LONG_WAIT_MS = 3_600_000;

/** A finalized height as a deadline: "block 245, in 3 min". */
export function deadline(height) {
  const left = finalityClock.finalized === null ? 0 : Number(height) - finalityClock.finalized;
  const time = left * finalityClock.milliseconds;
  const soon = time > 0 ? `, in ${time < LONG_WAIT_MS ? format.duration(time) : format.durationInWords(time)}` : "";
  return h(
    "span",
    { class: "until", title: left > 0 ? format.count(left, "finalized block") : null },
    "block ",
    h("span", { class: "num" }, format.grouped(Number(height))),
    soon ? h("span", { class: "dim" }, soon) : null,
  );
}

/** Update every relative time on the page. */
export function updateRelativeTimes(now = Date.now()) {
  for (const element of document.querySelectorAll("time[data-ago]")) {
    const text = format.ago(Number(element.dataset.ago), now);
    if (element.textContent !== text) element.textContent = text;
  }
}

/** A status label with an icon, so that it does not rely on colour alone. */
export function badge(state, tone = "plain", label = format.words(state)) {
  return h("span", { class: `badge ${tone}` }, label);
}

/** The badge of an enum member, from its table in `lib/labels.js`. */
export const enumBadge = (words, word) => badge(word, ...(Object.hasOwn(words, word) ? words[word] : []));

export const role = (name, title = null) => h("span", { class: "role", title }, format.words(name));

/** What somebody was paid for. */
export const paymentRole = (name) => role(name, PAYMENT_ROLE[name]);

/** A percentage as a bar, with a mark at the threshold. */
export const shareBar = (name, ratio, threshold, note) =>
  h(
    "div",
    { class: "votes", key: name },
    h("span", {}, name),
    h(
      "span",
      { class: "meter wide", role: "img", "aria-label": `${name}: ${ratio.toFixed(0)} percent` },
      h("span", { style: { width: `${ratio}%` } }),
      h("span", { class: "threshold", style: { left: `${threshold}%` } }),
    ),
    h("span", { class: "num dim" }, note),
  );

// --- structure

/** A section with a heading; `aside` stands at the right of it. */
export const section = (title, aside, ...children) =>
  h(
    "section",
    { class: "panel", key: `section-${title}` },
    h("div", { class: "panel-head" }, h("h2", {}, title), aside ? h("div", { class: "aside" }, aside) : null),
    children,
  );

/** Names and values; a null pair is left out. */
export function facts(pairs, kind = "") {
  const rows = pairs
    .filter(Boolean)
    .map(([name, value]) => h("div", { class: "fact", key: name }, h("dt", {}, name), h("dd", {}, value)));
  return h("dl", { class: `facts ${kind}` }, rows);
}

/**
 * A table. `columns`: {head, cell(row), num?, wide?, hide?}; on narrow screens columns with `hide` go. `key(row)`
 * identifies rows, so that an update moves rather than redraws them.
 */
export function table(caption, columns, rows, { key = null, empty = "Nothing here yet." } = {}) {
  if (rows.length === 0) return h("p", { class: "empty" }, empty);
  const kind = (column) =>
    [column.num && "right", column.hide && "hide-narrow", column.wide && "grow"].filter(Boolean).join(" ") || null;
  const head = h(
    "tr",
    {},
    columns.map((column) => h("th", { scope: "col", class: kind(column) }, column.head)),
  );
  const body = rows.map((row) =>
    h(
      "tr",
      { key: key?.(row) },
      columns.map((column) => h("td", { class: kind(column), "data-head": column.head }, column.cell(row))),
    ),
  );
  const scroller = { class: "scroller", tabindex: 0, role: "region", "aria-label": caption };
  return h(
    "div",
    scroller,
    h("table", {}, h("caption", { class: "offscreen" }, caption), h("thead", {}, head), h("tbody", {}, body)),
  );
}

const NARROW = matchMedia("(max-width: 640px)");

/** On a narrow screen, tighten each table that overflows. If it still overflows, show its rows as cards. */
export function fitTables() {
  let wide = [...document.querySelectorAll(".scroller")];
  for (const element of wide) element.classList.remove("tight", "stacked");
  for (const kind of NARROW.matches ? ["tight", "stacked"] : []) {
    wide = wide.filter((element) => element.scrollWidth > element.clientWidth + 1);
    for (const element of wide) element.classList.add(kind);
  }
}

/** A page's heading: its category, its title, and badges or links. */
export const heading = (kind, title, ...aside) =>
  h(
    "header",
    { class: "page-head" },
    h("p", { class: "kind" }, kind),
    h("div", { class: "title-row" }, h("h1", { tabindex: -1 }, title), aside),
  );

export const showMoreButton = (isLoading, onClick) =>
  h(
    "p",
    { class: "more" },
    h("button", { type: "button", disabled: isLoading, on: { click: onClick } }, isLoading ? "Loading …" : "Show more"),
  );

/** A message in place of content, such as an error. */
export const notice = (kind, title, ...body) =>
  h("div", { class: `notice ${kind}`, role: kind === "error" ? "alert" : null }, h("h2", {}, title), body);

export const noIndex = (what) =>
  notice(
    "plain",
    "This node has no index",
    h("p", {}, `${what} requires the block index. The rest of this page works without it.`),
    h("p", { class: "dim" }, "Restart the node with --index to build the index."),
  );

/** A row of metrics, each `[name, value, note]`. */
export const metrics = (items) =>
  h(
    "dl",
    { class: "figures" },
    items
      .filter(Boolean)
      .map(([name, value, note]) =>
        h(
          "div",
          { key: name },
          h("dt", {}, name),
          h("dd", {}, value, note ? h("span", { class: "note" }, note) : null),
        ),
      ),
  );
