// Signing accounts. The Ed25519 private key is imported into Web Crypto as a non-extractable key.

import { blake2b } from "./blake2b.js";
import { concat, fromHex, toAddress, utf8 } from "./bytes.js";

/** A secret is invalid. Messages never contain any part of the secret. */
export class SecretError extends Error {
  name = "SecretError";
}

/** Substrate's public development phrase: the keys that are derived from it, such as //Alice, are worthless. */
const DEVELOPMENT_PHRASE = "bottom drive obey lake curtain smoke basket hold race lonely fit walk";
/** What stands before the seed of an Ed25519 key in PKCS #8. */
const PKCS8 = "0x302e020100300506032b657004220420";
const PBKDF2_ROUNDS = 2048;

const blocked = () => new SecretError("signing needs a secure context: serve the page from localhost or over https");

/** SCALE's length prefix and the bytes; only key derivation speaks SCALE. */
const compact = (data) =>
  concat([data.length < 64 ? [data.length << 2] : [((data.length << 2) & 0xff) | 1, data.length >> 6], data]);

/** 32 bytes for one junction of a path: a number, or a string, which is hashed when it is too long. */
function chainCode(junction) {
  const code = new Uint8Array(32);
  if (/^\d+$/.test(junction) && BigInt(junction) < 1n << 64n) {
    new DataView(code.buffer).setBigUint64(0, BigInt(junction), true);
    return code;
  }
  const named = compact(utf8(junction));
  if (named.length > 32) return blake2b(named);
  code.set(named);
  return code;
}

/** The seed of a mnemonic: its entropy, stretched as Substrate does it. */
async function mnemonicSeed(phrase, password) {
  const { WORDS } = await import("./english.js");
  const places = phrase
    .toLowerCase()
    .split(/\s+/)
    .map((word) => WORDS.indexOf(word));
  if (places.length < 12 || places.length > 24 || places.length % 3)
    throw new SecretError("invalid secret: expected a mnemonic of 12 to 24 words, 0x and 64 hex digits, or //Alice");
  const wrong = places.flatMap((place, index) => (place < 0 ? [index + 1] : []));
  if (wrong.length) throw new SecretError(`not in the word list of mnemonics: word ${wrong.join(", ")}`);
  const bits = places.map((place) => place.toString(2).padStart(11, "0")).join("");
  const entropy = Uint8Array.from(bits.slice(0, Math.floor(bits.length / 33) * 32).match(/.{8}/g), (byte) =>
    parseInt(byte, 2),
  );
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", entropy));
  if (
    digest[0]
      .toString(2)
      .padStart(8, "0")
      .slice(0, entropy.length / 4) !== bits.slice(entropy.length * 8)
  )
    throw new SecretError("invalid mnemonic checksum: check the words and their order");
  const material = await crypto.subtle.importKey("raw", entropy, "PBKDF2", false, ["deriveBits"]);
  const stretching = { name: "PBKDF2", hash: "SHA-512", salt: utf8(`mnemonic${password}`), iterations: PBKDF2_ROUNDS };
  return new Uint8Array(await crypto.subtle.deriveBits(stretching, material, 512)).slice(0, 32);
}

/** The 32 bytes that a secret names: a mnemonic, `0x` and 64 digits, or nothing; then `//name` parts, `///password`. */
export async function seedOf(secret) {
  if (secret.trim().startsWith("{"))
    throw new SecretError(
      "a wallet's JSON export cannot be opened; give its mnemonic, whose Ed25519 address differs from its sr25519 one",
    );
  const [, named, password] = /^([^]*?)(?:\/\/\/([^]*))?$/.exec(secret.trim());
  const [phrase, ...path] = named.split("//");
  if (!phrase && !path.length) throw new SecretError("the secret is empty; for a development key, use //Alice");
  if ([phrase, ...path].some((part) => part.includes("/")) || path.includes(""))
    throw new SecretError("only hard derivation paths, such as //name, are supported");
  let secretKey;
  if (/^0x[0-9a-fA-F]{64}$/.test(phrase)) {
    if (password !== undefined) throw new SecretError("only a mnemonic takes a password (///...)");
    secretKey = fromHex(phrase);
  } else secretKey = await mnemonicSeed(phrase || DEVELOPMENT_PHRASE, password ?? "");
  return path.reduce(
    (parent, junction) => blake2b(concat([compact(utf8("Ed25519HDKD")), parent, chainCode(junction)])),
    secretKey,
  );
}

export class Account {
  #key;

  /** Use `Account.from`. */
  constructor(key, publicKey) {
    this.#key = key;
    this.publicKey = publicKey;
    this.address = toAddress(publicKey);
  }

  /** Create an account from a secret. Throws `SecretError`, also if Web Crypto is unavailable. */
  static async from(secret) {
    if (!globalThis.crypto?.subtle) throw blocked();
    const pkcs8 = concat([fromHex(PKCS8), await seedOf(secret)]);
    let readable;
    try {
      readable = await crypto.subtle.importKey("pkcs8", pkcs8, "Ed25519", true, ["sign"]);
    } catch {
      throw new SecretError("this browser does not support Ed25519 signatures; use a newer version");
    }
    const { x } = await crypto.subtle.exportKey("jwk", readable);
    const publicKey = Uint8Array.from(atob(x.replace(/-/g, "+").replace(/_/g, "/")), (letter) => letter.charCodeAt(0));
    return new Account(await crypto.subtle.importKey("pkcs8", pkcs8, "Ed25519", false, ["sign"]), publicKey);
  }

  /** Sign a message and return the 64-byte signature. */
  async sign(message) {
    return new Uint8Array(await crypto.subtle.sign("Ed25519", this.#key, message));
  }
}
