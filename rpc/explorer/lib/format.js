// Formatting of numbers, times and hashes. Amounts and gas arrive as decimal strings and stay exact (BigInt).

export const UNITS = 1_000_000_000n;
const MINUS = "−";

const toBigInt = (value) => {
  try {
    return BigInt(value);
  } catch {
    return null;
  }
};

/** 1234567 -> "1 234 567", with thin spaces, which do not read as a decimal mark in any language. */
export function grouped(value) {
  const text = String(value);
  const match = /^(-?)(\d+)$/.exec(text);
  if (!match || match[2].length < 5) return text.replace(/^-/, MINUS);
  return (match[1] ? MINUS : "") + match[2].replace(/\B(?=(\d{3})+$)/g, "\u202f");
}

/** Units to tokens, exact, without trailing zeros: "12345000000" -> "12.345". */
export function tokens(units) {
  const whole = toBigInt(units);
  if (whole === null) return String(units);
  const size = whole < 0n ? -whole : whole;
  const fraction = (size % UNITS).toString().padStart(9, "0").replace(/0+$/, "");
  return (whole < 0n ? MINUS : "") + grouped(size / UNITS) + (fraction ? "." + fraction : "");
}

const SIGNIFICANT_DIGITS = 4;
const DECIMALS = 9;

function roundTo(size, step, rounding) {
  const offset = { nearest: step / 2n, up: step - 1n, down: 0n }[rounding];
  return ((size + offset) / step) * step;
}

/**
 * Units to tokens, as `show_amount` in Python: the true whole part, and at least four significant digits. Round "up" a
 * maximum cost, and "down" what is available.
 */
export function roundedTokens(units, rounding = "nearest") {
  const signed = toBigInt(units);
  if (signed === null) return String(units);
  const size = signed < 0n ? -signed : signed;
  const dropped = Math.min(Math.max(String(size).length - SIGNIFICANT_DIGITS, 0), DECIMALS);
  let step = 10n ** BigInt(dropped);
  // A carry would show 999 999.7 as 1 000 000, so keep more decimals until there is none.
  while (roundTo(size, step, rounding) / UNITS !== size / UNITS) step /= 10n;
  const rounded = roundTo(size, step, rounding);
  return tokens(signed < 0n ? -rounded : rounded);
}

/** Dispatch errors in whose messages every number is an amount in units. */
const ERRORS_WITH_AMOUNTS = /^(InsufficientBalance|KeepAlive|ExistentialDeposit|BondTooSmall|BondInUse|StakeTooSmall)$/;

/** As `mark_padded_amounts` in Python: a sealed runtime keeps four digits of an amount, and pads the rest with zeros. */
const markPaddedAmounts = (message) =>
  message.replace(/(\d[\d,]*)(\.\d+)? SOLV/g, (amount, whole) =>
    whole.replaceAll(",", "").length > SIGNIFICANT_DIGITS ? `about ${amount}` : amount,
  );

/** The message of a dispatch error. Its amounts in units become exact SOLV, because the signer chose them. */
export const errorText = ({ code, message }) =>
  markPaddedAmounts(String(message)).replace(
    ERRORS_WITH_AMOUNTS.test(code) ? /(\d+)(?: units)?/g : /(\d+) units(?! per)/g,
    (_, units) => `${tokens(units)} SOLV`,
  );

/** A large count in four characters or so: 1234567 -> "1.23 M". */
export function compact(value) {
  const number = Number(value);
  if (!Number.isFinite(number)) return String(value);
  for (const [size, suffix] of [
    [1e15, "P"],
    [1e12, "T"],
    [1e9, "G"],
    [1e6, "M"],
    [1e4, "k"],
  ]) {
    if (number >= size) return `${(number / (suffix === "k" ? 1e3 : size)).toPrecision(3)}\u202f${suffix}`;
  }
  return grouped(value);
}

export function bytes(size) {
  const number = Number(size);
  if (number < 1024) return `${number}\u202fB`;
  return number < 1048576 ? `${(number / 1024).toFixed(1)}\u202fKiB` : `${(number / 1048576).toFixed(1)}\u202fMiB`;
}

/** Weights are nanoseconds of a reference core. */
export function weight(nanoseconds) {
  const number = Number(nanoseconds);
  if (number < 1e6) return `${(number / 1e3).toFixed(0)}\u202fµs`;
  return number < 1e9 ? `${(number / 1e6).toPrecision(3)}\u202fms` : `${(number / 1e9).toPrecision(3)}\u202fs`;
}

