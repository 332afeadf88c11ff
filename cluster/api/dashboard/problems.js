// Pure: what needs somebody's attention, the worst first.

import { serverTime } from "./clock.js";
import { taskName } from "./shape.js";

const LATELY_MS = 60 * 60 * 1000;
const RECOVERED_MS = 5 * 60 * 1000; // a service that has not failed for so long is well again
const NO_HEARTBEAT = "heartbeat failure"; // Docker's words
const ASK_THE_DOCTOR = "`stack cluster doctor` says what to do.";
const RESTORE_COMMAND = "`stack backup restore "; // as in stack/engine_api/phrases.py

// → [{id, kind: "bad" | "warn" | "busy", title, href, what, why, next?, where, at, times, service?, task?}]
//   what: in a few words; why: the error in full; next: what the cluster will do or the user should;
//   where: the node's name; times: how often it failed; task: the one with the error
export function findProblems({ nodes, services, tasks, volumes = [], domains = [] }, now = serverTime()) {
  const byService = Map.groupBy(tasks, (task) => task.serviceId);
  const ofServices = services.map((service) => serviceProblem(service, byService.get(service.id) ?? [], nodes, now)).filter(Boolean);
  const down = new Set(ofServices.filter((one) => one.isDown).map((one) => one.service.name));
  const explained = new Set(ofServices.filter((one) => one.problem && one.kind !== "busy").map((one) => one.service.name));
  const isAffected = (route) => down.has(route.Service) || (route.Outage && explained.has(route.Service));
  const silent = domains.filter((route) => isAffected(route) && !route.Redirect && !route.IsShadowed);
  const found = [
    ...lostDataProblems(services, tasks),
    ...nodes.map(nodeProblem),
    ...domainProblems(domains, silent, now),
    ...volumes.map(restoreTestProblem),
    ...(volumes.backups ?? []).map((one) => backupProblem((one.Trouble && one.IsEnough !== false) || !one.Elsewhere?.Trouble ? one : { ...one, ...one.Elsewhere, Kept: [one.Elsewhere] })),
    ...ofServices.map((problem) => withSite({ ...problem, next: withoutOffer(problem.next) }, silent)),
  ].filter(Boolean);
  const weight = ({ kind, isSite, isOffer }) => (isOffer ? -1 : isSite ? 0 : { bad: 1, warn: 2, busy: 3 }[kind]);
  return found.sort((one, other) => weight(one) - weight(other) || other.at - one.at);
}

// One problem for each stack, or service without one, whose tasks wait for lost volumes. Its `next` step is the
// managers' offer: the one command that restores them all.
export function lostDataProblems(services, tasks) {
  const waiting = tasks.filter((task) => task.isWanted && isOffer(task.next));
  const byId = new Map(waiting.length ? services.map((service) => [service.id, service]) : []);
  const found = new Map();
  for (const task of waiting) {
    const service = byId.get(task.serviceId);
    if (!service) continue;
    const href = service.stack ? `#/stacks/${encodeURIComponent(service.stack)}` : `#/services/${service.id}`;
    found.set(href, { id: `lost ${href}`, kind: "bad", isOffer: true, title: service.stack || service.name, href, what: "waits for lost data", why: "", next: task.next, where: "", at: task.at, times: 1 });
  }
  return [...found.values()];
}

const isOffer = (next) => Boolean(next?.includes(RESTORE_COMMAND));

// A next step for a list that shows the `lostDataProblems` too.
export const withoutOffer = (next) => (isOffer(next) ? "" : next);

// The problem of a service under the name of its site, if that is among the `silent` routes.
function withSite(problem, silent) {
  const [first, ...others] = silent.filter((route) => route.Service === problem.service.name);
  if (!first) return problem;
  const isDown = others.length ? "are down" : "is down";
  return {
    ...problem,
    isSite: problem.kind === "bad",
    title: others.length ? `${first.address} and ${others.length} more` : first.address,
    what: problem.problem && first.Outage.Effect === "may fail" ? "may fail" : isDown,
    why: `${first.Service} ${problem.problem?.Summary ?? "does not run"}${problem.why && `: ${problem.why}`}`,
  };
}

