// Text encodings of bytes: hexadecimal, and SS58 addresses.

import { blake2b } from "./blake2b.js";

const ALPHABET = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
/** The address type of generic Substrate chains: addresses begin with a 5. */
const PREFIX = 42;

export const utf8 = (text) => new TextEncoder().encode(text);

export const toHex = (bytes) => `0x${Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("")}`;

export function fromHex(text) {
  if (!/^0x([0-9a-fA-F]{2})*$/.test(text)) throw new TypeError("expected 0x and an even number of hex digits");
  return Uint8Array.from(text.slice(2).match(/../g) ?? [], (digits) => parseInt(digits, 16));
}

export function concat(parts) {
  const whole = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}

const checksum = (body) => blake2b(concat([utf8("SS58PRE"), body]), 64).subarray(0, 2);

/** The address of an account's 32 bytes. */
export function toAddress(account) {
  const body = concat([[PREFIX], account]);
  let number = BigInt(toHex(concat([body, checksum(body)])));
  let letters = "";
  for (; number > 0n; number /= 58n) letters = ALPHABET[Number(number % 58n)] + letters;
  return letters;
}

/** The account's 32 bytes. Throws a `TypeError` that says what is wrong with the address. */
export function fromAddress(text) {
  if (!/^[1-9A-HJ-NP-Za-km-z]{46,50}$/.test(text))
    throw new TypeError("an address begins with 5 and has 47 or 48 letters and digits");
  const number = [...text].reduce((sum, letter) => sum * 58n + BigInt(ALPHABET.indexOf(letter)), 0n);
  const digits = number.toString(16).padStart(70, "0");
  if (digits.length > 70) throw new TypeError("the address is too long");
  const data = fromHex(`0x${digits}`);
  if (data[0] !== PREFIX) throw new TypeError(`the address is for network ${data[0]}, not ${PREFIX}`);
  if (toHex(checksum(data.subarray(0, 33))) !== toHex(data.subarray(33)))
    throw new TypeError("invalid address checksum: check for a typing error");
  return data.slice(1, 33);
}
