// Plots of the last day: CPU and memory of a service's tasks; CPU, memory and traffic of a node.

import { serverTime } from "../clock.js";
import { Card, Empty, html, Plot, useMemo, Waiting } from "../components.js";
import { binaryBytes, cores } from "../format.js";
import { usePolled } from "../polled.js";

const POINTS = 288; // one for five minutes
const EVERY_S = 60;
const HOUR_S = 3600;
const DAY_S = 24 * HOUR_S;
const LINES = 6;

// What a service or node has used; the shorter it exists, the finer the steps, down to `leastS`.
function useHistory(kind, { id, createdAt }, leastS, isEmpty) {
  const lastS = useMemo(() => Math.min(DAY_S, Math.max(leastS, (serverTime() - createdAt) / 1000)), [id]);
  return usePolled("/stackyard/usage/history", { [kind]: id, points: POINTS }, { everyS: EVERY_S, lastS, isEmpty });
}

const Nothing = () =>
  html`<${Empty} title="Nothing measured yet">Nodes measure every 15 seconds and keep a day.</${Empty}>`;

// ---- services ----

const hasNoTasks = (history) => !history.Times.length || !history.Series.length;

export function Usage({ service }) {
  const found = useHistory("service", service, HOUR_S / 6, hasNoTasks);
  const history = found.data;
  const lines = useMemo(
    () =>
      history && { cpu: linesOf(history.Series, "CpuCores"), memory: linesOf(history.Series, "MemoryBytes") },
    [history],
  );
  if (!history) return html`<${Waiting} on=${found} />`;
  if (hasNoTasks(history)) return html`<${Nothing} />`;
  return html`<div class="columns">
    <${Card} title="CPU" aside=${html`<span class="muted small">cores</span>`}><${Plot} label="CPU in cores" times=${history.Times} series=${lines.cpu} format=${cores} top=${0.1} height=${220} /></${Card}>
    <${Card} title="Memory"><${Plot} label="Memory" times=${history.Times} series=${lines.memory} format=${binaryBytes} top=${1 << 20} height=${220} /></${Card}>
  </div>`;
}

// A line for each task; of many tasks, the highest, the middle and the lowest value at each time.
function linesOf(series, member) {
  if (series.length <= LINES) return series.map((one) => ({ name: one.Name, values: one[member] }));
  const atEach = (series[0]?.[member] ?? []).map((_, at) =>
    series
      .map((one) => one[member][at])
      .filter((value) => value !== null && value !== undefined)
      .sort((one, other) => one - other),
  );
  const pick = (share) =>
    atEach.map((values) => (values.length ? values[Math.round((values.length - 1) * share)] : null));
  return [
    { name: "highest task", values: pick(1) },
    { name: "median", values: pick(0.5) },
    { name: "lowest task", values: pick(0) },
  ];
}

// ---- nodes ----

const hasNoValues = (history) => !withoutBeginning(history).Times.length;

export function NodeUsage({ node }) {
  const found = useHistory("node", node, HOUR_S, hasNoValues);
  const data = useMemo(() => found.data && withoutBeginning(found.data), [found.data]);
  const plots = useMemo(() => (data?.Times.length ? plotsOf(data.Series[0]) : []), [data]);
  if (found.error?.status === 403) return null; // deploy tokens see their own tasks only
  if (plots.length) {
    return html`<div class="columns narrow">
      ${plots.map(
        ({ title, series, format, top }) => html`<${Card} key=${title} title=${title}>
          <${Plot} label=${title} times=${data.Times} series=${series} format=${format} top=${top} />
        </${Card}>`,
      )}
    </div>`;
  }
  if (node.state === "down") return null; // it keeps its measurements itself
  return html`<${Card} title="Last day">
    ${found.isReady ? html`<${Nothing} />` : html`<${Waiting} on=${found} />`}
  </${Card}>`;
}

// Leaves out the time before the node measured anything.
function withoutBeginning({ Times: times, Series: [one] }) {
  const first = one ? one.MemoryBytes.findIndex((value) => value !== null) : -1;
  if (first < 0) return { Times: [], Series: [] };
  const shown = Object.entries(one).map(([name, values]) => [name, Array.isArray(values) ? values.slice(first) : values]);
  return { Times: times.slice(first), Series: [Object.fromEntries(shown)] };
}

const perSecond = (number) => `${binaryBytes(number)}/s`;

const plotsOf = (one) => [
  { title: "CPU", series: [{ name: "Cores", values: one.CpuCores }], format: cores, top: 0.1 },
  { title: "Memory", series: [{ name: "In use", values: one.MemoryBytes }], format: binaryBytes, top: 1 << 20 },
  {
    title: "Traffic",
    series: [
      { name: "In", values: one.ReceivedBytesPerS },
      { name: "Out", values: one.SentBytesPerS },
    ],
    format: perSecond,
    top: 1024,
  },
];
