// What all views are made of. Texts are children or plain values and stay text: no innerHTML.
//
//   html`<p>${text}</p>`                templates; useState, useEffect … come from here as well
//   <Page title aside=${buttons}>       a view's heading and content; sets the window's title
//   <Card title aside>                  a framed part of a page; label, if the title is no text
//   <StateDot state label>              a state by colour, shape and word; label=${false}: no word
//   <Badge kind="ok|busy|warn|bad|off"> a short word in a frame
//   <Table caption columns rows>        columns: [{title, value: (row) => what to show and sort by,
//                                       format?: (value) => text, cell?: (row) => what to show instead,
//                                       align?: "end", minor?: true (not on narrow screens),
//                                       unnamed?: true (heading for screen readers only)}];
//                                       with isFixed the user cannot sort;
//                                       rows have `id`, or give rowId; href: (row) => "#/…"; empty;
//                                       more: (row) => what stands below a row, such as its error
//   <Ago time>                          "5 min ago", kept up to date, the full time as a hint
//   <Until time>                        "in 5 min", the same for a time to come
//   <Meter part whole label text>       a bar from 0 to full; above 75 % it warns, unless isPlain
//   <Plot times series unit label>      uPlot: series [{name, values}], times in s; format(value)
//   <Empty title>what to do</Empty>     nothing there
//   <Waiting on=${live} />              until useLive(…) is ready: placeholder, or error with retry
//   <Failure error retry />             an error that a view got itself
//   <Filter value onInput label />      a search field; "/" puts the cursor there
//   <Tabs label tabs current />         tabs: [{id, title, href}]; arrow keys move
//   <Copy text />                       a button that copies
//   toast(text, "ok" | "bad")           a message for some seconds, read out by screen readers
//   canWrite()                          whether users may change what they see: show no button if not
//   seesWhole()                         whether they see the whole cluster; else only a token's stacks, and
//                                       of nodes the name, role and state

import { session } from "./api.js";
import { makeCell, useCell } from "./cell.js";
import { serverTime } from "./clock.js";
import { clockTime, compareNames, fullTime, since } from "./format.js";
import { Fragment, h } from "./vendor/preact.js";
import { useEffect, useMemo, useRef, useState } from "./vendor/hooks.js";
import htm from "./vendor/htm.js";

export { useCallback, useEffect, useMemo, useRef, useState } from "./vendor/hooks.js";
export { useCell } from "./cell.js";

export const html = htm.bind(h);
export const canWrite = () => Boolean(session.get()?.CanWrite);
export const seesWhole = () => !session.get()?.Stacks;

export function Page({ title, over, aside, children }) {
  useEffect(() => {
    document.title = title ? `${title} · Stackyard` : "Stackyard";
  }, [title]);
  return html`<div class="page">
    <header class="page-head">
      <div>
        ${over && html`<p class="over">${over}</p>`}
        <h1 tabindex="-1">${title}</h1>
      </div>
      ${aside && html`<div class="actions">${aside}</div>`}
    </header>
    ${children}
  </div>`;
}

export function Card({ title, label = title, aside, children, class: kind = "" }) {
  return html`<section class="card ${kind}" aria-label=${label}>
    ${
      title &&
      html`<header class="card-head"><h2>${title}</h2>${aside && html`<div class="actions">${aside}</div>`}</header>`
    }
    ${children}
  </section>`;
}

// ---- states ----

const STATE_KINDS = {
  ok: ["running", "ready", "reachable", "completed", "active", "up", "succeeded"],
  busy: ["new", "assigned", "accepted", "preparing", "prepared", "starting", "updating", "rollback_started"],
  warn: ["pending", "unknown", "drain", "pause", "paused", "rollback_paused", "warning", "not listening"],
  bad: ["failed", "rejected", "orphaned", "down", "disconnected", "unreachable", "error", "lost", "unhealthy"],
  done: ["complete", "rollback_completed"],
};
const KIND_OF = new Map(
  Object.entries(STATE_KINDS).flatMap(([kind, states]) => states.map((state) => [state, kind])),
);

// "ok", "busy", "warn", "bad", "done" or "off": the look of a state's name
export const stateKind = (state) => KIND_OF.get(state) ?? "off";

