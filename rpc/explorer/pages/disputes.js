// The list of disputes, optionally filtered by outcome.

import * as ui from "../components/common.js";
import { disputeColumns, filters, notFound } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { demandColumns } from "../components/placement.js";
import { DISPUTE_STATUS } from "../lib/labels.js";
import * as coverage from "../components/coverage.js";

export const disputesPage = {
  name: "disputes",
  title: () => "Disputes",
  notFound: (status) => notFound("Outcome", status),
  load: async (context, status) => {
    const feed = feedOf(
      context,
      "disputes",
      (cursor) => context.call("disputes_list", { status, limit: 30, cursor }),
      (dispute) => String(dispute.dispute),
    );
    const demands = feedOf(
      context,
      "demands",
      (cursor) => context.callIndexed("disputes_demands", { limit: 10, cursor }),
      (demand) => `${demand.task}${demand.segment}${demand.opened.block}`,
    );
    const [statistics] = await Promise.all([
      context.call("explorer_statistics", []),
      feed.refresh(),
      status ? null : demands.refresh(),
    ]);
    return { feed, statistics, demands };
  },
  watch: (context) => context.onBlock(() => context.reload()),
  view: ({ feed, statistics, demands }, context, status) =>
    [
      ui.heading("Verification", "Disputes"),
      filters("Outcome", "disputes", status, [
        ["", "all", statistics.disputes?.total],
        ...Object.entries(DISPUTE_STATUS).map(([name, [, text]]) => [name, text, statistics.disputes?.[name]]),
      ]),
      ui.section(
        "Newest first",
        null,
        ui.table("Disputes", disputeColumns, feed.items, {
          key: (dispute) => String(dispute.dispute),
          empty: coverage.emptyText(status ? "No disputes with this outcome." : "No disputes yet.", feed.indexedFrom),
        }),
        feed.button(context),
      ),
      demands.items.length
        ? ui.section(
            "Checkpoint demands",
            "on-chain requests to make a checkpoint available",
            ui.table("Checkpoint demands", demandColumns, demands.items, {
              key: (demand) => `${demand.task}${demand.segment}${demand.opened.block}`,
            }),
            demands.button(context),
          )
        : coverage.missingNote("checkpoint demands that ended", demands.indexedFrom),
    ].filter(Boolean),
};