export const shortHash = (hash, head = 8, tail = 6) => {
  const text = String(hash);
  return text.length <= head + tail + 4 ? text : `${text.slice(0, head + 2)}…${text.slice(-tail)}`;
};

export const shortAccount = (account) => {
  const text = String(account);
  return text.length <= 16 ? text : `${text.slice(0, 6)}…${text.slice(-6)}`;
};

/** A loss or another float that may be "NaN" or "Infinity". */
export function float(value, digits = 4) {
  if (value === null || value === undefined) return "–";
  if (typeof value === "string") return value.replace("-Infinity", "−∞").replace("Infinity", "∞");
  return Number(value).toPrecision(digits).replace(/^-/, MINUS);
}

export const percent = (parts, whole, digits = 1) => {
  const ratio = Number(whole) ? (100 * Number(parts)) / Number(whole) : 0;
  return `${ratio.toFixed(digits)}\u202f%`;
};

/** "3 blocks", "1 block". */
export const count = (number, singular, plural = `${singular}s`) =>
  `${grouped(number)} ${Number(number) === 1 ? singular : plural}`;

/** Ascending integers with their runs shortened: [0, 1, 2, 3, 7, 8] -> ["0–3", "7", "8"]. */
export function ranges(numbers) {
  const runs = [];
  for (const number of numbers) {
    if (runs.at(-1)?.at(-1) === number - 1) runs.at(-1).push(number);
    else runs.push([number]);
  }
  return runs.flatMap((run) => (run.length > 2 ? `${run[0]}–${run.at(-1)}` : run.map(String)));
}

const SHORT_TIME_UNITS = [
  [60, 1, "s"],
  [3600, 60, "min"],
  [86400, 3600, "h"],
  [Infinity, 86400, "d"],
];

export function duration(milliseconds) {
  const seconds = Math.max(0, Number(milliseconds) / 1000);
  if (seconds < 10) return `${seconds.toFixed(1)}\u202fs`;
  const [, size, unit] = SHORT_TIME_UNITS.find(([limit]) => seconds < limit);
  return `${Math.floor(seconds / size)}\u202f${unit}`;
}

const LONG_TIME_UNITS = [
  [86400, "day"],
  [3600, "hour"],
  [60, "minute"],
  [1, "second"],
];

/** A duration in the largest unit that fits at least twice: "3 minutes", "28 days". */
export function durationInWords(milliseconds) {
  const seconds = Math.max(0, Number(milliseconds) / 1000);
  const [size, unit] = LONG_TIME_UNITS.find(([unitSeconds]) => seconds >= 2 * unitSeconds) ?? LONG_TIME_UNITS.at(-1);
  return count(Math.round(seconds / size), unit);
}

export function ago(milliseconds, now = Date.now()) {
  const seconds = (now - milliseconds) / 1000;
  if (seconds < 1.5) return "now";
  const [, size, unit] = SHORT_TIME_UNITS.find(([limit]) => seconds < limit);
  return `${Math.floor(seconds / size)}\u202f${unit} ago`;
}

const pad = (number, width = 2) => String(number).padStart(width, "0");

/** Local time, to the second: "2026-11-22 19:16:39". */
export function localTime(milliseconds) {
  const date = new Date(milliseconds);
  if (Number.isNaN(date.getTime())) return "invalid time";
  const day = `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())}`;
  return `${day} ${pad(date.getHours())}:${pad(date.getMinutes())}:${pad(date.getSeconds())}`;
}

export const isoTime = (milliseconds) => {
  const date = new Date(milliseconds);
  return Number.isNaN(date.getTime()) ? "" : date.toISOString();
};

// eslint-disable-next-line no-control-regex
const UNSAFE =
  /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ud800-\udfff]/gu;

/** Truncate untrusted text, and replace control, bidirectional and invisible characters with a visible mark. */
export function sanitize(text, limit = 400) {
  const shown = String(text).slice(0, limit).replace(UNSAFE, "\ufffd");
  return String(text).length > limit ? `${shown}…` : shown;
}

/** snake_case and CamelCase to words: "bond_locked" -> "bond locked", "SegmentRoot" -> "segment root". */
export const words = (name) =>
  sanitize(name, 80)
    .replace(/_/g, " ")
    .replace(/([a-z])([A-Z])/g, "$1 $2")
    .toLowerCase();
