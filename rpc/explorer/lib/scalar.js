// Scalars of the on-chain machine: bit patterns in hexadecimal, their values, and their bit fields.

import { h } from "./dom.js";
import * as format from "./format.js";

const WIDTHS = { f32: 32, f64: 64, i32: 32, u32: 32, i8: 32 };
const FIELDS = { f32: [1, 9, 32], f64: [1, 12, 64] };

const isHex = (bits) => typeof bits === "string" && /^0x[0-9a-f]{1,16}$/i.test(bits);

/** Decode a bit pattern, with enough digits to identify it. */
export function decimalOf(bits, kind) {
  if (!isHex(bits)) return null;
  const view = new DataView(new ArrayBuffer(8));
  view.setBigUint64(0, BigInt(bits));
  if (kind === "f64") return formatFloat(view.getFloat64(0), 17);
  if (kind === "f32") return formatFloat(view.getFloat32(4), 9);
  if (kind === "i8") return String(view.getInt8(7));
  return String(kind === "i32" ? view.getInt32(4) : view.getUint32(4));
}

function formatFloat(value, digits) {
  if (Number.isNaN(value)) return "NaN";
  if (!Number.isFinite(value)) return value > 0 ? "∞" : "−∞";
  if (value === 0) return Object.is(value, -0) ? "−0" : "0";
  const text = value.toPrecision(digits);
  const [mantissa, exponent] = text.split("e");
  const short = mantissa.includes(".") ? mantissa.replace(/\.?0+$/, "") : mantissa;
  return (exponent ? `${short}e${exponent.replace("+", "")}` : short).replace(/^-/, "−");
}

/** An opcode's operand and result types: FMA_F32 -> f32; F64_TO_F32 -> f64 to f32. */
export function opcodeTypes(opcode) {
  const name = String(opcode).toUpperCase();
  const conversion = /^([FIU]\d\d)_TO_([FIU]\d+)$/.exec(name);
  if (conversion) return { source: () => conversion[1].toLowerCase(), result: conversion[2].toLowerCase() };
  if (name === "MULTIPLY_ADD_I8") return { source: (index) => (index < 2 ? "i8" : "i32"), result: "i32" };
  if (name === "PHILOX") return { source: () => "u32", result: "u32" };
  const kind = /_([FIU]\d\d)$/.exec(name)?.[1].toLowerCase() ?? null;
  if (/^(EQUAL|LESS|LESS_EQUAL)_/.test(name)) return { source: () => kind, result: "i32" };
  if (/^SELECT_/.test(name)) return { source: (index) => (index === 0 ? "i32" : kind), result: kind };
  return { source: () => kind, result: kind };
}

const INFIX = {
  ADD: "{0} + {1}",
  SUB: "{0} − {1}",
  MUL: "{0} × {1}",
  DIV: "{0} ÷ {1}",
  FMA: "{0} × {1} + {2}",
  MULTIPLY_ADD_I8: "{0} × {1} + {2}",
  F32_TO_I8: "i8 {0}",
  SQRT: "√ {0}",
  EXP: "exp {0}",
  LOG: "log {0}",
  NEG: "− {0}",
  ABS: "| {0} |",
  MAX: "max ( {0} , {1} )",
  MIN: "min ( {0} , {1} )",
  EQUAL: "{0} = {1}",
  LESS: "{0} < {1}",
  LESS_EQUAL: "{0} ≤ {1}",
  SELECT: "{0} ? {1} : {2}",
  MOVE: "{0}",
  CANONICAL: "canonical {0}",
  SHIFT_RIGHT: "{0} >> {1}",
  F32_TO_F64: "f64 {0}",
  F64_TO_F32: "f32 {0}",
  F32_TO_I32: "i32 {0}",
  I32_TO_F32: "f32 {0}",
  U32_TO_F32: "f32 {0}",
  U32_TO_I32: "i32 {0}",
};

/** An operation in infix notation; `show(index)` renders an operand. */
export function formula(opcode, count, show) {
  const name = String(opcode).toUpperCase();
  const pattern = INFIX[name] ?? INFIX[name.replace(/_[FIU]\d\d$/, "")];
  if (!pattern)
    return [
      format.words(name),
      " ( ",
      Array.from({ length: count }, (_, index) => [index ? ", " : "", show(index)]),
      " )",
    ];
  return pattern
    .split(/(\{\d\})/)
    .filter(Boolean)
    .map((part) => {
      const match = /^\{(\d)\}$/.exec(part);
      if (match) return Number(match[1]) < count ? show(Number(match[1])) : null;
      return h("span", { class: "operator" }, part);
    });
}

/** The bits one by one, sign, exponent and fraction apart; those that differ from `other` are marked. */
export function bitField(bits, kind, other = null) {
  if (!isHex(bits) || !WIDTHS[kind]) return null;
  const width = WIDTHS[kind];
  const digits = (pattern) => BigInt(pattern).toString(2).padStart(width, "0");
  const [own, theirs] = [digits(bits), isHex(other) ? digits(other) : null];
  const ends = FIELDS[kind] ?? [width];
  let start = 0;
  const groups = ends.map((end) => {
    const cells = [];
    for (let bit = start; bit < end; bit++)
      cells.push(
        h("i", {
          class: `${own[bit] === "1" ? "one" : "zero"}${theirs && theirs[bit] !== own[bit] ? " differs" : ""}`,
        }),
      );
    start = end;
    return h("span", { class: "bit-group" }, cells);
  });
  const count = theirs ? [...own].filter((digit, bit) => digit !== theirs[bit]).length : 0;
  return h(
    "span",
    { class: "bits", role: "img", "aria-label": theirs ? `${count} of ${width} bits differ` : `${width} bits` },
    groups,
  );
}

/** A scalar: the number, with its bits in hexadecimal beside it. */
export const scalar = (bits, kind, decimal = decimalOf(bits, kind)) =>
  h(
    "span",
    { class: "scalar" },
    h(
      "span",
      { class: "num" },
      decimal === null || decimal === undefined ? "?" : format.sanitize(decimal, 40).replace(/^-/, "−"),
    ),
    " ",
    h("span", { class: "mono dim" }, format.sanitize(bits ?? "–", 70)),
  );
