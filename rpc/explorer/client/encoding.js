// The chain's encoding: canonical MessagePack, in which a record is a list that begins with the record's name. Types are
// those of `state_getMetadata`, such as {name: "List", items: [{name: "Hash"}]}.

import { concat, fromAddress, fromHex, utf8 } from "./bytes.js";

/** A value does not match its type. The message names the argument. */
export class EncodingError extends TypeError {
  name = "EncodingError";
}

const BITS = { U8: 8n, U32: 32n, U63: 63n, U64: 64n };
const LENGTHS = { AccountId: 32, Hash: 32, Signature: 64 };

/** `value` as big-endian bytes behind a leading byte. */
const prefixed = (lead, value, length) =>
  Uint8Array.from([
    lead,
    ...Array.from({ length }, (_, place) => Number((value >> BigInt(8 * (length - 1 - place))) & 0xffn)),
  ]);

function integer(value) {
  if (value >= 0n) {
    if (value < 0x80n) return Uint8Array.of(Number(value));
    const size = [1, 2, 4, 8].find((bytes) => value >> BigInt(8 * bytes) === 0n);
    return prefixed({ 1: 0xcc, 2: 0xcd, 4: 0xce, 8: 0xcf }[size], value, size);
  }
  if (value >= -32n) return Uint8Array.of(Number(value + 0x100n));
  const size = [1, 2, 4, 8].find((bytes) => value >= -(1n << BigInt(8 * bytes - 1)));
  return prefixed({ 1: 0xd0, 2: 0xd1, 4: 0xd2, 8: 0xd3 }[size], value, size);
}

/** The head of something with a length: `small` holds lengths below `limit`, `leads` those of 1, 2 and 4 bytes. */
function head(length, small, limit, leads) {
  if (length < limit) return Uint8Array.of(small | length);
  const size = [1, 2, 4].find((bytes) => leads[bytes] && length < 256 ** bytes);
  return prefixed(leads[size], BigInt(length), size);
}

const bytes = (data) => concat([head(data.length, 0, 0, { 1: 0xc4, 2: 0xc5, 4: 0xc6 }), data]);
const text = (data) => concat([head(data.length, 0xa0, 32, { 1: 0xd9, 2: 0xda, 4: 0xdb }), data]);
const list = (items) => concat([head(items.length, 0x90, 16, { 2: 0xdc, 4: 0xdd }), ...items]);

function toInteger(value) {
  const isExact =
    typeof value === "bigint" || Number.isSafeInteger(value) || /^-?\d+$/.test(typeof value === "string" ? value : "");
  if (!isExact) throw new EncodingError("an integer; above 2^53 as a bigint or as decimal digits");
  return BigInt(value);
}

function toBytes(value, isAccount) {
  if (value instanceof Uint8Array) return value;
  if (typeof value !== "string")
    throw new EncodingError(isAccount ? "an address" : "a Uint8Array, or 0x and hex digits");
  try {
    return isAccount && !value.startsWith("0x") ? fromAddress(value) : fromHex(value);
  } catch (error) {
    throw new EncodingError(`${isAccount ? "an address" : "bytes"}: ${error.message}`);
  }
}

function within(length, { shortest = 0, longest = Infinity }, unit) {
  if (length < shortest || length > longest)
    throw new EncodingError(
      longest === Infinity ? `at least ${shortest} ${unit}` : `${shortest} to ${longest} ${unit}`,
    );
}

function record(type, value) {
  if (value === null || typeof value !== "object") throw new EncodingError(`an object with the fields of ${type.tag}`);
  const known = new Set(["tag", ...type.fields.map((field) => field.name)]);
  const unknown = Object.keys(value).find((name) => !known.has(name));
  if (unknown !== undefined)
    throw new EncodingError(
      `no field ${unknown}; ${type.tag} has ${type.fields.map((field) => field.name).join(", ") || "none"}`,
    );
  return list([text(utf8(type.tag)), ...type.fields.map((field) => at(field.name, field.type, value[field.name]))]);
}

/** One of several types: records are told apart by their `tag`, others by what fits. */
function either(type, value) {
  const tags = type.items.filter((item) => item.name === "Record").map((item) => item.tag);
  const chosen = type.items.find((item) => item.tag !== undefined && item.tag === value?.tag);
  if (chosen) return encode(chosen, value);
  for (const item of type.items.filter((one) => one.name !== "Record")) {
    try {
      return encode(item, value);
    } catch (error) {
      if (!(error instanceof EncodingError)) throw error;
    }
  }
  throw new EncodingError(`an object whose tag is one of ${tags.join(", ")}`);
}

/** The bytes of a value at a place, which the error names. */
export function at(place, type, value) {
  try {
    return encode(type, value);
  } catch (error) {
    if (!(error instanceof EncodingError)) throw error;
    const [where, what] = error.where === undefined ? ["", error.message] : [`.${error.where}`, error.what];
    const named = new EncodingError(`${place}${where}: expected ${what}`);
    throw Object.assign(named, { where: `${place}${where}`, what });
  }
}

/** The bytes of a value of a type. Throws `EncodingError`, whose message says what was expected. */
export function encode(type, value) {
  switch (type.name) {
    case "None":
      if (value !== null) throw new EncodingError("null");
      return Uint8Array.of(0xc0);
    case "Bool":
      if (typeof value !== "boolean") throw new EncodingError("true or false");
      return Uint8Array.of(value ? 0xc3 : 0xc2);
    case "U8":
    case "U32":
    case "U63":
    case "U64": {
      const number = toInteger(value);
      if (number < 0n || number >> BITS[type.name])
        throw new EncodingError(`a number from 0 to 2^${BITS[type.name]} - 1`);
      return integer(number);
    }
    case "I64":
      return integer(toInteger(value));
    case "AccountId":
    case "Hash":
    case "Signature": {
      const data = toBytes(value, type.name === "AccountId");
      if (data.length !== LENGTHS[type.name])
        throw new EncodingError(`${LENGTHS[type.name]} bytes, not ${data.length}`);
      return bytes(data);
    }
    case "Bytes": {
      const data = toBytes(value, false);
      within(data.length, type, "bytes");
      return bytes(data);
    }
    case "Text":
      if (typeof value !== "string") throw new EncodingError("a string");
      return text(utf8(value));
    case "Word":
      if (!type.words.includes(value)) throw new EncodingError(`one of ${type.words.join(", ")}`);
      return text(utf8(value));
    case "List":
      if (!Array.isArray(value)) throw new EncodingError("a list");
      within(value.length, type, "items");
      return list(value.map((item, place) => at(place, type.items[0], item)));
    case "Tuple":
      if (!Array.isArray(value) || value.length !== type.items.length)
        throw new EncodingError(`a list of ${type.items.length}`);
      return list(value.map((item, place) => at(place, type.items[place], item)));
    case "Record":
      return record(type, value);
    case "Either":
      return either(type, value);
    default:
      throw new EncodingError(`a type that this package supports, not ${type.name}`);
  }
}
