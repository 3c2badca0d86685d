// The pages of holders (storage providers for datasets and checkpoints) and of one placement.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { roleEarnings } from "./account.js";
import { notFound } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { contentsOf, placementBadge, placementColumns, placementTrack, receiptCount } from "../components/placement.js";
import { timelineFrom } from "../components/timeline.js";
import * as coverage from "../components/coverage.js";

const holderColumns = [
  {
    head: "Holder",
    cell: (holder) => h("a", { href: ui.href("worker", holder.account) }, ui.account(holder.account, { link: false })),
  },
  { head: "Seats", num: true, cell: (holder) => ui.number(holder.seats) },
  { head: "Bond", num: true, cell: (holder) => ui.amount(holder.bond) },
  { head: "Locked", num: true, hide: true, cell: (holder) => ui.amount(holder.locked) },
  {
    head: "Faults",
    num: true,
    cell: (holder) =>
      holder.faults ? h("span", { class: "bad-text num" }, format.grouped(holder.faults)) : ui.number(holder.faults),
  },
  { head: "Slashed", num: true, hide: true, cell: (holder) => ui.roundedAmount(holder.slashed) },
  {
    head: "Earned",
    num: true,
    cell: roleEarnings,
  },
];

async function load(context) {
  const placements = feedOf(
    context,
    "placements",
    (cursor) => context.callIndexed("blobs_placements", { limit: 25, cursor }),
    (placement) => `${placement.placement}${placement.opened.block}`,
  );
  const holders = feedOf(
    context,
    "holders",
    (cursor) => context.call("blobs_holders", { limit: 50, cursor }),
    (holder) => holder.account,
  );
  const [terms] = await Promise.all([context.call("blobs_terms", []), holders.refresh(), placements.refresh()]);
  return { terms, holders, placements };
}

const termMetrics = (terms) =>
  ui.metrics([
    ["Holders", ui.number(terms.holders), "bonded storage providers"],
    [
      "Receipts",
      [ui.number(terms.receipts), h("span", { class: "dim" }, ` of ${terms.committee}`)],
      "needed for availability",
    ],
    ["Storage fee", ui.amount(terms.price), "per holder and MiB"],
    ["Stake", ui.amount(terms.lock), "per committee seat"],
  ]);

const noCommitteesNotice = () =>
  ui.notice(
    "plain",
    "This network uses no holders",
    h(
      "p",
      {},
      "Its validators store what is placed instead. Holders are full nodes that do this for a fee, on networks that require their receipts.",
    ),
  );

export const holdersPage = {
  name: "holders",
  title: () => "Holders",
  notFound: (id) => notFound("Holder", id),
  load,
  watch: (context) => context.onBlock((summary) => (summary === null || summary.events > 1) && context.reload()),
  view: ({ terms, holders, placements }, context) =>
    [
      ui.heading("Storage", "Holders"),
      terms.receipts ? termMetrics(terms) : noCommitteesNotice(),
      terms.receipts || holders.items.length
        ? ui.section(
            "By bond",
            null,
            ui.table("Holders", holderColumns, holders.items, {
              key: (holder) => holder.account,
              empty: coverage.emptyText("No holders are registered. Run `solvent node --holder` to become one."),
            }),
            holders.button(context),
          )
        : null,
      placements.isMissing
        ? ui.section("Placements", null, ui.noIndex("The list of placements"))
        : terms.receipts || placements.items.length
          ? ui.section(
              "Placements",
              "newest first",
              ui.table("Placements", placementColumns, placements.items, {
                key: (placement) => placement.placement,
                empty: coverage.emptyText("No placements yet.", placements.indexedFrom),
              }),
              placements.button(context),
            )
          : null,
    ].filter(Boolean),
};

const seatColumns = [
  { head: "Account", cell: (seat) => ui.account(seat.holder, { copy: true }) },
  { head: "Receipt", cell: (seat) => (seat.signed ? ui.badge("signed", "good") : ui.badge("waiting", "live")) },
];

const blobColumns = [
  { head: "Blob", cell: (blob) => ui.hash(blob.root, { copy: "root" }) },
  { head: "Size", num: true, cell: (blob) => h("span", { class: "num" }, format.bytes(blob.size)) },
];

const challengeColumns = [
  { head: "Holder", cell: (challenge) => ui.account(challenge.holder) },
  { head: "Challenger", cell: (challenge) => ui.account(challenge.challenger) },
  {
    head: "Chunk",
    num: true,
    cell: (challenge) => [ui.number(challenge.chunk), h("span", { class: "dim" }, ` of blob ${challenge.blob}`)],
  },
  { head: "Deadline", cell: (challenge) => ui.deadline(challenge.deadline) },
];

function placementSummary(placement) {
  const signers = receiptCount(placement);
  const verb = placement.status === "released" ? "stored" : signers > 1 ? "store" : "stores";
  return h(
    "p",
    { class: "lede" },
    `${signers ? format.count(signers, "node") : "No node"} ${verb} the ${contentsOf(placement)} of task `,
    ui.task(placement.task),
    ".",
    Number(placement.room) ? ` Each receipt also reserves ${format.bytes(placement.room)} for the model.` : null,
  );
}

function placementView(placement) {
  return [
    ui.heading(
      "Placement",
      placement.segment === null
        ? "Task data"
        : placement.isModel
          ? "Model"
          : `Checkpoint before segment ${placement.segment}`,
      placementBadge(placement),
    ),
    placementSummary(placement),
    ui.section("Progress", null, placementTrack(placement)),
    h(
      "div",
      { class: "split" },
      h(
        "div",
        {},
        ui.section(
          "Committee",
          Number(placement.pay) ? ["each is paid ", ui.amount(placement.pay)] : null,
          ui.table("Committee", seatColumns, placement.seats, {
            key: (seat) => seat.holder,
            empty: placement.status === "drawing" ? "No holder has been drawn yet." : "Nobody has signed.",
          }),
        ),
        placement.challenges.length
          ? ui.section("Chunk challenges", null, ui.table("Challenges", challengeColumns, placement.challenges))
          : null,
        ui.section(
          "Blobs",
          [format.count(placement.blobs, "blob"), " · ", format.bytes(placement.size)],
          ui.table("Blobs", blobColumns, placement.contents.slice(0, 200), {
            empty: placement.blobs ? "Released." : "None: URLs serve all of the data.",
          }),
        ),
      ),
      h(
        "div",
        {},
        ui.section(
          "Timeline",
          format.count(placement.events.length, "event") + coverage.since(placement.indexedFrom),
          timelineFrom(
            placement.events.map((event) => ({ ...event, isModel: placement.isModel })),
            placement.indexedFrom,
          ),
        ),
      ),
    ),
  ];
}

export const placementPage = {
  name: "placement",
  indexedFeature: "The placement page",
  title: () => "Placement",
  notFound: (id) => notFound("Placement", id),
  load: (context, id) => context.call("blobs_placement", [id]),
  watch: (context) => context.onBlock(() => context.data?.status !== "released" && context.reload()),
  view: placementView,
};
