// The dashboard's pure modules; `test_dashboard_modules.py` runs this with Node.

import assert from "node:assert/strict";
import { test } from "node:test";
import SHOWN from "./shown_log_lines.json" with { type: "json" };

Map.groupBy ??= (items, keyOf) => {
  const groups = new Map();
  for (const item of items) groups.set(keyOf(item), [...(groups.get(keyOf(item)) ?? []), item]);
  return groups;
};
const load = (name) => import(`${process.env.PAGE}/${name}.js`);
const { get, link, signIn } = await load("api");
const { serverTime, setClock } = await load("clock");
const { differencesOf, revisionChanges, revisionOutcomes } = await load("differences");
const { isFull, KEPT, makeJoiner, readLog, withLines } = await load("log_lines");
const { excerptOf, partsOf, shownText } = await load("log_text");
const { linkOf } = await load("links");
const { needsAttention, reasonOf } = await load("attention");
const { isSuperseded, protectionOf, volumesWithoutBackups } = await load("protection");
const { binaryBytes, binaryBytesOf, bytes, since, userName } = await load("format");
const { findRoute } = await load("routes");
const { domainsOf, makeList, nodeOf, presentTasks, serviceOf, taskName, taskOf, usageOf, withNames } = await load("shape");

const spec = (container = {}, replicas = 1) => ({
  Name: "shop_web",
  Mode: { Replicated: { Replicas: replicas } },
  TaskTemplate: { ContainerSpec: { Image: "web:1", ...container } },
});

test("differences have values only of settings that hold no passwords", () => {
  const before = spec({ Env: ["PASSWORD=hush1", "OLD=hush2"], Command: ["run", "--key", "hush3"] });
  const after = spec({ Image: "web:2", Env: ["PASSWORD=hush4", "NEW=hush5"], Command: ["run", "hush6"] }, 3);
  const found = differencesOf(before, after);
  assert.deepEqual(found, [
    { what: "Image", before: "web:1", after: "web:2" },
    { what: "Replicas", before: "1", after: "3" },
    { what: "Entrypoint", note: "changed" },
    { what: "Environment", note: "~ PASSWORD, − OLD, + NEW" },
  ]);
  assert.deepEqual(differencesOf(before, structuredClone(before)), []);
});

test("every setting that differs is named, also one that the dashboard does not know", () => {
  const before = spec({ Healthcheck: { Test: ["CMD", "true"], Interval: 5e9 }, Mounts: [{ Source: "data", Target: "/d" }] });
  const after = spec({
    Healthcheck: { Test: ["CMD", "true"], Interval: 90e9 },
    Mounts: [{ Source: "data", Target: "/d", VolumeOptions: { NoCopy: true } }],
    ReadOnly: true,
    OfTomorrow: { SomeText: "hush" },
  });
  after.TaskTemplate.Networks = [{ Target: "n1" }];
  after.TaskTemplate.Resources = { Limits: { Pids: 50 } };
  after.Labels = { "com.stackyard.ext": '{"container":{"privileged":true},"post_start":[{"command":["hush"]}]}' };
  assert.deepEqual(differencesOf(before, after, [], new Map([["n1", { Name: "shop_back" }]])), [
    { what: "Mounts", note: "~ data:/d" },
    { what: "Networks", note: "+ shop_back" },
    { what: "Health check: interval", before: "5 s", after: "90 s" },
    { what: "Process limit", before: "", after: "50" },
    { what: "Of tomorrow: some text", note: "added" },
    { what: "Read only", before: "", after: "yes" },
    { what: "Post start", note: "added" },
    { what: "Privileged", before: "", after: "yes" },
  ]);
});

test("a revision that changes only a hidden password names the setting", () => {
  const Specs = [spec({ Args: ["--password=(not shown)"] })];
  const ChangedHidden = { shop_web: [["TaskTemplate", "ContainerSpec", "Args"]] };
  const [{ changes }] = revisionChanges({ Specs }, { Specs, ChangedHidden });
  assert.deepEqual(changes, [{ what: "Command", note: "a hidden value changed" }]);
});

