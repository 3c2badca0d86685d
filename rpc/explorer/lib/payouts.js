// Completes the events that pay out an escrow or a stake, so that their sentences account for the whole amount.

const sum = (amounts) => amounts.reduce((total, units) => total + BigInt(units), 0n);

const isPayment = (entry, role) => entry.kind === "paid" && entry.fields.role === role;

const paidAs = (entries, role) =>
  sum(entries.filter((entry) => isPayment(entry, role)).map((entry) => entry.fields.amount));

/**
 * The `Settled` event leaves out the workers' pay for a longer challenge window, and what the escrow paid before,
 * such as a calibration. The `Paid` events have all of it, and a settlement's begin with the solver's.
 */
function settlement(fields, before) {
  const start = before.findLastIndex((entry) => isPayment(entry, "solver"));
  const paid = (role, stated) => (start < 0 ? BigInt(stated) : paidAs(before.slice(start), role));
  const shares = {
    solver_paid: paid("solver", fields.solver_paid),
    verifiers_paid: paid("verifier", fields.verifiers_paid),
    treasury_paid: paid("treasury", fields.treasury_paid),
    jackpot_paid: paid("jackpot", fields.jackpot_paid),
  };
  const remaining = sum([...Object.values(shares), fields.refund]);
  const submitted = before.findLast((entry) => entry.kind === "submitted");
  const escrow = BigInt(submitted?.fields.escrow ?? remaining);
  return { ...shares, escrow, paid_earlier: escrow - remaining };
}

const listingFee = (fields, before, block) => ({
  listing_fee: paidAs(
    before.filter((entry) => entry.block === block),
    "listing",
  ),
});

function voidedProof({ slashed, share, challengers, audits_repaid, to_treasury }) {
  const listed = sum([...challengers.map(() => share), audits_repaid, to_treasury]);
  return { rest: BigInt(slashed) - listed };
}

/** kind -> the fields that its sentence needs, given the event's own, the entries before it and its block. */
const COMPLETIONS = {
  settled: settlement,
  failed: listingFee,
  cancelled: listingFee,
  expired: listingFee,
  proof_voided: voidedProof,
};

/** A task's timeline, oldest first, in which every payout has all its parts. */
export const withAllPayments = (entries) =>
  entries.map((entry, index) => {
    const added = COMPLETIONS[entry.kind]?.(entry.fields, entries.slice(0, index), entry.block);
    return added ? { ...entry, fields: { ...entry.fields, ...added } } : entry;
  });
