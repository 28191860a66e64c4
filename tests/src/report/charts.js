"use strict";
// The charts above the timeline, which share its time axis. The timeline's script calls
// `drawCharts`.
const FAILED = new Set(["error", "cut", "wrong", "open"]);
const BAR = 6,
  FAILURES = { top: 18, height: 44 },
  LATENCY = { top: 86, height: 110 };

// A connection that was cut after its setup has failed when it ended, and not when it opened.
const wasCutLater = (request) => request.class === "cut" && request.answered < request.to;
const failedAt = (request) => (wasCutLater(request) ? request.to : request.due);

function drawCharts(width, scale) {
  const chart = document.getElementById("chart"),
    pen = chart.getContext("2d");
  const height = LATENCY.top + LATENCY.height + 10;
  chart.style.width = `${width + 2}px`;
  chart.style.height = `${height + 2}px`;
  chart.width = width * scale;
  chart.height = height * scale;
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  pen.font = "11px system-ui, sans-serif";
  pen.textBaseline = "middle";
  pen.fillStyle = colours.fault;
  for (const bar of faultBars.filter((bar) => bar.fault.from !== null)) {
    const left = Math.max(x(bar.from), NAMES),
      right = Math.max(x(bar.to), x(bar.from) + 3);
    if (right > left) pen.fillRect(left, 0, right - left, height);
  }
  const inView = (at) => at >= view[0] && at <= view[1];
  const visible = [...shown].filter((request) => inView(request.due) || inView(failedAt(request)));
  const failed = visible.filter(
    (request) => FAILED.has(request.class) && inView(failedAt(request)),
  );
  const finished = visible.filter((request) => request.to !== null && inView(request.due));
  drawFailures(pen, width, failed);
  const longest = drawLatencies(pen, width, finished);
  chart.setAttribute(
    "aria-label",
    `Failures and latency over time: ${failed.length} of ` +
      `${visible.length} requests failed, and the longest took ${seconds(longest)}.`,
  );
}

function drawGridLine(pen, width, y, label) {
  pen.fillStyle = colours.line;
  pen.fillRect(NAMES, Math.round(y), width - NAMES, 1);
  pen.fillStyle = colours.soft;
  pen.textAlign = "right";
  pen.fillText(label, NAMES - 6, y);
  pen.textAlign = "left";
}

function drawFailures(pen, width, failed) {
  const counts = new Map();
  for (const request of failed) {
    const bar = Math.floor((x(failedAt(request)) - NAMES) / BAR);
    counts.set(bar, (counts.get(bar) ?? 0) + 1);
  }
  const most = Math.max(1, ...counts.values()),
    base = FAILURES.top + FAILURES.height;
  drawGridLine(pen, width, FAILURES.top, String(most));
  drawGridLine(pen, width, base, "0");
  pen.fillStyle = colours.front;
  const period = (time(NAMES + BAR) - time(NAMES)).toPrecision(2);
  pen.fillText(`failed requests per ${period} s (${failed.length} in total)`, NAMES + 4, 9);
  pen.fillStyle = colours.cut;
  for (const [bar, count] of counts) {
    const height = (count / most) * FAILURES.height;
    pen.fillRect(NAMES + bar * BAR, base - height, BAR - 1, height);
  }
}

// Draws the latencies on a logarithmic scale from 1 ms, and returns the longest one.
function drawLatencies(pen, width, finished) {
  const latencyOf = (request) => request.answered - request.due;
  const longest = finished.reduce((most, request) => Math.max(most, latencyOf(request)), 0);
  const decades = Math.max(Math.ceil(Math.log10(Math.max(longest, 0.001) * 1000)), 2);
  const y = (latency) =>
    LATENCY.top + LATENCY.height * (1 - Math.max(Math.log10(latency * 1000), 0) / decades);
  for (let power = 0; power <= decades; power++) {
    const label = power < 3 ? `${10 ** power} ms` : `${10 ** (power - 3)} s`;
    drawGridLine(pen, width, y(10 ** power / 1000), label);
  }
  pen.fillStyle = colours.front;
  pen.fillText("latency", NAMES + 4, LATENCY.top - 9);
  for (const request of finished) {
    const outcome = wasCutLater(request) ? "complete" : request.class;
    const size = FAILED.has(outcome) ? 4 : 2;
    pen.fillStyle = colours[outcome];
    pen.fillRect(x(request.due) - size / 2, y(latencyOf(request)) - size / 2, size, size);
  }
  return longest;
}