test("a secret with another content differs although its name is the same", () => {
  const secret = (id) => spec({ Secrets: [{ SecretName: "shop_pass", SecretID: id }] });
  assert.deepEqual(differencesOf(secret("s1"), secret("s2")), [{ what: "Secrets", note: "~ shop_pass" }]);
  assert.deepEqual(differencesOf(spec(), secret("s2")), [{ what: "Secrets", note: "+ shop_pass" }]);
});

test("a revision says which services came, went and changed", () => {
  const other = { ...spec(), Name: "shop_db" };
  const cache = { ...spec(), Name: "shop_cache" };
  const found = revisionChanges({ Specs: [spec(), other] }, { Specs: [spec({}, 2), cache] });
  assert.deepEqual(
    found.map(({ name, state }) => `${name} ${state}`),
    ["shop_web changed", "shop_cache added", "shop_db removed"],
  );
});

// A frame of the log, as `stack.engine_api.log_frames` makes it.
function frame(stream, time, taskId, text) {
  const head = Buffer.from(`${time} com.docker.swarm.node.id=n1,com.docker.swarm.task.id=${taskId} `);
  const content = Buffer.concat([head, typeof text === "string" ? Buffer.from(`${text}\n`) : text]);
  const bytes = new Uint8Array(8 + content.length);
  bytes[0] = stream;
  new DataView(bytes.buffer).setUint32(4, content.length);
  bytes.set(content, 8);
  return bytes;
}

test("frames that the network cuts anywhere become lines", async () => {
  const whole = Buffer.concat([
    frame(1, "2026-01-02T03:04:05.000000001Z", "t1", "grüße  two spaces"),
    frame(2, "2026-01-02T03:04:06.000000001Z", "t2", "<b>failed</b>"),
  ]);
  for (const size of [1, 7, 50, 1000]) {
    const chunks = [];
    for (let at = 0; at < whole.length; at += size) chunks.push(new Uint8Array(whole.subarray(at, at + size)));
    const body = new ReadableStream({
      start(controller) {
        for (const chunk of chunks) controller.enqueue(chunk);
        controller.close();
      },
    });
    globalThis.fetch = async () => new Response(body);
    const lines = [];
    for await (const line of readLog("/services/s/logs", {}, undefined)) lines.push(line);
    assert.deepEqual(
      lines.map(({ taskId, nodeId, isError, text }) => [taskId, nodeId, isError, text]),
      [
        ["t1", "n1", false, "grüße  two spaces"],
        ["t2", "n1", true, "<b>failed</b>"],
      ],
      `in pieces of ${size}`,
    );
  }
});

test("a line of many returns is read at once", async () => {
  const line = frame(1, "2026-01-02T03:04:05.000000001Z", "t1", `${"\r".repeat(1e6)}x`);
  globalThis.fetch = async () => new Response(new Uint8Array(line));
  for await (const { text } of readLog("/services/s/logs", {}, undefined)) assert.equal(text.length, 1000001);
});

async function linesOf(...chunks) {
  globalThis.fetch = async () => new Response(Buffer.concat(chunks));
  return withLines([], await Array.fromAsync(readLog("/services/s/logs", {}, undefined)));
}

test("the entries of a long line are joined, also within a character and around other lines", async () => {
  const time = "2026-01-02T03:04:05.000000001Z";
  const long = "日本語".repeat(6667);
  const bytes = Buffer.from(`${long}\n`);
  const entries = [0, 1, 2, 3].map((number) => frame(1, time, "t1", bytes.subarray(number * 16384, (number + 1) * 16384)));
  const lines = await linesOf(entries[0], frame(2, time, "t1", "error"), frame(1, time, "t2", "other"), ...entries.slice(1));
  assert.deepEqual(lines.map(({ text }) => text), ["error", "other", long]);
  const ofTerminal = await linesOf(Buffer.from(`${time} com.docker.swarm.task.id=t1 ${long}\r\n`));
  assert.deepEqual(ofTerminal.map(({ taskId, text }) => [taskId, text]), [["t1", long]]);
});