function nodeProblem(node) {
  const isLost = node.isManager && node.reachability === "unreachable";
  if (node.state === "ready" && !isLost) return null;
  return {
    id: node.id,
    kind: node.state === "down" || isLost ? "bad" : "warn",
    title: node.name,
    href: `#/nodes/${node.id}`,
    what: node.state === "ready" ? "manager cannot be reached" : `node is ${node.state}`,
    why: node.message === NO_HEARTBEAT ? "it has stopped answering the managers" : node.message,
    next: ASK_THE_DOCTOR,
    where: "",
    at: node.updatedAt,
    times: 1,
  };
}

// One for each domain, however many paths it has, and one for all if the proxy does not run. The `silent`
// routes are part of the problem of their service.
function domainProblems(domains, silent, now) {
  const found = new Map();
  for (const route of domains) {
    if (domains.nodes.length && silent.includes(route) && !hasExpired(route, now)) continue;
    const trouble = domainTrouble(route, domains, now);
    const title = domains.nodes.length ? route.Name : "Domains";
    if (trouble && found.get(title)?.kind !== "bad") found.set(title, { ...trouble, id: `domain ${title}`, title, href: `#/services/${route.Service}`, where: "", at: 0, times: 1 });
  }
  return found.values();
}

// Why a route of `domains` is not served as it should be: {kind, what, why, next}, or null.
export function domainTrouble(route, domains, now = serverTime()) {
  const trouble = (kind, what, command, why = "") => ({ kind, what, why, next: `Run \`${command}\`.` });
  if (!domains.nodes.length)
    return trouble("bad", "reverse proxy is not running", domains.isDeployed ? "stack ps stackyard-entry" : "stack proxy up");
  if (route.IsShadowed) return trouble("warn", "served by another service", "stack proxy status");
  if (route.Outage && !hasExpired(route, now)) {
    const { Severity, Effect, Reason, Remedy } = route.Outage;
    return { kind: Severity === "error" ? "bad" : "warn", what: Effect, why: `${route.Service} ${Reason}`, next: sentence(Remedy) };
  }
  if (!route.Tasks && !route.Redirect && !route.IsStopped) {
    const command = `stack service ps ${route.Service}`;
    return route.IsStarting ? trouble("warn", "no healthy task yet", command) : trouble("bad", "does not answer: no healthy task", command);
  }
  if (!route.Certificate) return trouble("warn", "no certificate yet", "stack proxy status", route.CertificateError);
  if (hasExpired(route, now)) return trouble("bad", "certificate has expired", "stack proxy status", route.CertificateError);
  if (route.CertificateError) return trouble("warn", "certificate cannot be renewed", "stack proxy status", route.CertificateError);
  return route.Certificate.RenewBy * 1000 < now ? trouble("warn", "certificate expires soon", "stack proxy status") : null;
}

const hasExpired = (route, now) => Boolean(route.Certificate) && route.expiresAt < now;

function backupProblem({ Name, Trouble, Error, Kept }) {
  const at = Date.parse(Kept[0]?.TakenAt) || 0;
  return Trouble && { id: `backups ${Name}`, kind: "warn", title: Name, href: "#/volumes", what: Trouble, why: Error, next: ASK_THE_DOCTOR, where: Kept[0]?.Node ?? "", at, times: 1 };
}

function restoreTestProblem(volume) {
  const test = volume.Proof;
  const next = `Fix the cause, then run \`stack backup verify ${volume.Name}\`.`;
  return test?.Error && { id: `restore test ${volume.id}`, kind: "bad", title: volume.Name, href: "#/volumes", what: "its restore test failed", why: test.Error, next, where: "", at: Date.parse(test.At), times: 1 };
}

