// Event descriptions: one sentence for each kind of event about tasks, proofs, witnesses, holders and disputes. Unknown
// kinds read as their event, so that a newer node never breaks the page.

import { h } from "./dom.js";
import * as format from "./format.js";
import * as ui from "../components/common.js";
import { formatRelativeError } from "../components/segment_errors.js";
import { renderRecord } from "../components/value.js";

/** "//Alice", "//Alice and //Bob", "//Alice, //Bob and //Charlie". */
const accountLinks = (accounts = []) =>
  accounts.map((account, index) => [
    index === 0 ? "" : index === accounts.length - 1 ? " and " : ", ",
    ui.account(account),
  ]);

/** How a field is shown where a sentence names it as `{shape:field}`. */
const FIELD_RENDERERS = {
  who: (account) => ui.account(account),
  people: accountLinks,
  each: (accounts) => (accounts?.length > 1 ? " each" : null),
  amount: (units) => ui.amount(units),
  number: (value) => ui.number(value),
  bytes: (count) => h("span", { class: "num" }, format.bytes(count)),
  words: (text) => format.words(text),
  strong: (text) => h("strong", {}, format.words(text)),
  root: (hash) => ui.hash(hash, { copy: "root" }),
  task: (hash) => ui.hash(hash, { to: ui.href("task", hash), copy: "task id" }),
  dispute: (number) => h("a", { href: ui.href("dispute", number) }, `dispute #${number}`),
  placement: (name) => h("a", { href: ui.href("placement", name) }, "the blobs"),
  candidates: (number) => `${format.count(number, "ask")} within the price limit`,
  tensors: (number) => format.count(number, "tensor"),
  chosen: (number) => format.count(number, "allowlisted worker"),
  group: (name) => (name ? [" of the group ", h("strong", {}, name)] : null),
  share: formatRelativeError,
  segments: (numbers) => [numbers?.length === 1 ? "segment " : "segments ", ui.numberList(numbers)],
  failed: (numbers) => h("strong", {}, FIELD_RENDERERS.segments(numbers)),
  until: (deadline) =>
    Number(deadline) ? h("span", { class: "dim" }, " Deadline: block ", ui.number(Number(deadline)), ".") : null,
  because: (reason) => (reason ? h("span", { class: "dim" }, ` (${format.words(reason)})`) : null),
  fined: (penalty) => (Number(penalty) ? ", and was fined" : null),
  pot: (units) => (Number(units) ? [", and reserved ", ui.amount(units), " for that"] : null),
  checkpoint: (segment, { isModel }) => (isModel ? "model" : ["checkpoint before segment ", ui.number(segment)]),
  attempt: (number) => (number > 1 ? `, attempt ${number}` : null),
};

