// The list of disputes, optionally filtered by outcome.

import { p, disputeColumns, filters, unknown as missing } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { demandColumns } from "../components/placement.js";
import { DISPUTE_STATUS } from "../lib/labels.js";

export const disputes = {
  name: "disputes",
  title: () => "Disputes",
  unknown: (status) => missing("Outcome", status),
  load: async (visit, status) => {
    const feed = feedOf(
      visit,
      "disputes",
      (cursor) => visit.call("disputes_list", { status, limit: 30, cursor }),
      (one) => String(one.dispute),
    );
    const demands = feedOf(
      visit,
      "demands",
      (cursor) => visit.indexed("disputes_demands", { limit: 10, cursor }),
      (one) => `${one.task}${one.segment}${one.opened.block}`,
    );
    const [statistics] = await Promise.all([
      visit.call("explorer_statistics", []),
      feed.refresh(),
      status ? null : demands.refresh(),
    ]);
    return { feed, statistics, demands };
  },
  watch: (visit) => visit.onBlock(() => visit.reload()),
  view: ({ feed, statistics, demands }, visit, status) =>
    [
      p.heading("Verification", "Disputes"),
      filters("Outcome", "disputes", status, [
        ["", "all", statistics.disputes.total],
        ...Object.entries(DISPUTE_STATUS).map(([name, [, text]]) => [name, text, statistics.disputes[name]]),
      ]),
      p.section(
        "Newest first",
        null,
        p.table("Disputes", disputeColumns, feed.items, {
          key: (one) => String(one.dispute),
          empty: status ? "No disputes with this outcome." : "No disputes yet.",
        }),
        feed.button(visit),
      ),
      demands.items.length
        ? p.section(
            "Checkpoint demands",
            "on-chain requests that a solver make a checkpoint available",
            p.table("Checkpoint demands", demandColumns, demands.items, {
              key: (one) => `${one.task}${one.segment}${one.opened.block}`,
            }),
            demands.button(visit),
          )
        : null,
    ].filter(Boolean),
};
