// Time series and availability timelines, drawn as SVG.

import { tone } from "./components.js";
import { h, patch, svg } from "./dom.js";
import { dateAndTime, duration, millis, percent, perSecond, timeOfDay, words } from "./format.js";

const HEIGHT = 100;
const POINTS_MIN = 12;

// The index of the point that the pointer or the arrow keys have selected, in all charts.
let cursor = null;

/**
 * Returns the charts of request rate, errors and latency. `traffic` supplies their headlines. They
 * leave out the time before `started`, in Unix seconds.
 */
export function trafficCharts(series, traffic, started = 0) {
  // The rate of a step that has just begun is mostly noise.
  const settled = series.filter((point, at) => at < series.length - 1 || point.seconds >= 3);
  const points = settled.filter(
    (point, at) => point.at >= started || at >= settled.length - POINTS_MIN,
  );
  const rate = (key) => (point) => (point.seconds > 0 ? point[key] / point.seconds : 0);
  const line = (label, color, value) => ({ label, color, values: points.map(value) });
  const times = points.map((point) => point.at * 1000);
  return h(
    "div",
    { class: "charts" },
    [
      {
        title: "Requests",
        headline: perSecond(traffic.rate),
        format: perSecond,
        lines: [line("now", "accent", rate("requests"))],
      },
      {
        title: "Errors",
        headline: percent(traffic.error_ratio),
        format: perSecond,
        lines: [line("now", "bad", rate("errors"))],
      },
      {
        title: "Latency (p95)",
        headline: millis(traffic.p95_ms),
        format: millis,
        lines: [
          ["p50", "good"],
          ["p95", "accent"],
          ["p99", "warn"],
        ].map(([name, color]) => line(name, color, (point) => point[`${name}_ms`])),
      },
    ].map((model) => chart({ ...model, times })),
  );
}

function chart(model) {
  const { title, headline, format, lines, times } = model;
  const last = times.length - 1;
  const at = Math.min(cursor ?? last, last);
  const peak = Math.max(0, ...lines.flatMap((line) => line.values));
  const top = roundUp(peak);
  const plot = svg(
    "svg",
    { viewBox: `0 0 ${last} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    svg("path", {
      class: "grid",
      d: [0, HEIGHT / 2, HEIGHT].map((y) => `M0 ${y}H${last}`).join(""),
    }),
    lines.toReversed().map((line) => curve(line, top, lines.length === 1)),
    cursor !== null && svg("path", { class: "cursor", d: `M${at} 0V${HEIGHT}` }),
  );
  const reading = ({ label, color, values }) =>
    h(
      "span",
      {},
      h("i", { class: `key ${color}` }),
      label === "now" && cursor !== null ? "" : `${label} `,
      h("b", {}, format(values[at])),
    );
  const figure = h(
    "figure",
    { class: "card chart" },
    h(
      "figcaption",
      {},
      h("h2", {}, title),
      h("span", {}, h("span", { class: "soft" }, "last 5 min "), h("strong", {}, headline)),
    ),
    h("div", { class: "legend" }, lines.map(reading)),
    h(
      "div",
      { class: "axes" },
      h(
        "div",
        { class: "scale", "aria-hidden": "true" },
        [top, top / 2].map((y) => h("span", {}, format(y, top))),
        h("span", {}, "0"),
      ),
      h(
        "div",
        {
          class: "plot",
          tabindex: 0,
          role: "img",
          "data-last": last,
          "data-at": at,
          "aria-label": `${title} since ${timeOfDay(times[0], false)}, with a peak of ${format(peak)}`,
        },
        plot,
      ),
      h(
        "div",
        { class: "times" },
        h("span", {}, timeOfDay(times[0], false)),
        h("b", {}, cursor !== null && timeOfDay(times[at])),
        h("span", {}, timeOfDay(times[last], false)),
      ),
    ),
  );
  figure.redraw = () => chart(model);
  return figure;
}

/** Returns the upper end of an axis: a round number whose half is also round. */
function roundUp(value) {
  if (!(value > 0)) return 1;
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1, 2, 3, 4, 6, 8].find((step) => step * unit >= value) ?? 10);
}

/** Draws a line with gaps where there is no value. A single point becomes a dot. */
function curve({ color, values }, top, isFilled) {
  const point = (value, x) => `${x} ${(HEIGHT - (value / top) * HEIGHT).toFixed(1)}`;
  const step = (value, x) =>
    (values[x - 1] ?? null) === null ? `M${point(value, x)}h0` : `L${point(value, x)}`;
  const d = values.map((value, x) => (value === null ? "" : step(value, x))).join("");
  const isAlone = (value, x) => value !== null && (values[x - 1] ?? values[x + 1] ?? null) === null;
  const dots = values
    .map((value, x) => (isAlone(value, x) ? `M${point(value, x)}h0` : ""))
    .join("");
  return svg(
    "g",
    { class: color },
    dots !== "" && svg("path", { class: "dots", d: dots }),
    isFilled && svg("path", { class: "area", d: `${d}V${HEIGHT}H0Z` }),
    svg("path", { class: "line", d }),
  );
}

/** Lets the pointer and the arrow keys select a point in the charts under `root`. */
export function watchCharts(root) {
  const select = (at) => {
    if (at === cursor) return;
    cursor = at;
    for (const figure of root.querySelectorAll(".chart")) patch(figure, figure.redraw());
  };
  const within = (plot, at) => Math.max(0, Math.min(Number(plot.dataset.last), at));
  const point = ({ target, clientX }) => {
    const plot = target.closest(".plot");
    const box = plot?.getBoundingClientRect();
    select(
      plot && within(plot, Math.round(((clientX - box.left) / box.width) * plot.dataset.last)),
    );
  };
  root.addEventListener("pointermove", point);
  root.addEventListener("pointerdown", point);
  root.addEventListener("focusout", () => select(null));
  root.addEventListener("keydown", ({ target, key }) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (step && target.matches(".plot")) select(within(target, Number(target.dataset.at) + step));
  });
  addEventListener("hashchange", () => select(null));
}

/** Draws when an endpoint was online, from its first known state until now. */
export function timeline(spans) {
  const [from, to] = [spans[0].from_ms, spans.at(-1).to_ms];
  const share = (ms) => (ms / Math.max(1, to - from)) * 100;
  const describe = ({ state, reason, from_ms, to_ms }) =>
    `${state}${reason ? ` (${words(reason)})` : ""} for ${duration((to_ms - from_ms) / 1000)} from ${dateAndTime(from_ms)}`;
  // Outages are drawn last and with a minimum width, so that a short one stays visible.
  const rectangle = (span) => {
    const width = Math.max(0.4, share(span.to_ms - span.from_ms));
    const x = Math.min(100 - width, share(span.from_ms - from));
    return svg(
      "rect",
      { class: tone(span.state), x: `${x}%`, width: `${width}%`, height: "100%" },
      svg("title", {}, describe(span)),
    );
  };
  const isOnline = (span) => span.state === "online";
  const states = [...new Set(spans.map((span) => span.state))];
  return h(
    "div",
    { class: "timeline" },
    svg(
      "svg",
      { role: "img", "aria-label": spans.slice(-5).map(describe).join("; ") },
      spans.toSorted((a, b) => isOnline(b) - isOnline(a)).map(rectangle),
    ),
    h(
      "div",
      { class: "times" },
      h("span", {}, dateAndTime(from, false)),
      h(
        "div",
        { class: "legend" },
        states.map((state) => h("span", {}, h("i", { class: `key ${tone(state)}` }), state)),
      ),
      h("span", {}, "now"),
    ),
  );
}