/** kind -> what happened, in words. A task's payments and slashes have no amounts here: `components/cost.js` has those. */
const SENTENCES = {
  submitted: "{who:submitter} submitted the task.",
  start_traced: "The task starts from {tensors:tensors} trained by task {task:base}.",
  readers_chosen: "Only the submitter and {chosen:readers}{group:group} can read the task.",
  keys_changed:
    "The task's key was rotated. Only the submitter and {chosen:readers} can read what is stored from now on.",
  "tasks.Located": "The task's data or initial state is also available at {number:urls} URLs.",
  profile_sought: "Waiting for a verifier to calibrate the task's rounding noise{because:reason}.{until:deadline}",
  profiler_drawn:
    "{who:verifier} was drawn to calibrate the task ({candidates:candidates}), and stakes {amount:lock}.{until:deadline}",
  profile_accepted: "{who:verifier} accepted the calibration.",
  profile_opened: "The beacon that seeds the calibration by {who:verifier} is known.{until:deadline}",
  task_profiled:
    "{who:verifier} found the task fit for tolerant mode: rounding noise {share:distance}, tolerance {share:threshold}. Anyone can dispute this.{until:until}",
  task_unfit:
    "{who:verifier} found the task unfit for tolerant mode: rounding noise {share:distance}, tolerance {share:threshold}. Anyone can dispute this.{until:until}",
  profile_stood: "The calibration by {who:verifier} was not refuted.",
  profile_contested: "{who:challenger} disputes the calibration by {who:verifier}: {dispute:dispute}.",
  profile_refuted: "The calibration was refuted, and {who:verifier} was slashed.",
  pooled: "Waiting for a solver{attempt:attempt}{because:reason}.{until:deadline}",
  assigned: "{who:solver} was drawn as solver ({candidates:candidates}).{until:deadline}",
  accepted: "{who:solver} accepted the task and started it.{until:deadline}",
  acceptance_missed: "{who:solver} missed the deadline to accept{fined:penalty}.",
  training_missed: "{who:solver} posted no proof in time{fined:penalty}.",
  solver_silent: "{who:solver} fell silent while it trained. It lost the task, and was fined.",
  settled: "The task settled.",
  failed: "The task failed: {words:reason}.",
  cancelled: "The submitter cancelled the task.",
  expired: "The task expired before a worker took it.",

  proof: "{who:solver} posted the proof.",
  verifier_drawn:
    "{who:verifier} was drawn as verifier ({candidates:candidates}), and stakes {amount:lock}.{until:deadline}",
  audit_accepted: "{who:verifier} accepted the audit and committed to a secret.",
  audit_opened: "The audit by {who:verifier} began.{until:deadline}",
  verdict: "{who:verifier} passed {segments:segments}: every replayed checkpoint matches bit for bit.",
  verdict_against: "{who:verifier} found a mismatch in {failed:failed}.",
  verdict_near: "{who:verifier} replayed {segments:segments}: every error is within the tolerance.",
  verdict_far: "{who:verifier} replayed {segments:segments}: the error exceeds the tolerance in {failed:failed}.",
  verifier_replaced: "{who:verifier} was replaced ({words:reason}){fined:penalty}.",
  search_ended: "No more verifiers were found: {number:passed} of {number:wanted} passed the proof.",
  window: "The challenge window is open: anyone can commit to a challenge of the proof.{until:end}",
  hearing: "The challenge window has closed. Challenges to reveal: {number:commitments}.",
  claim_refuted: "{who:challenger} refuted segment {number:segment}. The proof will be voided.",
  dispute_claimed: "{who:challenger} challenged segment {number:segment}.",
  dispute_closed: "The challenge of segment {number:segment} by {who:challenger} is closed.",
  proof_voided: "The proof is void, and {who:solver} was slashed.",
  proof_dropped: "The proof is void. {who:solver} did not forfeit its stake.",
  verifier_refuted: "{who:verifier} failed to defend its audit, and was slashed.",

  segment_reported:
    "{who:verifier} replayed segment {number:segment}: relative error {share:distance}, tolerance {share:threshold}.",
  segment_accused:
    "{who:verifier} accuses the solver: segment {number:segment} has relative error {share:distance}, tolerance {share:threshold}.{until:until}",
  report_contested:
    "{who:challenger} disputes the report of {who:verifier} on segment {number:segment}: {dispute:dispute}.",
  accusation_stood: "The accusation by {who:verifier} about segment {number:segment} was not refuted.",

  witness_called: "{who:verifier} must reveal one of the two witnesses that it committed to.{until:deadline}",
  witness_opened: "{who:verifier} revealed a witness of its replay.",
  revealing:
    "The challenge window has closed. Verifiers now reveal their secrets, and whistleblowers their challenges.{until:end}",
  witness_committed: "{who:account} challenged the witness of {who:verifier}, with a bond of {amount:bond}.",
  witness_exposed: "{who:verifier} revealed its secret: its witness was the true one.",
  witness_forced:
    "{who:verifier} revealed its secret: its witness was a forced error. The true witness is {root:claim}.",
  witness_revealed: "{who:account} revealed its challenge: it had found the true witness of {who:verifier}.",
  witness_doubted: "{who:account} revealed its challenge: its witness differs from the one that {who:verifier} claims.",
  witness_forfeited: "{who:account} did not reveal its challenge in time and forfeited {amount:bond} to the pot.",
  witness_stood: "The witness of {who:verifier} was not refuted.",
  witness_won:
    "{people:winners} found the forced error of {who:verifier} and received {amount:share}{each:winners} from the pot.",
  witness_refuted: "{who:verifier} was slashed: {words:reason}.",

  placement_opened: "{who:payer} asked the network to store {placement:placement} ({bytes:size}){pot:pot}.",
  committee_drawn: "Asked to store {placement:placement}: {people:committee}.{until:deadline}",
  receipt_signed: "{who:holder} signed a receipt for {placement:placement}.",
  placed: "Enough receipts are signed: {placement:placement} are available.",
  placement_failed: "The placement failed with too few receipts: {number:receipts}.",
  placement_lost: "The placement was lost. Too few receipts remain valid: {number:receipts}.",
  placement_released: "The placement was released. Paid for storage: {amount:paid}. Refunded: {amount:returned}.",
  placement_ended: "The placement was released.",
  chunk_challenged: "{who:challenger} challenged {who:holder} to post chunk {number:chunk}.{until:deadline}",
  chunk_posted: "{who:holder} posted chunk {number:chunk} and received {amount:bond}.",
  chunk_refused:
    "{who:holder} did not post chunk {number:chunk} and was slashed {amount:slashed}; {who:challenger} received {amount:reward}.",
  holder_registered: "{who:account} registered as a holder, with a bond of {amount:bond}.",
  holder_left: "{who:account} is no longer a holder.",

  state_demanded: "{who:demander} demanded the {checkpoint:segment}.{until:deadline}",
  state_delivered: "The {checkpoint:segment} is now stored with holders or validators.",
  state_withheld: "{who:solver} withheld the {checkpoint:segment}, which it owed {who:demander}.",
  verifier_withheld: "{who:verifier} did not deliver the demanded {checkpoint:segment}.",
  state_rejected: "{who:reader} proved that {who:solver} delivered the wrong data for the {checkpoint:segment}.",

  commitment_made: "{who:challenger} committed to a hidden challenge, with a bond of {amount:bond}.",
  commitment_ended: "The commitment of {who:challenger} was {words:how}.",
  dispute_opened:
    "{who:challenger} opened {dispute:dispute} about segment {number:segment}, with a bond of {amount:bond}.",
  dispute_decided: "The {strong:winner} won {dispute:dispute} ({words:reason}).",
  bond_locked: "{amount:amount} of {who:account}'s bond as {words:role} is locked.",
  slashed: "{who:account} was slashed as {words:role}.",
};