test("a character that the engine has lost at a join leaves one sign", () => {
  const join = makeJoiner();
  join("t1", Buffer.from(`${"a".repeat(16383)}\ufffd`), {});
  assert.equal(join("t1", Buffer.from("\ufffd\ufffd本\n"), {}).text, `${"a".repeat(16383)}\ufffd本`);
});

test("an endless line is shown as it grows, within bounded memory", () => {
  const join = makeJoiner();
  const entry = Buffer.alloc(16384, "x");
  const lines = withLines([], Array.from({ length: 65 }, () => join("t1", entry, { at: 1 })));
  assert.deepEqual(lines.map(({ text }) => text.length), [64 * 16384, 16384]);
  const many = withLines([], Array(100).fill(lines[0]));
  assert.deepEqual([many.length, isFull(many), isFull(lines)], [Math.ceil(KEPT / 64), true, false]);
});

test("lines of all tasks are in the order of time, and no more than the newest are kept", () => {
  const line = (at) => ({ at });
  const merged = withLines([line(1), line(5)], [line(3)]);
  assert.deepEqual(merged.map(({ at }) => at), [1, 3, 5]);
  const many = withLines([], Array.from({ length: KEPT + 10 }, (_, at) => line(at)));
  assert.equal(many.length, KEPT);
  assert.equal(many[0].at, 10);
});

test("colours of terminals become looks, and other sequences nothing", () => {
  assert.deepEqual(partsOf("a\x1b[1;31mb\x1b[0mc\x1b[2K"), [
    { text: "a", look: "" },
    { text: "b", look: "ansi-1 strong" },
    { text: "c", look: "" },
  ]);
});

test("no escape code removes text or leaves a rest", () => {
  for (const [printed, shown] of Object.entries(SHOWN)) assert.equal(shownText(`<${printed}>`), `<${shown}>`);
});

test("a colour of several numbers becomes the nearest basic one", () => {
  const looks = {
    "38;5;31": "ansi-6",
    "38;5;21": "ansi-4",
    "38:5:196": "ansi-1",
    "38;5;9;1": "ansi-1 strong",
    "38;2;0;200;31": "ansi-2",
    "1;38;2;0;200;31": "ansi-2 strong",
    "38:2::200:200:0": "ansi-3",
    "38;2;120;121;122": "ansi-0",
    "48;5;31": "",
    "48;2;1;2;31;32": "ansi-2",
    "31;": "",
  };
  for (const [code, look] of Object.entries(looks)) assert.equal(partsOf(`\x1b[${code}mx`)[0].look, look, code);
});

const marksOf = ({ parts }) => parts.filter(({ isMatch }) => isMatch).map(({ text }) => text);

test("a match is marked across colours, in any case of its letters", () => {
  assert.deepEqual(marksOf(excerptOf("a level=\x1b[31merror\x1b[0m b", "LEVEL=Err", 100)), ["level=", "err"]);
  assert.deepEqual(marksOf(excerptOf("İß 😀 Größe.", "GRÖSSE", 100)), ["Größe"]);
});

test("a long line is cut around its match, and never within a character", () => {
  const line = `${"😀".repeat(3000)} needle`;
  for (const wanted of ["", "needle"]) {
    const excerpt = excerptOf(line, wanted, 4001);
    assert.deepEqual([excerpt.isCutBefore, excerpt.isCutAfter, marksOf(excerpt)], wanted ? [true, false, [wanted]] : [false, true, []]);
    assert.ok(excerpt.parts.every(({ text }) => text.isWellFormed()));
  }
});

