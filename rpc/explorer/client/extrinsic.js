// Signed extrinsics. The signature covers the genesis hash, the runtime version and a recent block, so that it cannot be
// replayed on another chain or after its era.

import { blake2b } from "./blake2b.js";
import { toHex } from "./bytes.js";
import { at, encode, EncodingError } from "./encoding.js";
import { CALLS, DUTIES } from "./tables.js";

const named = (tag, fields) => ({
  name: "Record",
  tag,
  fields: Object.entries(fields).map(([name, type]) => ({
    name,
    type: typeof type === "string" ? { name: type } : type,
  })),
});
const CALL = named("Call", { pallet: "Text", name: "Text", arguments: "Bytes" });
const SALTED = named("Salted", { salt: "Bytes", call: CALL });
const SALT_BYTES = 16;
const ERA = named("Era", { period: "U32", phase: "U32" });
const SIGNED = { call: CALL, signer: "AccountId", nonce: "U63", era: ERA, tip: "U63" };
const PAYLOAD = named("SigningPayload", { ...SIGNED, genesis_hash: "Hash", era_hash: "Hash", spec_version: "U32" });
const EXTRINSIC = named("Extrinsic", { ...SIGNED, signature: "Signature" });

/** A call by its name, such as "balances.transfer", with its arguments. Throws `EncodingError`. */
export function buildCall(name, args) {
  if (!Object.hasOwn(CALLS, name)) throw new EncodingError(`unknown call ${name}`);
  const [pallet, call] = name.split(".");
  return { pallet, name: call, arguments: at(name, CALLS[name], args) };
}

/** A call in an envelope with random bytes, so that equal calls are different extrinsics. */
export function addSalt(call, salt = crypto.getRandomValues(new Uint8Array(SALT_BYTES))) {
  return { pallet: "system", name: "salted", arguments: encode(SALTED, { salt, call }) };
}

/** Whether a call, or the one that a proxy carries, can be operational or free. */
export function isDuty(name, args) {
  return Object.hasOwn(DUTIES, name === "proxy.proxy" ? `${args?.call?.pallet}.${args?.call?.name}` : name);
}

/** A tip with so many more units. Throws `EncodingError`. */
export function addToTip(tip, units) {
  at("tip", { name: "U63" }, tip);
  return BigInt(tip) + BigInt(units);
}

/** The era of `period` blocks (a power of two from 4 to 65,536) that is born at a block, or just before it. */
export function eraFrom(number, period) {
  const quantum = Math.max(period >> 12, 1);
  return { period, phase: Math.floor((number % period) / quantum) * quantum };
}

/** The 32 bytes that are signed. `chain` is {genesis_hash, era_hash, spec_version}. */
export const signingMessage = (unsigned, chain) =>
  blake2b(encode(PAYLOAD, { ...unsigned, ...chain }), 32, "solvent:sign");

/** An extrinsic's bytes and the hash by which it is known, both in hex. */
export function finish(unsigned, signature) {
  const raw = encode(EXTRINSIC, { ...unsigned, signature });
  return { raw: toHex(raw), hash: toHex(blake2b(raw, 32, "solvent:xt")) };
}