export function StateDot({ state, label = state }) {
  const word = String(label || state).replaceAll("_", " ");
  return html`<span class="state ${stateKind(state)}" title=${label === false ? state : undefined}>
    <i class="dot" aria-hidden="true"></i>${
      label === false ? html`<span class="unseen">${state}</span>` : word
    }
  </span>`;
}

export function Badge({ kind = "off", title, children }) {
  return html`<span class="badge ${kind}" title=${title}>${children}</span>`;
}

// ---- tables ----

const MOST_ROWS = 200; // more only when asked for: they are renewed every few seconds

export function Table({
  caption,
  class: kind,
  columns,
  rows,
  rowId = (row) => row.id,
  href,
  more,
  empty,
  sortBy,
  isFixed,
}) {
  const [order, setOrder] = useState(sortBy ?? null); // {column: title, isDown}
  const [isWhole, setWhole] = useState(false);
  const sorted = useMemo(() => {
    const column = order && columns.find(({ title }) => title === order.column);
    if (!column?.value) return rows;
    const upwards = [...rows].sort((one, other) => compare(column.value(one), column.value(other)));
    return order.isDown ? upwards.reverse() : upwards;
  }, [rows, order]);
  if (!rows.length && empty) return empty;
  const turn = (title) => setOrder({ column: title, isDown: order?.column === title && !order.isDown });
  return html`<div class="table-frame">
    <table class=${kind}>
      <caption class="unseen">${caption}</caption>
      <thead>
        <tr>
          ${columns.map((column) => {
            const isSorted = order?.column === column.title;
            const way = isSorted ? (order.isDown ? "descending" : "ascending") : undefined;
            return html`<th scope="col" class=${classOf(column)} aria-sort=${way} key=${column.title}>
              ${
                column.value && !isFixed
                  ? html`<button type="button" class="sort" onClick=${() => turn(column.title)}>
                    ${column.title}<i aria-hidden="true"></i>
                  </button>`
                  : column.unnamed
                    ? html`<span class="unseen">${column.title}</span>`
                    : column.title
              }
            </th>`;
          })}
        </tr>
      </thead>
      <tbody>
        ${(isWhole ? sorted : sorted.slice(0, MOST_ROWS)).map((row) => {
          const below = more?.(row);
          const cells = columns.map((column, at) => {
            const content = shown(column, row);
            return html`<td class=${classOf(column)} key=${column.title}>
              ${at === 0 && href ? html`<a class="row-link" href=${href(row)}>${content}</a>` : content}
            </td>`;
          });
          return html`<${Fragment} key=${rowId(row)}>
            <tr class=${below ? "has-more" : ""}>${cells}</tr>
            ${below && html`<tr class="more"><td colspan=${columns.length}>${below}</td></tr>`}
          </${Fragment}>`;
        })}
      </tbody>
    </table>
    ${
      sorted.length > MOST_ROWS &&
      !isWhole &&
      html`<button type="button" class="rest" onClick=${() => setWhole(true)}>Show all ${sorted.length.toLocaleString("en")}</button>`
    }
  </div>`;
}

const shown = ({ value, format = (one) => one, cell = (row) => format(value(row)) }, row) => cell(row);

const classOf = ({ align, minor, class: own }) =>
  [align === "end" && "end", minor && "minor", own].filter(Boolean).join(" ");

const compare = (one, other) =>
  typeof one === "string" ? compareNames(one, other) : (one ?? -Infinity) - (other ?? -Infinity);

// ---- small parts ----

const minute = makeCell(0); // one clock for all times on the dashboard
setInterval(() => document.hidden || minute.set(minute.get() + 1), 10_000);

export function Ago({ time, suffix = " ago" }) {
  useCell(minute);
  if (!time) return "–";
  const date = new Date(time);
  return html`<time datetime=${date.toISOString()} title=${fullTime(date)}>${since(time)}${suffix}</time>`;
}

export function Until({ time }) {
  useCell(minute);
  const date = new Date(time);
  return html`<time datetime=${date.toISOString()} title=${fullTime(date)}>in ${since(serverTime(), time)}</time>`;
}

