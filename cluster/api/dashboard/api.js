// Calls the API of the manager that served the dashboard.
//
//   await get("/nodes", {filters: …})        the JSON of an answer; objects become JSON texts
//   await send("POST", "/services/ID/update", body, {version: 3})    a change, with the CSRF token
//   for await (const event of readLines("/events", query, signal))   a stream of JSON lines
//   for await (const chunk of readBytes(path, query, signal))        a stream as it is
//
// They throw an ApiError: `status` is that of the answer, 0 when none came, and `message` is what
// the server said. `link` is a cell with {state: "up" | "lost" | "signed-out"}.

import { makeCell } from "./cell.js";
import { setClock } from "./clock.js";

const ROOT = new URL("../", import.meta.url);
const TIMEOUT_MS = 30_000;

export const link = makeCell({ state: "up" });
export const session = makeCell(null); // {CanWrite, Name, Server, Stacks, CanSignOut, CsrfToken}; null: not known yet

let signIns = 0; // tells the requests of the present session from those of an earlier one

export class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.name = "ApiError";
    this.status = status;
  }
}

export async function get(path, query, signal, timeoutMs) {
  return (await request("GET", path, { query, signal, timeoutMs })).json();
}

export async function getText(path, query, signal) {
  return (await request("GET", path, { query, signal })).text();
}

export async function send(method, path, body, query, signal) {
  const headers = { "X-Csrf-Token": session.get()?.CsrfToken ?? "" };
  if (body !== undefined) headers["Content-Type"] = "application/json";
  const text = body === undefined ? undefined : JSON.stringify(body);
  const answer = await request(method, path, { query, headers, body: text, signal });
  const content = await answer.text();
  try {
    return content ? JSON.parse(content) : null;
  } catch {
    return content;
  }
}

export async function* readBytes(path, query, signal) {
  const answer = await request("GET", path, { query, signal, isStream: true });
  const reader = answer.body.getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      yield value;
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

export async function* readLines(path, query, signal) {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of readBytes(path, query, signal)) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
    rest = lines.pop();
    for (const line of lines) if (line.trim()) yield JSON.parse(line);
  }
}

// Runs `follow(signal)` while the tab is visible, again after each end, until `signal` is aborted.
// Browsers open six connections to a server, for all its tabs: hidden ones give theirs back.
export async function whileVisible(follow, signal, pauseMs) {
  while (!signal.aborted) {
    if (!document.hidden && link.get().state !== "signed-out") {
      const hidden = new AbortController();
      const onChange = () => document.hidden && hidden.abort();
      document.addEventListener("visibilitychange", onChange);
      try {
        await follow(AbortSignal.any([signal, hidden.signal]));
      } finally {
        document.removeEventListener("visibilitychange", onChange);
      }
    }
    await new Promise((resolve) => setTimeout(resolve, document.hidden ? 500 : pauseMs));
  }
}

// Who uses the dashboard and what they may do; signs nobody in.
export async function loadSession() {
  session.set(await get("/ui/session"));
  return session.get();
}

export async function signIn(token) {
  await send("POST", "/ui/session", { Token: token });
  signIns += 1;
  return loadSession();
}

export async function signOut() {
  await send("DELETE", "/ui/session");
  session.set(null);
  setLink("signed-out");
}

async function request(
  method,
  path,
  { query, headers, body, signal, timeoutMs = TIMEOUT_MS, isStream = false },
) {
  const url = new URL(path.replace(/^\//, ""), ROOT);
  for (const [name, value] of Object.entries(query ?? {})) {
    if (value === undefined || value === null) continue;
    url.searchParams.set(name, typeof value === "object" ? JSON.stringify(value) : value);
  }
  const limits = [signal, isStream ? null : AbortSignal.timeout(timeoutMs)].filter(Boolean);
  const signInsBefore = signIns;
  let answer;
  try {
    answer = await fetch(url, {
      method,
      headers,
      body,
      cache: "no-store",
      credentials: "same-origin",
      signal: limits.length ? AbortSignal.any(limits) : undefined,
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    setLink("lost");
    throw new ApiError(0, "no answer from the server");
  }
  setClock(answer.headers);
  // only an answer about the session ends the sign-in view: others may be from before
  const isSession = path === "/ui/session" && method !== "DELETE";
  // `stack ui` or a proxy answers, but not the manager behind it
  if (answer.status === 502 || answer.status === 504) setLink("lost");
  else if (answer.status === 401) {
    // A long poll with a removed token may be refused after somebody has signed in again.
    if (signIns === signInsBefore) setLink("signed-out");
  } else if (link.get().state !== "signed-out" || (isSession && answer.ok)) setLink("up");
  if (!answer.ok) throw new ApiError(answer.status, await messageOf(answer));
  return answer;
}

async function messageOf(answer) {
  const text = await answer.text().catch(() => "");
  try {
    return JSON.parse(text).message || answer.statusText;
  } catch {
    return text.slice(0, 500) || answer.statusText || `status ${answer.status}`;
  }
}

function setLink(state) {
  if (link.get().state !== state) link.set({ state });
}
