// The search results page: a list of matches, or search tips.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { notFound } from "../components/tables.js";
import { addressNotice } from "../components/address_notice.js";
import { findResults, resultHref } from "../components/search.js";

const item = (result) =>
  h(
    "li",
    { key: result.kind + result.id },
    h(
      "a",
      { href: resultHref(result) },
      h("span", { class: "role" }, format.sanitize(result.kind, 20)),
      h("bdi", {}, format.sanitize(result.label || result.id, 90)),
    ),
  );

export const searchPage = {
  name: "search",
  title: (results, query) => `Search ${format.sanitize(query, 40)}`,
  load: (context, query) => findResults(context.rpc, query),
  notFound: (query) => notFound("Result", query),
  view: (results, context, query) => [
    ui.heading("Search", [h("bdi", {}, format.sanitize(query, 100))]),
    results.length
      ? h("ul", { class: "results" }, results.map(item))
      : (addressNotice(query) ??
        ui.notice(
          "plain",
          "No results",
          h(
            "p",
            {},
            "Search by block number, account address, task name, or at least four hexadecimal digits of a block, extrinsic or task hash. #3 finds block, dispute or referendum 3. Only development accounts, such as //Alice, can be found by name.",
          ),
        )),
  ],
};
