// Pure: what needs somebody's attention, the worst first.

import { serverTime } from "./clock.js";
import { taskName } from "./shape.js";

const LATELY_MS = 60 * 60 * 1000;
const RECOVERED_MS = 5 * 60 * 1000; // a service that has not failed for so long is well again

// → [{id, kind: "bad" | "warn" | "busy", title, href, what, why, where, at, times, service?, task?}]
//   what: in a few words; why: the error in full; where: the node's name; times: how often it failed;
//   task: the one with the error
export function findProblems({ nodes, services, tasks, volumes = [], domains = [] }, now = serverTime()) {
  const byService = Map.groupBy(tasks, (task) => task.serviceId);
  const found = [
    ...nodes.map(nodeProblem),
    ...domainProblems(domains, now),
    ...volumes.map(restoreTestProblem),
    ...(volumes.backups ?? []).map((one) => backupProblem((one.Trouble && one.IsEnough !== false) || !one.Elsewhere?.Trouble ? one : { ...one, ...one.Elsewhere, Kept: [one.Elsewhere] })),
    ...services.map((service) => serviceProblem(service, byService.get(service.id) ?? [], nodes, now)),
  ].filter(Boolean);
  const weight = { bad: 0, warn: 1, busy: 2 };
  return found.sort((one, other) => weight[one.kind] - weight[other.kind] || other.at - one.at);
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
    why: node.message,
    where: "",
    at: node.updatedAt,
    times: 1,
  };
}

// One for each domain, however many paths it has, and one for all if the proxy does not run.
function domainProblems(domains, now) {
  const found = new Map();
  for (const route of domains) {
    const trouble = domainTrouble(route, domains, now);
    const title = domains.nodes.length ? route.Name : "Domains";
    if (trouble && found.get(title)?.kind !== "bad") found.set(title, { ...trouble, id: `domain ${title}`, title, href: `#/services/${route.Service}`, where: "", at: 0, times: 1 });
  }
  return found.values();
}

// Why a route of `domains` is not served as it should be: {kind, what, why}, or null.
export function domainTrouble(route, domains, now = serverTime()) {
  const trouble = (kind, what, command) => ({ kind, what, why: `Run: ${command}` });
  if (!domains.nodes.length)
    return trouble("bad", "reverse proxy is not running", domains.isDeployed ? "stack ps stackyard-entry" : "stack proxy up");
  if (route.IsShadowed) return trouble("warn", "served by another service", "stack proxy status");
  if (!route.Tasks && !route.Redirect && !route.IsStopped) {
    const command = `stack service ps ${route.Service}`;
    return route.IsStarting ? trouble("warn", "no healthy task yet", command) : trouble("bad", "does not answer: no healthy task", command);
  }
  if (!route.Certificate) return trouble("warn", "no certificate yet", route.CertificateError || "stack proxy status");
  if (route.expiresAt < now) return trouble("bad", "certificate has expired", "stack proxy status");
  if (route.CertificateError) return trouble("warn", "certificate cannot be renewed", route.CertificateError);
  return route.Certificate.RenewBy * 1000 < now ? trouble("warn", "certificate expires soon", "stack proxy status") : null;
}

function backupProblem({ Name, Trouble, Error, Kept }) {
  const at = Date.parse(Kept[0]?.TakenAt) || 0;
  return Trouble && { id: `backups ${Name}`, kind: "warn", title: Name, href: "#/volumes", what: Trouble, why: Error, where: Kept[0]?.Node ?? "", at, times: 1 };
}

function restoreTestProblem(volume) {
  const test = volume.Proof;
  return test?.Error && { id: `restore test ${volume.id}`, kind: "bad", title: volume.Name, href: "#/volumes", what: "its restore test failed", why: test.Error, where: "", at: Date.parse(test.At), times: 1 };
}

function serviceProblem(service, tasks, nodes, now) {
  const { kind, what, task } = conditionOf(service, tasks, now);
  if (!what) return null;
  return {
    id: service.id,
    kind,
    title: task ? taskName(task, { byId: new Map([[service.id, service]]) }, nodes) : service.name,
    href: `#/services/${service.id}`,
    what,
    why: task ? task.error || task.message : (service.schedule?.Trouble?.Reason ?? service.rollout?.message ?? ""),
    where: (task && nodes.byId.get(task.nodeId)?.name) ?? "",
    at: task?.at ?? service.rollout?.startedAt ?? (Date.parse(service.schedule?.Trouble?.EndedAt) || service.updatedAt),
    times: tasks.filter((one) => hasFailed(one) && now - one.at < LATELY_MS).length,
    service,
    task,
  };
}

// How a service is, for all views: {kind, what, task, earlier, isLacking}. `what` is "" if nothing is to be
// said, and `task` has the error or the reason to show. `earlier` is a failure that the service has got over.
export function conditionOf(service, tasks, now = serverTime()) {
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
    const what = `${service.running} of ${service.wanted - service.completed} running`;
    const kind = service.running === 0 || last ? "bad" : "warn";
    return { kind, what: isStopped ? `${what}, ${ROLLOUTS[state]}` : what, task: last, isLacking: true };
  }
  if (isStopped) return { kind: "warn", what: ROLLOUTS[state], task: last };
  if (service.isCompleted || !service.wanted) return { kind: "ok", what: "" };
  const task = recent?.isFinished && now - recent.at >= RECOVERED_MS ? null : recent;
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
    const isHeld = task.error && task.isWanted && !task.isFinished && task.state !== "starting";
    if ((hasFailed(task) || isHeld) && (!last || task.at > last.at)) last = task;
  }
  return last;
}

// What the states of a roll-out mean.
export const ROLLOUTS = {
  updating: "rolling out",
  paused: "roll-out has stopped",
  completed: "rolled out",
  rollback_started: "rolling back",
  rollback_paused: "roll-back has stopped",
  rollback_completed: "rolled back",
};