/** kind -> the kind whose sentence fits these fields better, if any. */
const VARIANTS = {
  training_missed: (_, { fellSilent }) => fellSilent && "solver_silent",
  verdict: ({ failed }) => failed?.length && "verdict_against",
  verdict_near: ({ failed }) => failed?.length && "verdict_far",
  proof_voided: ({ slashed }) => !Number(slashed) && "proof_dropped",
  // A model's placement has no funds of its own, since the escrow pays for it.
  placement_released: ({ paid, returned }) => !Number(paid) && !Number(returned) && "placement_ended",
  task_profiled: ({ fit }) => !fit && "task_unfit",
  segment_reported: ({ passed }) => !passed && "segment_accused",
  witness_exposed: ({ forced }) => forced && "witness_forced",
  witness_revealed: ({ agrees }) => !agrees && "witness_doubted",
  witness_stood: ({ winners }) => winners?.length && "witness_won",
};

const toSnakeCase = (name) => name.replace(/(?!^)([A-Z])/g, "_$1").toLowerCase();

/** An event's key in `SENTENCES`. Timeline entries have a `kind`; other events go by their name. */
export function eventKind(entry) {
  const kind = entry.kind ?? toSnakeCase(entry.name);
  return VARIANTS[kind]?.(entry.fields ?? {}, entry) || kind;
}

/** Fill in a sentence's fields. The split yields repeating triples of text, renderer and field. */
function fillTemplate(sentence, entry) {
  const parts = sentence.split(/\{(\w+):(\w+)\}/);
  return parts.map((part, index) =>
    index % 3 === 0 ? part : index % 3 === 1 ? FIELD_RENDERERS[part](entry.fields?.[parts[index + 1]], entry) : null,
  );
}

/** An event as a sentence, or as its record where there is none. */
export function describeEvent(entry) {
  const sentence = SENTENCES[eventKind(entry)];
  try {
    if (sentence) return fillTemplate(sentence, entry);
  } catch {
    // Fields that this page does not expect: fall through to the record itself.
  }
  return [`${format.words(entry.pallet)} · ${format.words(entry.name)}`, renderRecord(entry.fields, entry.pallet)];
}
