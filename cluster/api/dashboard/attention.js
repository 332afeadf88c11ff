// Pure: lists what the managers report as wrong, with the causes first. Whether a service works is
// their decision, which arrives as its `reason`.

import { serverTime } from "./clock.js";

const ASK_THE_DOCTOR = "`stack cluster doctor` says what to do.";
const KINDS = { error: "bad", warning: "warn", note: "warn" }; // by severity
const RANKS = { node: 0, offer: 1, site: 2, bad: 3, warn: 4 };

// → [{id, kind: "bad" | "warn", title, href, what, why, next?, where?, at?, service?, task?}]
//   what: in a few words; why: the error in full; next: what the cluster will do or the user should;
//   where: the node's name; task: the one with the error
export function needsAttention({ nodes, services, tasks, volumes = [], domains = [] }, now = serverTime()) {
  const troubled = services.filter((service) => service.reason?.Severity);
  const names = new Set(troubled.map((service) => service.name));
  const explained = domains.filter((route) => route.Outage && names.has(route.Service) && !route.IsShadowed);
  const found = [
    ...nodes.map(nodeProblem),
    ...restoreOffers(services),
    ...domainProblems(domains, explained, now),
    ...volumes.map(restoreTestProblem),
    ...(volumes.backups ?? []).map((one) => backupProblem((one.Trouble && one.IsEnough !== false) || !one.Elsewhere?.Trouble ? one : { ...one, ...one.Elsewhere, Kept: [one.Elsewhere] })),
    ...services.map(runProblem),
    ...troubled.map((service) => withSite(serviceProblem(service, tasks), explained)),
  ].filter(Boolean);
  const rankOf = ({ rank, kind }) => RANKS[rank ?? kind];
  return found.sort((one, other) => rankOf(one) - rankOf(other) || (other.at ?? 0) - (one.at ?? 0));
}

// The reason of a service in the parts that views show: {kind, what, why, next, where, task, at}, or null.
// Its `kind` is "busy" or "off" if the managers see no problem in it.
export function reasonOf({ reason, phase }, tasks) {
  if (!reason) return null;
  const task = tasks.find(({ id }) => id === reason.Task);
  const calm = phase === "running" || phase === "completed" ? "off" : "busy";
  const kind = reason.IsDegraded && reason.Severity ? "warn" : (KINDS[reason.Severity] ?? calm);
  const remedy = reason.Code === "paused" ? "" : reason.Remedy; // `WayBack` has a button for that
  const why = reason.Explanation === reason.Text ? reason.Cause : reason.Explanation; // `Text` may repeat the summary
  return { kind, what: reason.Summary, why, next: reason.NextStep || sentence(remedy), where: reason.Node, task, at: task?.at };
}

// For a list that shows the `restoreOffers` too, which have the next step of a service that lacks its data.
export function reasonBesideOffers(service, tasks) {
  const shown = reasonOf(service, tasks);
  return lacksData(service) ? { ...shown, next: "" } : shown;
}

// One problem for each stack, or service without one, that waits for lost volumes. Its `next` step is the
// managers' offer: the one command that restores them all.
export function restoreOffers(services) {
  const found = new Map();
  for (const service of services.filter(lacksData)) {
    const href = service.stack ? `#/stacks/${encodeURIComponent(service.stack)}` : `#/services/${service.id}`;
    found.set(href, { id: `lost ${href}`, kind: "bad", rank: "offer", title: service.stack || service.name, href, what: "waits for lost data", next: service.reason.NextStep });
  }
  return [...found.values()];
}

const lacksData = (service) => service.reason?.Code === "lost-data";

// A remedy is a clause, or only a command.
export function sentence(clause) {
  if (clause?.startsWith("stack ")) return `Run \`${clause}\`.`;
  return clause && `${clause[0].toUpperCase()}${clause.slice(1)}.`;
}

function serviceProblem(service, tasks) {
  return { ...reasonBesideOffers(service, tasks), id: service.id, title: service.name, href: `#/services/${service.id}`, service };
}

// The problem of a service under the name of its site, if that is among the `explained` routes.
function withSite(problem, explained) {
  const [first, ...others] = explained.filter((route) => route.Service === problem.service.name);
  if (!first) return problem;
  return {
    ...problem,
    rank: problem.kind === "bad" ? "site" : undefined,
    title: others.length ? `${first.address} and ${others.length} more` : first.address,
    what: first.Outage.Effect,
    why: [first.Service, problem.what, problem.why].filter(Boolean).join(": "),
  };
}

function nodeProblem(node) {
  const isLost = node.isManager && node.reachability === "unreachable";
  if (node.state === "ready" && !isLost) return null;
  const isDown = node.state === "down";
  return {
    id: node.id,
    kind: isDown || isLost ? "bad" : "warn",
    rank: isDown ? "node" : undefined,
    title: node.name,
    href: `#/nodes/${node.id}`,
    what: node.state === "ready" ? "manager cannot be reached" : `node is ${node.state}`,
    why: node.message,
    next: isDown ? "Start its host again, and `stackd` on it. If it does not come back, its page says what to do." : ASK_THE_DOCTOR,
    at: node.updatedAt,
  };
}

// One for each domain, however many paths it has, and one for all if the proxy does not run. The `explained`
// routes are part of the problem of their service.
function domainProblems(domains, explained, now) {
  const found = new Map();
  for (const route of domains) {
    if (domains.nodes.length && explained.includes(route) && !hasExpired(route, now)) continue;
    const trouble = domainTrouble(route, domains, now);
    const title = domains.nodes.length ? route.Name : "Domains";
    if (trouble && found.get(title)?.kind !== "bad") found.set(title, { ...trouble, id: `domain ${title}`, title, href: `#/services/${route.Service}` });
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
  if (!route.Certificate) return trouble("warn", "no certificate yet", "stack proxy status", route.CertificateError);
  if (hasExpired(route, now)) return trouble("bad", "certificate has expired", "stack proxy status", route.CertificateError);
  if (route.CertificateError) return trouble("warn", "certificate cannot be renewed", "stack proxy status", route.CertificateError);
  return route.Certificate.RenewBy * 1000 < now ? trouble("warn", "certificate expires soon", "stack proxy status") : null;
}

const hasExpired = (route, now) => Boolean(route.Certificate) && route.expiresAt < now;

function backupProblem({ Name, Trouble, Error, Kept }) {
  const at = Date.parse(Kept[0]?.TakenAt) || 0;
  return Trouble && { id: `backups ${Name}`, kind: "warn", title: Name, href: "#/volumes", what: Trouble, why: Error, next: ASK_THE_DOCTOR, where: Kept[0]?.Node ?? "", at };
}

function restoreTestProblem(volume) {
  const test = volume.Proof;
  const next = `Fix the cause, then run \`stack backup verify ${volume.Name}\`.`;
  return test?.Error && { id: `restore test ${volume.id}`, kind: "bad", title: volume.Name, href: "#/volumes", what: "its restore test failed", why: test.Error, next, at: Date.parse(test.At) };
}

// The last run of a schedule, if the managers report trouble with it.
function runProblem({ id, name, schedule }) {
  const run = schedule?.Trouble;
  return run && { id: `run ${id}`, kind: run.Outcome === "skipped" ? "warn" : "bad", title: name, href: `#/services/${id}`, what: `last run ${run.Outcome}`, why: run.Reason, at: Date.parse(run.EndedAt) || 0 };
}