test("thousands of matches make few parts, and lose no text", () => {
  const { parts } = excerptOf("x".repeat(50_000), "x", Infinity);
  assert.ok(parts.length < 200);
  assert.equal(parts.map(({ text }) => text).join("").length, 50_000);
});

const NOW = Date.parse("2026-01-02T12:00:00Z");
const node = (id, state = "ready") =>
  nodeOf({
    ID: id,
    Spec: { Role: "worker", Availability: "active" },
    Description: { Hostname: `host-${id}` },
    Status: { State: state, Message: state === "down" ? "heartbeat failure" : "" },
    UpdatedAt: "2026-01-02T11:00:00Z",
  });
const service = (id, running, wanted, more = {}) =>
  serviceOf({ ID: id, Spec: { ...spec(), Name: id }, ServiceStatus: { RunningTasks: running, DesiredTasks: wanted }, ...more });
const withReason = (id, reason, Phase = "failed") =>
  service(id, 0, 1, { Condition: { Phase, Reason: { Severity: "error", Summary: "0 of 1 tasks run", Cause: "", Remedy: "", ...reason } } });
const task = (id, serviceId, state, minutesAgo, error = "") =>
  taskOf({
    ID: id,
    ServiceID: serviceId,
    Slot: 1,
    NodeID: "n1",
    DesiredState: ["running", "starting", "pending"].includes(state) ? "running" : "shutdown",
    Status: { State: state, Cause: error, Timestamp: new Date(NOW - minutesAgo * 60_000).toISOString() },
    Spec: { ContainerSpec: { Image: "web:1", Env: ["PASSWORD=hush"] } },
  });

test("a node that is down comes first, and then what the managers say of each service", () => {
  const nodes = makeList([node("n1"), node("n2", "down")]);
  const exited = { Cause: "task: non-zero exit (2)", Text: "task: non-zero exit (2)", Explanation: "exit 2" };
  const services = makeList([
    service("without_reason", 0, 2),
    withReason("degraded", { Summary: "1 of 2 tasks run", IsDegraded: true }),
    withReason("crashing", { ...exited, Task: "t1", Node: "host-n1", Remedy: "stack logs crashing" }),
    withReason("starting", { Severity: "", Summary: "is starting" }, "starting"),
  ]);
  const tasks = makeList([task("t1", "crashing", "failed", 1, "exit 2"), task("t2", "without_reason", "failed", 1, "exit 3")]);
  assert.ok(!JSON.stringify(tasks).includes("hush"));
  const found = needsAttention({ nodes, services, tasks }, NOW);
  assert.deepEqual(
    found.map(({ kind, title, what }) => [kind, title, what]),
    [
      ["bad", "host-n2", "node is down"],
      ["bad", "crashing", "0 of 1 tasks run"],
      ["warn", "degraded", "1 of 2 tasks run"],
    ],
  );
  const { why, next, where, task: blamed } = found[1];
  assert.deepEqual([why, next, where, blamed], ["exit 2", "Run `stack logs crashing`.", "host-n1", tasks[0]]);
  assert.equal(reasonOf(services.byId.get("starting"), tasks).kind, "busy");
  assert.equal(taskName({ ...tasks[0], slot: 0 }, services, nodes), "crashing.host-n1");
});

test("a failed restore test and a backup that is behind need attention", () => {
  const failed = { At: "2026-01-02T03:00:00Z", Error: "a file is damaged" };
  const volumes = makeList([{ id: "a", Name: "rows", Proof: failed }, { id: "b", Name: "fine", Proof: { ...failed, Error: "" } }]);
  volumes.backups = [{ Name: "files", Kept: [], Elsewhere: { TakenAt: "", Trouble: "is not backed up off-site", Error: "it is full" } }];
  const found = needsAttention({ nodes: makeList([]), services: makeList([]), tasks: makeList([]), volumes }, NOW);
  assert.deepEqual(found.map(({ kind, title, why }) => [kind, title, why]), [["bad", "rows", "a file is damaged"], ["warn", "files", "it is full"]]);
});

