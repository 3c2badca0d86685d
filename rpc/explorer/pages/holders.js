// The pages of holders (storage providers for datasets and checkpoints) and of one placement.

import { h, p, f, unknown as missing } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { contentsOf, placementBadge, placementColumns, placementTrack, receiptsOf } from "../components/placement.js";
import { story } from "../components/timeline.js";

const holderColumns = [
  {
    head: "Holder",
    cell: (one) => h("a", { href: p.href("worker", one.account) }, p.account(one.account, { link: false })),
  },
  { head: "Seats", num: true, cell: (one) => p.number(one.seats) },
  { head: "Bond", num: true, cell: (one) => p.amount(one.bond) },
  { head: "Locked", num: true, hide: true, cell: (one) => p.amount(one.locked) },
  {
    head: "Faults",
    num: true,
    cell: (one) => (one.faults ? h("span", { class: "bad-text num" }, f.grouped(one.faults)) : p.number(one.faults)),
  },
  { head: "Slashed", num: true, hide: true, cell: (one) => p.rounded(one.slashed) },
  { head: "Earned", num: true, cell: (one) => p.rounded(one.earned) },
];

async function load(visit) {
  const placements = feedOf(
    visit,
    "placements",
    (cursor) => visit.indexed("blobs_placements", { limit: 25, cursor }),
    (one) => `${one.placement}${one.opened.block}`,
  );
  const holders = feedOf(
    visit,
    "holders",
    (cursor) => visit.call("blobs_holders", { limit: 50, cursor }),
    (one) => one.account,
  );
  const [terms] = await Promise.all([visit.call("blobs_terms", []), holders.refresh(), placements.refresh()]);
  return { terms, holders, placements };
}

const terms = (one) =>
  p.figures([
    ["Holders", p.number(one.holders), "bonded storage providers"],
    ["Receipts", [p.number(one.receipts), h("span", { class: "dim" }, ` of ${one.committee}`)], "needed for availability"],
    ["Storage fee", p.amount(one.price), "per holder and MiB, paid when the task ends"],
    ["Stake", p.amount(one.lock), "per committee seat"],
  ]);

const off = () =>
  p.notice(
    "plain",
    "This network has no data-availability committees",
    h(
      "p",
      {},
      "Solvers and submitters serve their own blobs. On networks that require receipts, a committee of full nodes stores each task's data and any checkpoint that is demanded on chain.",
    ),
  );

export const holders = {
  name: "holders",
  title: () => "Holders",
  unknown: (id) => missing("Holder", id),
  load,
  watch: (visit) => visit.onBlock((summary) => (summary === null || summary.events > 1) && visit.reload()),
  view: ({ terms: figures, holders: known, placements }, visit) =>
    [
      p.heading("Storage", "Holders"),
      figures.receipts ? terms(figures) : off(),
      figures.receipts || known.items.length
        ? p.section(
            "By bond",
            null,
            p.table("Holders", holderColumns, known.items, {
              key: (one) => one.account,
              empty: "No holders are registered. Run `solvent node --holder` to become one.",
            }),
            known.button(visit),
          )
        : null,
      placements.isMissing
        ? p.section("Placements", null, p.noIndex("The list of placements"))
        : figures.receipts || placements.items.length
          ? p.section(
              "Placements",
              "newest first",
              p.table("Placements", placementColumns, placements.items, {
                key: (one) => one.placement,
                empty: "No placements yet.",
              }),
              placements.button(visit),
            )
          : null,
    ].filter(Boolean),
};

const seatColumns = [
  { head: "Holder", cell: (one) => p.account(one.holder, { copy: true }) },
  { head: "Receipt", cell: (one) => (one.signed ? p.badge("signed", "good") : p.badge("waiting", "live")) },
];

const blobColumns = [
  { head: "Blob", cell: (one) => p.hash(one.root, { copy: "root" }) },
  { head: "Size", num: true, cell: (one) => h("span", { class: "num" }, f.bytes(one.size)) },
];

const challengeColumns = [
  { head: "Holder", cell: (one) => p.account(one.holder) },
  { head: "Challenger", cell: (one) => p.account(one.challenger) },
  {
    head: "Chunk",
    num: true,
    cell: (one) => [p.number(one.chunk), h("span", { class: "dim" }, ` of blob ${one.blob}`)],
  },
  { head: "Deadline", cell: (one) => p.until(one.deadline) },
];

function placementView(one) {
  return [
    p.heading(
      "Placement",
      one.segment === null ? "Task data" : `Checkpoint before segment ${one.segment}`,
      placementBadge(one),
    ),
    h(
      "p",
      { class: "lede" },
      receiptsOf(one)
        ? [f.count(receiptsOf(one), "holder"), one.status === "released" ? " stored the " : receiptsOf(one) === 1 ? " stores the " : " store the "]
        : "No holder stores the ",
      contentsOf(one),
      one.status === "released"
        ? " until the task ended."
        : receiptsOf(one)
          ? " for solvers, verifiers and whistleblowers."
          : " yet.",
    ),
    p.section("Progress", null, placementTrack(one)),
    h(
      "div",
      { class: "split" },
      h(
        "div",
        {},
        p.section(
          "Committee",
          one.pay ? ["each is paid ", p.amount(one.pay)] : null,
          p.table("Committee", seatColumns, one.seats, {
            key: (seat) => seat.holder,
            empty: "No holder has been drawn yet.",
          }),
        ),
        one.challenges.length
          ? p.section("Chunk challenges", null, p.table("Challenges", challengeColumns, one.challenges))
          : null,
        p.section(
          "Blobs",
          [f.count(one.blobs, "blob"), " · ", f.bytes(one.size)],
          p.table("Blobs", blobColumns, one.contents.slice(0, 200), { empty: "Released when the task ended." }),
        ),
      ),
      h("div", {}, p.section("Timeline", f.count(one.events.length, "event"), story(one.events))),
    ),
  ];
}

export const placement = {
  name: "placement",
  needs: "The placement page",
  title: () => "Placement",
  unknown: (id) => missing("Placement", id),
  load: (visit, id) => visit.call("blobs_placement", [id]),
  watch: (visit) => visit.onBlock(() => visit.data?.status !== "released" && visit.reload()),
  view: placementView,
};
