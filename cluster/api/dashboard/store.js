// One live copy of the cluster for all views. A view names what it shows, and is rendered again
// when that changes:
//
//   const live = useLive("nodes", "tasks");
//   if (!live.isReady) return html`<${Waiting} on=${live} />`;
//   live.nodes.map(…); live.tasks.byId.get(id);
//
// Kinds: nodes, services, tasks, usage, volumes, domains (`shape.js` says what is in them), stacks,
// networks and dependences (as the API has them). Nodes, services and tasks arrive as they change: the server sends
// only what differs from the last answer. The others are fetched every few seconds while some view
// shows them, once for all views. A hidden tab asks for nothing.
// A kind may have a query, as in "usage?service=ID": it is in the result by the kind's name.
//   refresh("stacks", …)   after a change that the view made itself
//   recentEvents           a cell with the cluster's events of the last day, the newest first
//   leadership             a cell: whether the cluster has a leader
//   staleness              a cell: whether nodes, services and tasks have stopped arriving

import { get, getText, link, readLines, whileVisible } from "./api.js";
import { makeCell } from "./cell.js";
import { serverTime } from "./clock.js";
import { compareNames } from "./format.js";
import { domainsOf, makeList, nodeOf, serviceOf, taskOf, usageOf, volumesOf } from "./shape.js";
import { useEffect, useMemo, useState } from "./vendor/hooks.js";

const WATCHED = {
  nodes: { member: "Nodes", shape: nodeOf, isSorted: true },
  services: { member: "Services", shape: serviceOf, isSorted: true },
  tasks: { member: "Tasks", shape: taskOf },
};
const POLLED = {
  usage: { path: "/stackyard/usage", everyS: 10, shape: usageOf },
  stacks: { path: "/stacks", everyS: 15, id: "Name" },
  networks: { path: "/networks", everyS: 15, id: "Id" },
  volumes: { path: "/stackyard/volumes", everyS: 20, shape: volumesOf },
  dependences: { path: "/stackyard/dependences", everyS: 20, shape: (answer) => answer },
  domains: { path: "/stackyard/entry", everyS: 20, shape: domainsOf },
};

// Views are ready without these, and show less: a cluster without a leader does not tell them.
const EXTRAS = ["usage", "stacks", "domains"];
const WAIT_S = 10; // the server answers earlier when something changes
const LATE_MS = 5000; // after that the server counts as gone
const PAUSE_MS = 800; // between two answers, however much changes
const RETRY_MS = 2000;
const SHARE = 40; // a poll waits at least so many times as long as the last answer took
const LONGEST_PAUSE_MS = 60_000;
const EVENTS_KEPT = 300;
const DAY_S = 24 * 3600;

const UNKNOWN = { data: undefined, error: null };
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const isIdle = () => document.hidden || link.get().state === "signed-out";

export const leadership = makeCell(true);
export const staleness = makeCell(false);

// When the state that is shown has arrived, in ms; 0 if that is not known.
export function shownStateTime() {
  if (viewers) return watchedAt;
  const times = [...polls.values()].filter((poll) => poll.isUsed).map((poll) => poll.fetchedAt);
  return times.length ? Math.min(...times) : 0;
}

export function useLive(...names) {
  const cells = useMemo(() => names.map((name) => [name.split("?")[0], cellOf(name)]), [names.join()]);
  const [, render] = useState(0);
  useEffect(() => {
    const again = () => render((count) => count + 1);
    const ends = cells.map(([, cell]) => cell.follow(again));
    again();
    return () => ends.forEach((end) => end());
  }, [cells]);
  const live = { isReady: true, error: null, retry: () => refresh() };
  for (const [kind, cell] of cells) {
    const { data, error } = cell.get();
    live[kind] = data;
    if (EXTRAS.includes(kind)) continue;
    if (data === undefined) live.isReady = false;
    live.error ??= error;
  }
  return live;
}

// Renews what is shown at once: the kinds that are named, or all.
export function refresh(...kinds) {
  watch();
  for (const [name, poll] of polls) {
    if (!kinds.length || kinds.includes(name.split("?")[0])) poll.renew();
  }
}

function cellOf(name) {
  if (WATCHED[name]) return watched[name].cell;
  if (!polls.has(name)) polls.set(name, new Poll(name));
  return polls.get(name).cell;
}

// ---- nodes, services and tasks: as they change ----

let viewers = 0;
let tag = "";
let watchedAt = 0;
let isWatching = false;
let early = isIdle() ? null : get("/stackyard/changes"); // on its way while the dashboard is still being made
early?.catch(() => {});

const watched = Object.fromEntries(
  Object.entries(WATCHED).map(([kind, about]) => {
    const onUse = (isUsed) => {
      viewers += isUsed ? 1 : -1;
      watch();
    };
    return [kind, { ...about, known: new Map(), cell: makeCell(UNKNOWN, onUse) }];
  }),
);

async function watch() {
  if (isWatching) return;
  isWatching = true;
  let waitS = 0; // the first answer, also after a lost connection, comes at once
  while (viewers && !isIdle()) {
    try {
      const query = { since: tag, wait: waitS };
      const news = await (early ??
        get("/stackyard/changes", query, undefined, waitS ? waitS * 1000 + LATE_MS : undefined));
      early = null;
      waitS = WAIT_S;
      tag = news.Tag;
      take(news);
      await sleep(PAUSE_MS);
    } catch (error) {
      early = null;
      waitS = 0;
      if (error.status === 503) leadership.set(false); // only the leader answers deploy tokens
      staleness.set(error.status !== 503 && watchedAt > 0);
      for (const { cell } of Object.values(watched)) cell.set({ ...cell.get(), error });
      await sleep(RETRY_MS);
    }
  }
  isWatching = false;
  staleness.set(false);
}