test("the last try stands for a service that has completed", () => {
  const once = service("once", 0, 0, { ServiceStatus: { DesiredTasks: 1, CompletedTasks: 1 } });
  const tries = [task("t1", "once", "failed", 2, "exit 1"), task("t2", "once", "complete", 1)];
  tries.forEach((one, at) => Object.assign(one, { createdAt: at }));
  assert.deepEqual(presentTasks(once, tries), [tries[1]]);
});

test("a port is a link to a node on which it is open", () => {
  const at = (id, address, state) => ({ ...node(id, state), address });
  const nodes = [at("n0", "10.0.0.9", "down"), at("n1", "10.0.0.1"), at("n2", "2001:db8::2")];
  const link = (more, places) =>
    linkOf(
      { published: 8080, target: 80, protocol: "tcp", addresses: [], ...more },
      { nodes, tasks: [task("t1", "web", "running", 0)], server: "host-n2", fallback: "127.0.0.1", ...places },
    );
  assert.equal(link(), "http://[2001:db8::2]:8080/");
  assert.equal(link({ isOfHost: true, target: 443 }), "https://10.0.0.1:8080/");
  assert.equal(link({ addresses: ["192.0.2.7"] }), "http://192.0.2.7:8080/");
  assert.equal(link({}, { nodes: [at("n2", "")], fallback: "m.example" }), "http://m.example:8080/");
  assert.equal(link({}, { nodes: [at("n2", "")] }), "");
  for (const none of [{ addresses: ["127.0.0.1"] }, { protocol: "udp" }, { target: 5432 }]) assert.equal(link(none), "");
});

test("users and nodes have one name", () => {
  const names = [userName("user root", "h1"), userName("uid 0@h1"), userName("root@h1"), userName("token ci", "h1")];
  assert.deepEqual(names, ["root@h1", "root@h1", "root@h1", "token ci"]);
  const id = "a".repeat(25);
  assert.equal(withNames(`shop_agent.${id}`, makeList([{ id, name: "h2" }])), "shop_agent.h2");
});

test("a job lacks nothing while as many of its tasks run as may run at once", () => {
  const job = (running, desired, completed) => {
    const { wanted, total } = serviceOf({
      ID: "job",
      Spec: { ...spec(), Name: "job", Mode: { ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 5 } } },
      ServiceStatus: { RunningTasks: running, DesiredTasks: desired, CompletedTasks: completed },
    });
    return { lacking: wanted - running - completed, total };
  };
  assert.deepEqual(job(2, 2, 1), { lacking: 0, total: 5 });
  assert.deepEqual(job(0, 2, 1), { lacking: 2, total: 5 });
  assert.deepEqual(job(1, 2, 4), { lacking: 0, total: 5 });
  assert.deepEqual(job(0, 2, 5), { lacking: 0, total: 5 });
});

test("names in addresses may have any character", () => {
  assert.deepEqual(findRoute(`stacks/${encodeURIComponent("a/b ?%ä")}`).params, { name: "a/b ?%ä" });
  assert.deepEqual(findRoute("stacks/100%").params, { name: "100%" });
});

test("nodes of which only the names are told have no load", () => {
  const told = { NodeID: "n1", Hostname: "a", At: 1 };
  const { nodes } = usageOf({ Nodes: [told, { ...told, NodeID: "n2", CpuCores: 0 }], Tasks: [] });
  assert.deepEqual([...nodes.keys()], ["n2"]);
});

test("times are right although the browser's clock is wrong", () => {
  const headers = (time) => new Headers(time ? { Date: new Date(time).toUTCString() } : {});
  const own = Date.now();
  setClock(headers(own));
  assert.ok(Math.abs(serverTime() - own) < 1000, "a second is no difference");
  const HOUR = 3_600_000;
  setClock(headers(own + 3 * HOUR));
  assert.equal(since(own + HOUR), "2 h");
  setClock(headers());
  assert.equal(since(own + HOUR), "2 h", "an answer without a time changes nothing");
  setClock(headers(own));
  assert.equal(since(own), "0 s");
});

