// The usage of each tenant per day or month.

import { fetchText } from "./api.js";
import { card, cursorPager, selectField, table } from "./components.js";
import { button, showMessage } from "./dialogs.js";
import { h, notice, soft } from "./dom.js";
import { bytes, count, sentence } from "./format.js";
import { listParameters, manageHeading, tenantFilters, tenantLink } from "./manage.js";
import { queryString } from "./router.js";

const USAGE_COLUMNS = [
  { label: "Tenant", cell: (row) => tenantLink(row.tenant) },
  { label: "Period", cell: (row) => row.period },
  { label: "Requests", kind: "number", cell: (row) => count(row.requests) },
  { label: "Connections", kind: "number", cell: (row) => count(row.connections) },
  { label: "From clients", kind: "number", cell: (row) => bytes(row.bytes_in) },
  { label: "To clients", kind: "number", cell: (row) => bytes(row.bytes_out) },
];

export async function usageView(loader, { query }) {
  const { period = "month", from, to } = query;
  const parameters = { ...listParameters(query), period, from, to };
  const list = await loader.get("/usage", parameters);
  const dateField = (name, label) =>
    h("label", {}, soft(label), " ", h("input", { type: "date", name, value: query[name] ?? "" }));
  return [
    manageHeading("Usage", soft("Days and months are in UTC")),
    list?.warnings?.map((text) => notice("warn", sentence(text))),
    card(
      "Traffic",
      tenantFilters(
        selectField("period", "Period", [
          ["", "By month"],
          ["day", "By day"],
        ]),
        dateField("from", "From"),
        dateField("to", "To"),
        button("Download CSV", () => downloadUsage(parameters)),
      ),
      table(
        USAGE_COLUMNS,
        list?.usage,
        list?.next ? "No traffic on this page." : "No traffic in this period.",
      ),
      cursorPager(list),
    ),
  ];
}

/** Saves the rows of all pages. A plain link could not send the token. */
async function downloadUsage(parameters) {
  try {
    const text = await fetchText(
      `/usage${queryString({ ...parameters, after: null, limit: null, format: "csv" })}`,
    );
    const url = URL.createObjectURL(new Blob([text], { type: "text/csv" }));
    h("a", { href: url, download: "usage.csv" }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
  } catch (error) {
    showMessage("Cannot download the usage", h("p", { class: "bad" }, sentence(error.message)));
  }
}