function serviceProblem(service, tasks, nodes, now) {
  const { kind, what, task, isDown, problem, next } = conditionOf(service, tasks, now);
  if (!what) return null;
  if (problem) return { id: service.id, kind, title: service.name, href: `#/services/${service.id}`, what, why: problem.Cause, next, where: "", at: 0, times: 1, service, problem };
  return {
    id: service.id,
    kind,
    isDown,
    title: task && !isDown ? taskName(task, { byId: new Map([[service.id, service]]) }, nodes) : service.name,
    href: `#/services/${service.id}`,
    what,
    why: task ? task.error || task.message : (service.schedule?.Trouble?.Reason ?? service.rollout?.message ?? ""),
    next: task?.next,
    where: (task && nodes.byId.get(task.nodeId)?.name) ?? "",
    at: task?.at ?? service.rollout?.startedAt ?? (Date.parse(service.schedule?.Trouble?.EndedAt) || service.updatedAt),
    times: tasks.filter((one) => hasFailed(one) && now - one.at < LATELY_MS).length,
    service,
    task,
  };
}

// How a service is, for all views: {kind, what, task, earlier, isLacking, isDown}. `what` is "" if nothing is to be
// said, and `task` has the error or the reason to show. `earlier` is a failure that the service has got over.
// Where the managers know the present cause, their `problem` and its `next` step stand in place of a task.
export function conditionOf(service, tasks, now = serverTime()) {
  const { problem } = service;
  const ofTasks = conditionOfTasks(service, tasks, now);
  if (!problem || (problem.Severity === "note" && ofTasks.isLacking)) return ofTasks;
  const isStarting = problem.Severity === "note" && problem.Kind === "starting";
  const kind = problem.Severity === "error" ? "bad" : "warn";
  return { kind: isStarting ? "busy" : kind, what: problem.Summary, problem, next: sentence(problem.Remedy), isLacking: !isStarting };
}

export const sentence = (clause) => clause && `${clause[0].toUpperCase()}${clause.slice(1)}.`;

function conditionOfTasks(service, tasks, now) {
  if (service.schedule?.Runs) {
    const outcome = service.schedule.Trouble?.Outcome;
    if (!outcome) return { kind: "ok", what: "" };
    return { kind: outcome === "skipped" ? "warn" : "bad", what: `last run ${outcome}` };
  }
  const state = service.rollout?.state;
  const missing = service.wanted - service.running - service.completed;
  const last = lastError(tasks);
  const recent = last && (!last.isFinished || now - last.at < LATELY_MS) ? last : null;
  const starting = tasks.filter((task) => task.isWanted && STARTING.includes(task.state));
  const isRollingOut = state === "updating" || state === "rollback_started";
  const isStopped = state === "paused" || state === "rollback_paused";
  if (missing > 0 && !recent && !isStopped && (isRollingOut || starting.length >= missing)) {
    const task = starting.find(({ error }) => error); // its health check has not passed yet
    return { kind: "busy", what: task ? "starting" : "", task };
  }
  if (missing > 0) {
    const isDown = !service.running && !service.completed && !service.mode.endsWith("job");
    const what = isDown ? "is down" : `${service.running} of ${service.wanted - service.completed} running`;
    const kind = service.running === 0 || last ? "bad" : "warn";
    return { kind, what: isStopped ? `${what}, ${ROLLOUTS[state]}` : what, task: last, isLacking: true, isDown };
  }
  if (isStopped) return { kind: "warn", what: ROLLOUTS[state], task: last };
  if (service.isCompleted || !service.wanted) return { kind: "ok", what: "" };
  const task = recent?.isFinished && now - recent.at >= RECOVERED_MS ? null : recent;
  // All replicas still run, as while a drain copies their data.
  if (task?.state === "pending") return { kind: "warn", what: "runs, but its replacement waits", task };
  if (state === "rollback_completed" && now - service.rollout.completedAt < LATELY_MS) {
    return { kind: "warn", what: "running; its last update was rolled back", task, earlier: recent };
  }
  return task ? { kind: "warn", what: "running again after a failure", task } : { kind: "ok", what: "", earlier: recent };
}

