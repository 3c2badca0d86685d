// The client: a connection that also signs and submits extrinsics, and waits for their outcome.

import { toHex } from "./bytes.js";
import { Connection, NodeDown, RpcError, pause } from "./connection.js";
import { addSalt, addToTip, buildCall, eraFrom, finish, isDuty, signingMessage } from "./extrinsic.js";

/** The extrinsic can no longer be included in a block. Sign the call again. */
export class Expired extends Error {
  name = "Expired";
}

/** How many blocks an extrinsic stays valid. */
const ERA_BLOCKS = 1024;
const POLL_MS = 200;
const RESUBMIT_MS = 2000;
const BANNED = 1012;
const ALREADY_IMPORTED = 1013;
const NONCE_PENDING = 1014;
const POOL_FULL = 1016;
const NO_SIGNATURE = new Uint8Array(64);
/** How often a call is signed while other programs of its account take the nonce first; a duty less often. */
const NONCE_ATTEMPTS = 256;
const DUTY_ATTEMPTS = 16;
const NONCE_PAUSE_MS = 10;
const LONGEST_NONCE_PAUSE_MS = 500;
/** The first runtime version that takes a salt, by which equal calls with one nonce have different bytes. */
const SALT_SINCE = 8;
/** On an older runtime, every tip gets a random number of units below this instead. */
const TIP_RANGE = 10_000;

const drawTip = () => crypto.getRandomValues(new Uint32Array(1))[0] % TIP_RANGE;
/** Whether the next block takes a salt, by `system_rules`. A new chain gets its runtime in block 1. */
const takesSalt = ({ version, upgrades }) =>
  version >= SALT_SINCE || upgrades.some((upgrade) => Number(upgrade.height) === 1 && upgrade.version >= SALT_SINCE);
const isStale = (error) => error.data?.code === "stale_nonce";

/** Whether a refusal may mean that another extrinsic has the nonce. A pool bans one that it found stale. */
const isNonceTaken = (error) =>
  error instanceof RpcError && ([BANNED, ALREADY_IMPORTED, NONCE_PENDING].includes(error.code) || isStale(error));

/** Repeat a request while another program of the account takes the nonce between reading and using it. */
async function raceForNonce(attempts, signAndSend) {
  for (let lostRaces = 0; ; lostRaces += 1) {
    try {
      return await signAndSend();
    } catch (error) {
      if (!isNonceTaken(error) || lostRaces + 1 >= attempts) throw error;
    }
    // Without a random pause, the losers would meet again.
    await pause(Math.random() * Math.min(lostRaces * NONCE_PAUSE_MS, LONGEST_NONCE_PAUSE_MS));
  }
}

export class Client extends Connection {
  /** What names the chain and its rules; asked again when the node was away, since another may have taken its place. */
  #chain = null;
  /** Without a salt: what the next signature adds to its tip. It is drawn ahead, so that a fee estimate includes it. */
  #addedTip = drawTip();
  /** Without a salt: by this key, a node tells this client's extrinsics from the same bytes of another. */
  #senderKey = toHex(crypto.getRandomValues(new Uint8Array(16)));
  /** The signed extrinsics that replace no pending one. */
  #yielding = new WeakSet();
  /** The signed extrinsics that have a salt. */
  #salted = new WeakSet();
  /** The latest submission. The next waits for it, since it needs the next nonce. */
  #submitting = Promise.resolve();