function take(news) {
  watchedAt = serverTime();
  staleness.set(false);
  leadership.set(news.HasLeader);
  for (const one of Object.values(watched)) {
    const { known, cell, member, shape, isSorted } = one;
    const changed = news[member] ?? [];
    if (news.IsWhole) known.clear();
    const gone = (news.Removed ?? []).filter((id) => known.delete(id));
    // the leader reads all certificates for the domains, so only a changed spec or an outage renews them
    const isUpdated = (item) => known.get(item.ID)?.updatedAt !== Date.parse(item.UpdatedAt);
    const isUpOrDown = (item) => !known.get(item.ID)?.running !== !item.ServiceStatus?.RunningTasks;
    const hasOtherProblem = (item) => known.get(item.ID)?.reason?.Summary !== item.Condition?.Reason?.Summary;
    if (member === "Services" && (gone.length || [isUpdated, isUpOrDown, hasOtherProblem].some((differs) => changed.some(differs)))) refreshPolls("domains");
    for (const item of changed) known.set(item.ID, shape(item));
    const hasChanged = news.IsWhole || changed.length || gone.length;
    if (!hasChanged && !cell.get().error) continue;
    if (member === "Services" && cell.get().data) refreshPolls("stacks");
    const items = [...known.values()];
    if (isSorted) items.sort((first, second) => compareNames(first.name, second.name));
    cell.set({ data: hasChanged ? makeList(items) : cell.get().data, error: null });
  }
}

// ---- the rest: every few seconds ----

const polls = new Map(); // by name: a kind, perhaps with a query

function refreshPolls(kind) {
  for (const [name, poll] of polls) if (name.split("?")[0] === kind) poll.renew();
}

class Poll {
  constructor(name) {
    const [kind, query] = name.split("?");
    Object.assign(this, POLLED[kind]);
    if (query) this.path += `?${query}`;
    this.text = "";
    this.timer = 0;
    this.fetchedAt = 0;
    this.isUsed = false;
    this.isFetching = false;
    this.isOutdated = false;
    this.cell = makeCell(UNKNOWN, (isUsed) => {
      this.isUsed = isUsed;
      if (!isUsed && query) this.forget(); // one for each service that was looked at
      this.renew();
    });
  }

  forget() {
    this.text = "";
    this.cell.set(UNKNOWN);
  }

  renew() {
    this.isOutdated = this.isFetching;
    if (!this.isFetching) this.fetch();
  }

  async fetch() {
    clearTimeout(this.timer);
    if (!this.isUsed || isIdle()) return;
    this.isFetching = true;
    const began = performance.now();
    try {
      const text = await getText(this.path);
      this.fetchedAt = serverTime();
      // no change: nothing is parsed and nothing rendered
      if (this.isUsed && (text !== this.text || this.cell.get().error)) {
        this.text = text;
        this.cell.set({ data: this.read(JSON.parse(text)), error: null });
      }
    } catch (error) {
      this.cell.set({ ...this.cell.get(), error });
    }
    this.isFetching = false;
    const pauseMs = Math.max(this.everyS * 1000, SHARE * (performance.now() - began));
    const waitMs = this.isOutdated ? PAUSE_MS : link.get().state === "lost" ? RETRY_MS : pauseMs;
    this.isOutdated = false;
    this.timer = setTimeout(() => this.fetch(), Math.min(waitMs, LONGEST_PAUSE_MS));
  }

  read(content) {
    return this.shape ? this.shape(content) : makeList(content, this.id);
  }
}

// ---- events ----

let stopEvents = null;

export const recentEvents = makeCell([], (isUsed) => {
  stopEvents?.abort();
  stopEvents = isUsed ? new AbortController() : null;
  if (isUsed) followEvents(stopEvents.signal);
});

async function followEvents(signal) {
  let isAllowed = true; // deploy tokens may not see events
  const follow = async (visible) => {
    const known = new Set(recentEvents.get().map(keyOf));
    const since = recentEvents.get()[0]?.time ?? Math.floor(serverTime() / 1000) - DAY_S;
    const query = { since, filters: { scope: ["swarm"] } };
    try {
      for await (const event of readLines("/events", query, visible)) {
        if (known.has(keyOf(event))) continue;
        recentEvents.set([event, ...recentEvents.get()].slice(0, EVENTS_KEPT));
      }
    } catch (error) {
      if (error.status === 403) isAllowed = false;
    }
  };
  await whileVisible((visible) => isAllowed && follow(visible), signal, RETRY_MS);
}

const keyOf = (event) => `${event.timeNano} ${event.Actor.ID} ${event.Action}`;

// ---- when the dashboard is looked at again, or another user has signed in ----

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) refresh();
});
leadership.follow((hasLeader) => hasLeader && refresh());
link.follow(({ state }) => {
  if (state === "up") refresh();
  if (state !== "signed-out") return;
  tag = "";
  watchedAt = 0;
  recentEvents.set([]);
  for (const { cell, known } of Object.values(watched)) {
    known.clear();
    cell.set(UNKNOWN);
  }
  for (const poll of polls.values()) poll.forget();
});