const STARTING = ["new", "pending", "assigned", "accepted", "preparing", "prepared", "starting"];

export const hasFailed = (task) => task.state === "failed" || task.state === "rejected";

// The newest task of a service that has an error: one that ended by it, or that cannot be placed.
function lastError(tasks) {
  let last = null;
  for (const task of tasks) {
    const isHeld = task.error && task.isWanted && !task.isFinished && !["starting", "not listening"].includes(task.state);
    if ((hasFailed(task) || isHeld) && (!last || task.at > last.at)) last = task;
  }
  return last;
}

// The names of the volumes and bind mounts whose data a service needs, and which get no backups.
export function volumesWithoutBackups(volumes) {
  const saved = new Set(volumes.backups.filter(getsBackups).map((one) => one.Name));
  const bare = volumes.filter((one) => hasLiveData(one) && !saved.has(one.Name));
  return [...new Set([...bare, ...(volumes.paths ?? [])].map((one) => one.Name))];
}

export const getsBackups = (backups) => Boolean(backups.Wanted || backups.Elsewhere);

const hasLiveData = (volume) => ["data", "own"].includes(volume.Use) && !volume.Aside && volume.Services.length > 0 && !volume.IsRenewable;

// An item of `volumes.backups` with its newest intact backup on a node, and the times of that and of the off-site one.
export function withNewest(backups) {
  const onNode = backups.Kept.find((one) => one.IsRenewed && !one.IsDamaged); // the newest is first
  const onNodeAt = Date.parse(onNode?.TakenAt) || 0;
  const offsiteAt = Date.parse(backups.Elsewhere?.TakenAt) || 0;
  return { ...backups, onNode, onNodeAt, offsiteAt, newestAt: Math.max(onNodeAt, offsiteAt) };
}

// Whether a backup of a volume would outlast its node: {kind, label, at}. `backups` is its item in `volumes.backups`.
// The result is null for what no service needs, such as an old copy.
export function protectionOf(volume, backups) {
  if (volume.Use === "data" && backups && getsBackups(backups)) {
    const { Kept, onNode, offsiteAt, Trouble } = withNewest(backups);
    const away = Kept.find((one) => one.IsRenewed && !one.IsDamaged && !one.IsOnOwnNode);
    const kind = Trouble || backups.Elsewhere?.Trouble ? "warn" : "ok";
    const awayAt = Date.parse(away?.TakenAt) || 0;
    if (away && awayAt >= offsiteAt) return { kind: away.NodeState === "ready" ? kind : "warn", label: `on ${away.Node}`, at: awayAt };
    if (offsiteAt) return { kind, label: "off-site", at: offsiteAt };
    if (Kept.some((one) => one.IsRenewed && one.IsDamaged)) return { kind: "bad", label: "damaged", at: 0 };
    return { kind: "warn", label: onNode ? "same node only" : "none yet", at: 0 };
  }
  if (volume.IsRenewable) return { kind: "off", label: "not needed", at: 0 };
  return hasLiveData(volume) ? UNPROTECTED : null;
}

export const UNPROTECTED = { kind: "warn", label: "none", at: 0 };

// Whether the failure of a backup that the user has begun is history: a newer one has reached the same place.
export const isSuperseded = (job, newest) => Boolean(job.Error) && (job.isOffsite ? newest.offsiteAt : newest.onNodeAt) > job.endedAt;

// What the states of a roll-out mean.
export const ROLLOUTS = {
  updating: "rolling out",
  paused: "roll-out has stopped",
  completed: "rolled out",
  rollback_started: "rolling back",
  rollback_paused: "roll-back has stopped",
  rollback_completed: "rolled back",
};
