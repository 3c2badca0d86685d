// Labels for the runtime's enums: one table per enum, named after it, with all its members (a
// test compares them), and what the node adds. A word that is not here comes from a newer chain, and is shown as it is.
//
// A member that is shown as a badge maps to [tone], or to [tone, label] if its label is not its name.

/** Task statuses, in lifecycle order. */
export const TASK_STATUS = {
  profiling: ["plain"],
  pooled: ["plain"],
  assigned: ["live"],
  training: ["live"],
  proved: ["live"],
  auditing: ["live"],
  disputed: ["bad"],
  settled: ["good"],
  failed: ["bad"],
  cancelled: ["plain"],
  expired: ["plain"],
};
/** Whether a task only scores a model. The chain treats it as any other. */
export const isEvaluation = (task) => task.kind === "evaluation";
/** The combined status of a merge's source tasks. */
export const FOOTING = {
  proven: ["good", "All source tasks have settled."],
  open: ["live", "The result is proven once all source tasks have settled."],
  fallen: ["bad", "A source task ended without a proven result, so this result is not proven."],
};
/** The final statuses that leave no model. */
export const ENDED_WITHOUT_RESULT = new Set(["failed", "cancelled", "expired"]);

/** Referendum statuses. `failed` means that it passed, but its enactment failed. */
export const REFERENDUM_STATUS = {
  voting: ["live"],
  passed: ["good"],
  rejected: ["plain"],
  enacted: ["good"],
  failed: ["bad"],
  cancelled: ["plain"],
};

/** The statuses of a treasury request. */
export const PAYMENT_STATUS = {
  asked: ["plain"],
  owed: ["live"],
  paid: ["good"],
  lapsed: ["bad"],
};

/** The labels of a proof's segments, by verification mode. */
export const MODE = {
  exact: {
    plain: "not audited",
    audit: "being replayed",
    passed: "replayed, matches",
    failed: "replayed, mismatch",
  },
  tolerant: {
    plain: "not audited",
    audit: "being replayed",
    passed: "replayed, within tolerance",
    failed: "replayed, above tolerance",
  },
};

/** The reasons for a task's payments. */
export const PAYMENT_ROLE = {
  solver: "for the training",
  verifier: "for an audit",
  treasury: "the treasury's share",
  jackpot: "paid into the jackpot pot",
  listing: "listing fee of an unfinished task",
  refund: "unused escrow",
  challenger: "for refuting a solver",
  whistleblower: "for refuting a verifier",
  audit_repaid: "for an audit of a void proof",
  storage: "for keeping the model",
};

/** The statuses of a verifier's noise calibration. */
export const PROFILE_STATUS = {
  drawn: "must accept",
  accepted: "is calibrating",
  opened: "is calibrating",
  reported: "has calibrated",
  stood: "has calibrated",
  refuted: "was refuted",
  silent: "missed the deadline",
};

export const AUDIT_STATUS = {
  drawn: ["plain"],
  accepted: ["live"],
  opened: ["live"],
  passed: ["good"],
  failed: ["bad"],
  disputing: ["live"],
  accusing: ["live"],
  sealed: ["live"],
  called: ["live"],
  confirmed: ["good"],
  replaced: ["plain"],
  voided: ["bad"],
};

/** The phases of a proof's verification. */
export const BOARD_PHASE = {
  searching: "looking for verifiers",
  auditing: "being audited",
  window: "open to challenges",
  hearing: "revealing challenges",
  revealing: "revealing witnesses",
  void: "void",
  done: "done",
};

/** Phrases for each kind of disputed claim: the alleged fault, the defender's verb, and the claim's source. */
export const CLAIM_KIND = {
  proof: {
    fault: "does not end in the state that",
    made: "claims",
    source: "the solver, in its proof",
  },
  witness: {
    fault: "does not end in the state that",
    made: "found in its replay",
    source: "a verifier, as its witness of a replay",
  },
  report: {
    fault: "does not end in the state that",
    made: "reports",
    source: "a verifier, in its report on a tolerant task",
  },
  magnitude: {
    fault: "has a different update size than",
    made: "claims",
    source: "the solver, in its proof",
  },
  profile: {
    fault: "does not end in the state that",
    made: "reported in its calibration",
    source: "a verifier, in its calibration of the task",
  },
};

export const DISPUTE_STATUS = {
  open: ["live", "open"],
  challenger_won: ["bad", "claim refuted"],
  defender_won: ["good", "claim upheld"],
};

export const PARTY = { defender: "Defender", challenger: "Challenger" };

/** The trees that a dispute descends. */
export const LEVEL = { segment: "Segment", step: "Step", tensor: "Tensor", state: "State", trace: "Trace" };

/** What a dispute waits for. */
export const PHASE = {
  segment_root: "Merkle root of the segment's states",
  step_root: "Merkle root of the step's values",
  trace_root: "Merkle root of the element's trace",
  reveal: "descendant nodes",
  select: "first wrong node",
  chunk: "disputed chunk",
  element: "first wrong element",
  group: "disputed operations",
  operand: "first wrong operand",
  opening: "Merkle proof of the operand",
  pack_opening: "Merkle proof of the state",
  decided: "none",
};

/** Why a verifier could not be drawn for an audit. */
export const EXCLUSION = {
  submitter: "the submitter",
  role: "another role in the task",
  replaced: "drawn and replaced",
  allowlist: "not on the allowlist",
  price: "above the price limit",
  paused: "absent",
  version: "an older runtime version",
  footprint: "too little memory or disk",
  window: "a shorter challenge window",
  speed: "a lower speed",
  private: "no private tasks",
  tolerant: "no tolerant tasks",
  bond: "too small a bond",
  stake_limit: "a lower stake limit",
  changed: "a changed offer",
  busy: "busy",
};

/** Why a dispute ended. */
export const REASON = {
  wrong_result:
    "The chain executed the disputed operations on the agreed inputs, and the result differs from the claim.",
  halted: "The chain executed the disputed operations on the posted operands, and they did not run to completion.",
  wrong_operand: "An operand that the defender posted does not match the committed tensor.",
  wrong_pack: "The claimed state does not hold the value that the step computed for it.",
  nothing_to_dispute:
    "The chain executed the disputed operations and confirmed the claim. They load no operands, so nothing is left to dispute.",
  operand_confirmed: "The challenged operand matches the committed tensor. The claim is upheld.",
  pack_confirmed: "The state holds the value that the step computed for it. The claim is upheld.",
  silence: "One party ran out of time and lost by default.",
};

/** Placement statuses. The node adds `released`. */
export const PLACEMENT_STATUS = {
  drawing: ["live", "drawing holders"],
  placing: ["live", "being fetched"],
  placed: ["good", "available"],
  failed: ["bad", "not available"],
  lost: ["bad"],
  released: ["plain"],
};

/** The statuses of a proof's model. */
export const MODEL_STATUS = { awaited: ["live"], kept: ["good"], released: ["plain"], withheld: ["bad"] };

/** The statuses of a checkpoint demand, which the node derives. */
export const DEMAND_STATUS = {
  asked: ["live", "unanswered"],
  placing: ["live", "being fetched"],
  delivered: ["good"],
  withheld: ["bad"],
  void: ["plain", "proof void"],
};

/** Whether a validator supports the next runtime version, as far as this node knows. */
export const READINESS = { ready: ["good"], unknown: ["plain", "unknown"] };

/** Workers, by what they do. */
export const ROLE = { solver: "solvers", verifier: "verifiers" };
