// The public ports of TCP and UDP endpoints.

import { fullName, objectPath, remove, send } from "./api.js";
import { badge, card, cursorPager, detail, endpointLink, table } from "./components.js";
import {
  choiceField,
  confirmAction,
  createButton,
  inputField,
  openForm,
  withActions,
} from "./dialogs.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";
import {
  endpointFilter,
  listParameters,
  manageHeading,
  stateFilter,
  tenantFilters,
} from "./manage.js";

const portDetails = (port) => [h("p", {}, sentence(port.message)), port.urls.map(detail)];

const PORT_COLUMNS = [
  { label: "Port", cell: ({ port }) => h("span", { class: "name" }, `${port}`) },
  {
    label: "Endpoint",
    cell: ({ endpoint, protocols }) => endpoint && endpointLink(endpoint, protocols[0]),
  },
  { label: "Status", cell: (port) => badge(port.status) },
  { label: "Details", kind: "prose", cell: portDetails },
];

export async function portsView(loader, { query }) {
  const list = await loader.get("/ports", {
    ...listParameters(query),
    state: query.state,
    endpoint: query.endpoint,
  });
  const columns = withActions(PORT_COLUMNS, ({ port }) => `${port}`, { Delete: deletePort });
  return [
    manageHeading("Ports"),
    card(
      "Public ports",
      tenantFilters(
        stateFilter("active", "failed"),
        endpointFilter(query),
        createButton("Add port", () => addPort(query.endpoint)),
      ),
      table(columns, list?.ports, "No ports."),
      cursorPager(list),
    ),
  ];
}

const addPort = (suggestedEndpoint) =>
  openForm({
    title: "Add port",
    fields: [
      inputField(
        "Endpoint",
        { name: "endpoint", required: true, value: suggestedEndpoint },
        "Anybody can connect, unless a rule restricts the endpoint's networks.",
      ),
      choiceField(
        "Protocols",
        "protocols",
        { tcp: "TCP", udp: "UDP", "tcp,udp": "TCP and UDP" },
        "tcp",
      ),
      inputField("Number", {
        name: "port",
        type: "number",
        min: 1,
        max: 65535,
        placeholder: "Automatic",
      }),
    ],
    submit: ({ endpoint, protocols, port }) =>
      send("POST", "/ports", {
        endpoint: fullName(endpoint),
        protocols: protocols.split(","),
        port: port ? Number(port) : null,
      }),
    result: portDetails,
  });

const deletePort = (port) =>
  confirmAction(
    "Delete",
    port.endpoint ? `port ${port.port} of ${port.endpoint}` : `port ${port.port}`,
    "The port closes on all nodes, and its connections end.",
    () => remove(objectPath("ports", port.port), port),
  );