  constructor(url, options) {
    super(url, options);
    this.addEventListener("state", () => (this.#chain = null));
  }

  /** Estimate the fee of a call, in units (a bigint). No signature is needed. */
  async estimateFee(address, name, args) {
    return raceForNonce(NONCE_ATTEMPTS, async () => {
      const { unsigned } = await this.#prepare(address, name, args, 0, this.#addedTip);
      const { partialFee } = await this.call("payment_queryInfo", [finish(unsigned, NO_SIGNATURE).raw]);
      return BigInt(partialFee);
    });
  }

  /** Sign a call without submitting it: `sign(account, "balances.transfer", { to, amount })`. */
  async sign(account, name, args, { tip = 0 } = {}) {
    const addedTip = this.#addedTip;
    this.#addedTip = drawTip();
    const { unsigned, chain, block, isSalted } = await this.#prepare(account.address, name, args, tip, addedTip);
    const signature = await account.sign(signingMessage(unsigned, chain));
    const signed = { ...finish(unsigned, signature), block, death: block + ERA_BLOCKS };
    // A tip of the caller's may be meant to replace a pending extrinsic.
    if (!isDuty(name, args) && !Number(tip)) this.#yielding.add(signed);
    if (isSalted) this.#salted.add(signed);
    return signed;
  }

  /**
   * Sign a call with the account's next nonce and submit it. It is then only pending; `wait` returns its outcome. If
   * this throws `NodeDown` with `signed`, the node may have the extrinsic: wait for that instead of submitting again.
   */
  async submit(account, name, args, options) {
    const attempt = async () => {
      const signed = await this.sign(account, name, args, options);
      if (!isDuty(name, args)) this.#yielding.add(signed);
      await this.handIn(signed);
      return signed;
    };
    const attempts = isDuty(name, args) ? DUTY_ATTEMPTS : NONCE_ATTEMPTS;
    const submitted = this.#submitting.then(() => raceForNonce(attempts, attempt));
    this.#submitting = submitted.catch(() => {});
    return submitted;
  }

  /** Submit a signed extrinsic, retrying if the node restarts. Throws `RpcError` if the pool rejects it. */
  async handIn(signed) {
    const deadline = performance.now() + 1000 * this.patience;
    // After a lost response the node may have the extrinsic. No refusal then proves it void, so `wait` has to decide.
    let isUncertain = false;
    for (;;) {
      try {
        return await this.#post(signed, () => (isUncertain = true));
      } catch (error) {
        if (!(error instanceof NodeDown)) {
          // Without a salt, another program can send the same bytes. That is a refusal, since the outcome is its own.
          const isOwn = error.data?.isRepeat ?? error.code === ALREADY_IMPORTED;
          if (isOwn || isUncertain) return null;
          throw error;
        }
        isUncertain = true;
        if (performance.now() >= deadline) {
          error.message += `; the extrinsic ${signed.hash} may still be executed`;
          throw Object.assign(error, { signed });
        }
      }
      await pause(POLL_MS);
    }
  }

  async #post(signed, onLost) {
    const keepPending = this.#salted.has(signed) ? [null, false] : [this.#senderKey];
    const options = this.#yielding.has(signed) ? keepPending : [];
    return this.callOnce("author_submitExtrinsic", [signed.raw, ...options], onLost);
  }

  /**
   * Wait until a block includes the extrinsic, and return its outcome: {ok, error, fee, block, blockHash, events}. The
   * call may have failed: then `ok` is false, and `error` says why. Throws `Expired`.
   */
  async wait(signed) {
    let [next, handInAt, isSpent] = [signed.block + 1, performance.now() + RESUBMIT_MS, false];
    for (;;) {
      const blockHash = await this.call("chain_getBlockHash", [next]);
      if (blockHash !== null) {
        const outcome = await this.#find(signed.hash, next, blockHash);
        if (outcome) return outcome;
        next += 1;
      } else if (next >= signed.death) throw new Expired("the extrinsic expired before it was included");
      else if (performance.now() < handInAt) await pause(POLL_MS);
      else if (isSpent) throw new Expired("another extrinsic of the account used the same nonce");
      else {
        // The node may have lost its pool. If the nonce is used, a change of forks may have put the extrinsic into a
        // block at a height that was searched before.
        if (await this.#resubmit(signed)) handInAt = performance.now() + RESUBMIT_MS;
        else {
          isSpent = await this.#isSpent(signed);
          next = signed.block + 1;
          if (!isSpent) handInAt = performance.now() + RESUBMIT_MS;
        }
      }
    }
  }

  async #find(hash, block, blockHash) {
    const { receipts, events } = await this.call("chain_getBlockEvents", [blockHash]);
    const receipt = receipts.find((one) => one.hash === hash);
    if (!receipt) return null;
    const { ok, error, fee, firstEvent, eventCount } = receipt;
    return { ok, error, fee: BigInt(fee), block, blockHash, events: events.slice(firstEvent, firstEvent + eventCount) };
  }

  /** Resubmit the extrinsic. Return false if a block may have used its nonce. */
  async #resubmit(signed) {
    try {
      await this.#post(signed);
    } catch (error) {
      if (isStale(error) || error.code === BANNED) return false;
      // A node that is down or full is asked again later.
      if (!isNonceTaken(error) && error.code !== POOL_FULL && !(error instanceof NodeDown)) throw error;
    }
    return true;
  }

  /** Whether a finalized block has used the extrinsic's nonce, so that no later block can include it. */
  async #isSpent({ raw }) {
    const final = await this.call("chain_getFinalizedHead");
    return this.call("payment_queryInfo", [raw, final]).then(() => false, isStale);
  }

  async #prepare(address, name, args, ownTip, addedTip) {
    const plain = buildCall(name, args);
    const unsaltedTip = addToTip(ownTip, isDuty(name, args) ? 0 : addedTip);
    this.#chain ??= Promise.all([this.call("chain_getBlockHash", [0]), this.call("state_getRuntimeVersion")]);
    const [genesis, version] = await this.#chain.catch((error) => {
      this.#chain = null;
      throw error;
    });
    const [nonce, anchor, isSalted] = await Promise.all([
      this.call("system_accountNextIndex", [address]),
      this.#lastingBlock(),
      this.call("system_rules").then(takesSalt),
    ]);
    const [call, tip] = isSalted ? [addSalt(plain), ownTip] : [plain, unsaltedTip];
    const block = Number(anchor.number);
    const unsigned = { call, signer: address, nonce, era: eraFrom(block, ERA_BLOCKS), tip };
    const chain = { genesis_hash: genesis, era_hash: anchor.hash, spec_version: version.specVersion };
    return { unsigned, chain, block, isSalted };
  }

  /** What an era is born at: the last final block, which no fork lacks, unless finality stopped long ago. */
  async #lastingBlock() {
    const [head, hash] = await Promise.all([this.call("chain_getHeader"), this.call("chain_getFinalizedHead")]);
    const final = await this.call("chain_getHeader", [hash]);
    return Number(head.number) - Number(final.number) < ERA_BLOCKS / 2 ? final : head;
  }
}