test("the history knows the revisions that have failed or were rolled back", () => {
  const notes = ["", "", "back to 1, as 2 failed", "", "after 4 failed", "rollback to 3", "rollback to 6"];
  const history = notes.map((Message, at) => ({ Number: at + 1, Message })).reverse();
  assert.deepEqual([...revisionOutcomes(history)], [[5, "rolled back"], [4, "failed"], [2, "failed"]]);
});

test("sizes are those of the command line", () => {
  assert.deepEqual([0, 999_600, 41_300_000].map(bytes), ["0 B", "1 MB", "41.3 MB"]);
  assert.equal(binaryBytes(512 << 20), "512 MiB");
});

test("a size before its total has a unit only if that differs", () => {
  assert.equal(binaryBytesOf(1536 << 20, 2 ** 32), "1.5");
  assert.equal(binaryBytesOf(512 << 20, 2 ** 32), "512 MiB");
  assert.equal(binaryBytesOf(512, 2 ** 32), "512 B");
});

test("a domain without a good certificate or without the proxy needs attention", () => {
  const inDays = (days) => NOW / 1000 + days * 86_400;
  const route = (Name, days, Path = "") => ({ Name, Path, Tasks: 1, Certificate: days && { Expires: inDays(days), RenewBy: inDays(days - 14) } });
  const Routes = [route("old", -1), route("old", -1, "/a"), route("own", 3), route("long", 60), route("new")];
  const said = (Nodes) =>
    needsAttention({ nodes: [], services: [], tasks: [], domains: domainsOf({ Routes, Nodes }) }, NOW).map(({ title, what }) => `${title}: ${what}`);
  assert.deepEqual(said(["h1"]), ["old: certificate has expired", "own: certificate expires soon", "new: no certificate yet"]);
  assert.deepEqual(said([]), ["Domains: reverse proxy is not running"]);
});

test("a site that is down follows its node and comes once, with the cause and what comes next", () => {
  const services = [withReason("other", {}), withReason("web", { Cause: "its volume is lost", NextStep: "It returns." })];
  const Outage = { Severity: "error", Effect: "does not answer" };
  const domains = domainsOf({ Routes: [{ Name: "shop.test", Path: "", Service: "web", Outage }], Nodes: ["h1"] });
  const found = needsAttention({ nodes: makeList([node("n2", "down")]), services, tasks: [], domains }, NOW);
  assert.deepEqual(found.map(({ title }) => title), ["host-n2", "shop.test", "other"]);
  const { what, why, next } = found[1];
  assert.deepEqual([what, why, next], ["does not answer", "web: 0 of 1 tasks run: its volume is lost", "It returns."]);
});

test("the error of a certificate is its cause, and no command", () => {
  const domains = domainsOf({ Routes: [{ Name: "new", Path: "", Tasks: 1, CertificateError: "no DNS record" }], Nodes: ["h1"] });
  const [{ why, next }] = needsAttention({ nodes: [], services: [], tasks: [], domains }, NOW);
  assert.deepEqual([why, next], ["no DNS record", "Run `stack proxy status`."]);
});

test("unused volumes and a project's files do not lack backups", () => {
  const volume = (Name, more) => ({ Name, Use: "data", Services: ["db"], ...more });
  const volumes = [volume("rows"), volume("rows"), volume("saved"), volume("old", { Services: [] }), volume("conf", { IsRenewable: true })];
  volumes.backups = [{ Name: "saved", Wanted: 1 }];
  assert.deepEqual(volumesWithoutBackups(volumes), ["rows"]);
  volumes.push(volume("each", { Use: "own" }), volume("former", { Use: "own", Aside: "set aside" }));
  volumes.paths = [{ Name: "/srv" }];
  assert.deepEqual(volumesWithoutBackups(volumes), ["rows", "each", "/srv"]);
});

