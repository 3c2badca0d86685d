// CSV files (RFC 4180) that are safe to open in a spreadsheet, and their download.

import { h } from "./dom.js";
import { UNITS } from "./format.js";

/** Spreadsheets run a cell that starts so as a formula, even in quotes. Some accept full-width signs, too. */
const FORMULA = /^(\s*[=+\-@\uff1d\uff0b\uff0d\uff20]|[\t\r\n])/;
const REVOKE_AFTER_MS = 60_000;

/** Units as exact SOLV, in the plain notation that programs read: -1500000000n -> "-1.5". */
function decimal(units) {
  const size = units < 0n ? -units : units;
  const fraction = String(size % UNITS)
    .padStart(9, "0")
    .replace(/0+$/, "");
  return `${units < 0n ? "-" : ""}${size / UNITS}${fraction ? "." : ""}${fraction}`;
}

function cell(value) {
  if (value === null || value === undefined) return "";
  if (typeof value === "bigint") return decimal(value);
  if (typeof value === "number") return String(value);
  const text = FORMULA.test(value) ? `'${value}` : value;
  return `"${text.replaceAll('"', '""')}"`;
}

/** Rows as CSV. A BigInt is an amount in units, a number a number, and a string always text. */
export const csvText = (rows) => rows.map((row) => `${row.map(cell).join(",")}\r\n`).join("");

/**
 * A value as JSON in printable ASCII, which reads the same in every encoding and terminal. Semicolons are escaped, too:
 * where they are the list separator, a spreadsheet would start a new cell at one, and that cell could be a formula.
 */
export const jsonCell = (value) =>
  JSON.stringify(value).replace(/[^ -~]|;/g, (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, "0")}`);

export function saveCsv(name, rows) {
  const url = URL.createObjectURL(new Blob([csvText(rows)], { type: "text/csv" }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), REVOKE_AFTER_MS);
}