export function Meter({ part, whole, label, text, isPlain }) {
  const isKnown = whole > 0 && part !== undefined && part !== null;
  const share = isKnown ? Math.min(1, part / whole) : 0;
  const percent = Math.round(share * 100);
  return html`<span
    class=${`meter ${isPlain ? "" : share > 0.9 ? "bad" : share > 0.75 ? "warn" : ""}`}
    role="meter"
    aria-label=${label}
    aria-valuemin="0"
    aria-valuemax="100"
    aria-valuenow=${percent}
    aria-valuetext=${isKnown ? (text ?? `${percent} %`) : "not known"}
    title=${`${label}: ${isKnown ? (text ?? `${percent} %`) : "not known"}`}
  >
    <i style=${{ width: `${share * 100}%` }}></i>
  </span>`;
}

export function Empty({ title, children }) {
  return html`<div class="empty"><p class="empty-title">${title}</p>${children && html`<p>${children}</p>`}</div>`;
}

export function Failure({ error, retry }) {
  return html`<div class="empty failed" role="alert">
    <p class="empty-title">This could not be loaded</p>
    <p>${error.message}</p>
    ${retry && html`<p><button type="button" onClick=${retry}>Try again</button></p>`}
  </div>`;
}

export function Waiting({ on }) {
  if (on?.error && !on.isReady) return html`<${Failure} error=${on.error} retry=${on.retry} />`;
  return html`<div class="waiting" role="status">
    <span class="unseen">Loading</span><i></i><i></i><i></i>
  </div>`;
}

export function Filter({ value, onInput, label = "Filter" }) {
  const field = useRef();
  useEffect(() => {
    const onKey = (event) => {
      if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping(event.target)) return;
      event.preventDefault();
      field.current?.focus();
    };
    document.addEventListener("keydown", onKey);
    return () => document.removeEventListener("keydown", onKey);
  }, []);
  return html`<input
    ref=${field}
    class="filter"
    type="search"
    aria-label=${label}
    placeholder=${label}
    value=${value}
    onInput=${(event) => onInput(event.target.value)}
    onKeyDown=${(event) => event.key === "Escape" && value && (event.preventDefault(), onInput(""))}
  />`;
}

const isTyping = (target) => target.closest?.("input, textarea, select, dialog");

export function Tabs({ label, tabs, current }) {
  const onKey = (event) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    const links = [...event.currentTarget.querySelectorAll("a")];
    const next = links[(links.indexOf(document.activeElement) + step + links.length) % links.length];
    event.preventDefault();
    next.focus();
  };
  return html`<nav class="tabs" aria-label=${label} onKeyDown=${onKey}>
    ${tabs.map(
      ({ id, title, href }) =>
        html`<a key=${id} href=${href} aria-current=${id === current ? "page" : undefined}>${title}</a>`,
    )}
  </nav>`;
}

export function Copy({ text, label = "Copy" }) {
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      toast("Copied");
    } catch {
      toast("The browser does not let pages copy here: select the text instead", "bad");
    }
  };
  return html`<button type="button" class="quiet" onClick=${copy}>${label}</button>`;
}

// ---- plots ----

export function Plot({ times, series, label, format = String, height = 150, top }) {
  const place = useRef();
  const plot = useRef();
  const latest = useRef();
  const data = useMemo(() => [times, ...series.map(({ values }) => values)], [times, series]);
  const names = series.map(({ name }) => name).join("\n");
  useEffect(() => {
    const draw = async () => {
      const { default: UPlot } = await import("./vendor/uplot.js"); // only views with a plot load it
      if (!place.current) return;
      plot.current?.destroy();
      const width = place.current.clientWidth;
      plot.current = new UPlot(
        plotOptions({ series, format, width, height, top }),
        latest.current,
        place.current,
      );
    };
    draw();
    const sizes = new ResizeObserver(() => {
      const width = place.current?.clientWidth;
      if (width && plot.current && width !== plot.current.width) plot.current.setSize({ width, height });
    });
    sizes.observe(place.current);
    const dark = matchMedia("(prefers-color-scheme: dark)");
    dark.addEventListener("change", draw);
    document.addEventListener("themechange", draw);
    return () => {
      sizes.disconnect();
      dark.removeEventListener("change", draw);
      document.removeEventListener("themechange", draw);
      plot.current?.destroy();
      plot.current = null;
    };
  }, [names, height, top]);
  useEffect(() => {
    latest.current = data;
    plot.current?.setData(data);
  }, [data]);
  const last = series.map(({ name, values }) => {
    const value = values.findLast((one) => one !== null && one !== undefined);
    return `${name}: ${value === undefined ? "no data" : format(value)}`;
  });
  return html`<div class="plot" role="img" aria-label=${`${label}. Latest: ${last.join(", ")}`} ref=${place}></div>`;
}

