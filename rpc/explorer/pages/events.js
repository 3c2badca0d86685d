// Events of the whole chain, all or of one kind.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { feedOf } from "../components/feed.js";
import { eventItem } from "../components/value.js";
import { filters, notFound } from "../components/tables.js";
import * as coverage from "../components/coverage.js";

/** A filter for each pallet that has events. The metadata is fetched once for each open page. */
async function palletFilters(context) {
  context.state.kinds ??= (await context.call("state_getMetadata", [])).pallets
    .filter((pallet) => pallet.events.length)
    .map((pallet) => [pallet.name, format.words(pallet.name)]);
  return [["", "all"], ...context.state.kinds];
}

/** Events of one block follow under one heading. */
function byBlock(items) {
  const groups = [];
  for (const event of items) {
    if (groups.at(-1)?.block !== event.block) groups.push({ block: event.block, time: event.time, events: [] });
    groups.at(-1).events.push(event);
  }
  return groups;
}

export const eventsPage = {
  name: "events",
  indexedFeature: "The list of events",
  title: (_, kind) => (kind ? `Events of ${format.sanitize(kind, 40)}` : "Events"),
  notFound: (kind) => notFound("Event type", kind),
  load: async (context, kind) => {
    const feed = feedOf(
      context,
      "events",
      (cursor) => context.call("explorer_events", { kind, limit: 50, cursor }),
      (event) => `${event.blockHash}${event.index}`,
    );
    const [kinds] = await Promise.all([palletFilters(context), feed.refresh()]);
    return { feed, kinds };
  },
  watch: (context) => context.onBlock(() => context.reload()),
  view: ({ feed, kinds }, context, kind) =>
    [
      ui.heading("Chain", kind ? `Events: ${format.sanitize(kind, 40)}` : "Events"),
      filters("Event types", "events", kind, kinds),
      feed.items.length
        ? byBlock(feed.items).map((group) =>
            h(
              "section",
              { class: "group", key: String(group.block) },
              h(
                "h2",
                { class: "group-head" },
                "Block ",
                ui.block(group.block),
                h("span", { class: "dim" }, " · "),
                ui.time(group.time),
              ),
              h("ol", { class: "events" }, group.events.map(eventItem)),
            ),
          )
        : h("p", { class: "empty" }, coverage.emptyText("No matching events.", feed.indexedFrom)),
      feed.button(context),
    ]
      .flat()
      .filter(Boolean),
};