test("only an intact backup off a volume's node protects it", () => {
  const volume = { Name: "rows", Use: "data", Services: ["db"] };
  const TakenAt = "2026-01-02T10:00:00Z";
  const kept = (more) => ({ Wanted: 1, Kept: [{ Node: "h2", NodeState: "ready", IsRenewed: true, TakenAt, ...more }] });
  const said = (backups, more) => Object.values(protectionOf({ ...volume, ...more }, backups) ?? {}).slice(0, 2).join(" ");
  assert.equal(said(kept()), "ok on h2");
  assert.equal(said(kept({ NodeState: "down" })), "warn on h2");
  assert.equal(said(kept({ IsOnOwnNode: true })), "warn same node only");
  assert.equal(said({ ...kept({ IsOnOwnNode: true }), Elsewhere: { TakenAt } }), "ok off-site");
  assert.equal(said(kept({ IsDamaged: true })), "bad damaged");
  assert.equal(said(kept({ IsRenewed: false })), "warn none yet");
  assert.equal(said({ ...kept({ IsRenewed: false }), Wanted: 0 }), "warn none");
  assert.equal(said(undefined, { IsRenewable: true }), "off not needed");
  assert.equal(said(kept(), { Use: "copy" }), "");
});

test("a failed backup is history once a newer one has reached the same place", () => {
  const failed = { Error: "h2 is down", endedAt: 5 };
  assert.equal(isSuperseded(failed, { onNodeAt: 6, offsiteAt: 0 }), true);
  assert.equal(isSuperseded(failed, { onNodeAt: 4, offsiteAt: 6 }), false);
  assert.equal(isSuperseded({ ...failed, isOffsite: true }, { onNodeAt: 6, offsiteAt: 0 }), false);
});

test("the command for a stack's lost volumes comes first, and only once", () => {
  const NextStep = "`stack backup restore a b` restores it.";
  const services = ["db", "web"].map((name) => ({ ...withReason(name, { Code: "lost-data", NextStep }), stack: "shop" }));
  const found = needsAttention({ nodes: makeList([]), services, tasks: [] }, NOW);
  assert.deepEqual(found.map(({ title, next }) => [title, next]), [["shop", NextStep], ["db", ""], ["web", ""]]);
});

test("a domain needs attention as much as the managers say", () => {
  const Certificate = { Expires: NOW, RenewBy: NOW };
  const route = (Name, Severity, Path = "") => ({ Name, Path, Tasks: 0, Certificate, Outage: Severity && { Severity } });
  const Routes = [route("down", "error"), route("down", "warning", "/a"), route("new", "warning"), route("off")];
  const found = needsAttention({ nodes: [], services: [], tasks: [], domains: domainsOf({ Routes, Nodes: ["h1"] }) }, NOW);
  assert.deepEqual(found.map(({ title, kind }) => `${title}: ${kind}`), ["down: bad", "new: warn"]);
});

test("a task that is unhealthy or does not listen is not shown as running", () => {
  const stateWith = (more) => taskOf({ Spec: {}, Status: { State: "running", ...more } }).state;
  assert.equal(stateWith({ UnhealthySince: "2026-01-01T00:00:00Z" }), "unhealthy");
  assert.equal(stateWith({ ClosedPorts: [80] }), "not listening");
});

test("only a refusal in the present session signs out", async () => {
  const refusal = () => new Response("{}", { status: 401 });
  const late = Promise.withResolvers();
  globalThis.fetch = () => late.promise;
  const poll = get("/services");
  globalThis.fetch = async () => new Response("{}");
  await signIn("stk_new");
  late.resolve(refusal());
  await assert.rejects(poll);
  assert.equal(link.get().state, "up");

  globalThis.fetch = async () => refusal();
  await assert.rejects(get("/services"));
  assert.equal(link.get().state, "signed-out");
});