const LEAST_SPAN_S = 600; // a single point would get an axis of years

function plotOptions({ series, format, width, height, top }) {
  const axis = {
    stroke: colourOf("--muted"),
    font: "11px system-ui, sans-serif",
    grid: { stroke: colourOf("--line"), width: 1 },
    ticks: { show: false },
  };
  return {
    width,
    height,
    padding: [8, 18, 0, 0],
    cursor: { points: { size: 6 }, y: false },
    // without a pointer the legend has the latest values
    hooks: {
      ready: [showLatest],
      setData: [showLatest],
      setCursor: [(plot) => plot.cursor.idx === null && showLatest(plot)],
    },
    scales: {
      x: { range: (_, first, last) => [Math.min(first, last - LEAST_SPAN_S), last] },
      y: { range: (_, low, high) => [0, Math.max(top ?? 0, (high || 1) * 1.1)] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 60,
        values: (_, ticks, at, space, step) => ticks.map((tick) => tickText(tick, step)),
      },
      { ...axis, size: 66, space: 32, incrs: STEPS, values: (_, ticks) => ticks.map(format) },
    ],
    series: [
      { label: "Time", value: (_, time) => (time ? clockTime(time * 1000).slice(0, 5) : "–") },
      ...series.map(({ name }, at) => ({
        label: name,
        stroke: colourOf(`--series-${(at % 6) + 1}`),
        dash: at >= 6 ? [6, 3] : undefined,
        width: 1.5,
        spanGaps: false,
        value: (_, value) => (value === null || value === undefined ? "–" : format(value)),
      })),
    ],
  };
}

// Round steps of decimal numbers up to 50, and of sizes in bytes above.
const STEPS = [
  ...[-2, -1, 0, 1].flatMap((power) => [1, 2, 5].map((one) => one * 10 ** power)),
  ...[1, 2, 3, 4].flatMap((power) => [1, 2, 5, 10, 20, 50, 100, 200, 500].map((one) => one * 1024 ** power)),
];

function showLatest(plot) {
  const [, ...values] = plot.data;
  const last = values.map((series) => series.findLastIndex((value) => value !== null && value !== undefined));
  plot.setLegend({ idx: Math.max(0, ...last) }, false);
}

function tickText(time, step) {
  const date = new Date(time * 1000);
  const isMidnight = !date.getHours() && !date.getMinutes();
  if (step >= 86_400 || isMidnight)
    return date.toLocaleDateString(undefined, { day: "numeric", month: "short" });
  return clockTime(date).slice(0, 5);
}

// The canvas needs a colour as it is, and not the token's light-dark(…).
function colourOf(name) {
  const probe = document.createElement("i");
  probe.style.color = `var(${name})`;
  document.body.append(probe);
  const colour = getComputedStyle(probe).color;
  probe.remove();
  return colour;
}

// ---- messages ----

const toasts = makeCell([]);
let toastCount = 0;

export function toast(text, kind = "ok") {
  const id = (toastCount += 1);
  toasts.set([...toasts.get(), { id, text, kind }]);
  setTimeout(() => closeToast(id), kind === "bad" ? 12_000 : 5000);
}

const closeToast = (id) => toasts.set(toasts.get().filter((one) => one.id !== id));

export function Toasts() {
  return html`<div class="toasts" role="status" aria-live="polite">
    ${useCell(toasts).map(
      ({ id, text, kind }) => html`<div class="toast ${kind}" key=${id}>
        <span>${text}</span>
        <button type="button" class="quiet" aria-label="Close message" onClick=${() => closeToast(id)}>×</button>
      </div>`,
    )}
  </div>`;
}
