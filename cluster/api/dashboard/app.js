// The frame around the views: navigation, theme, sign-in, and what to say when the connection or
// the cluster's leader is gone.

import { get, getText, link, loadSession, session, signIn, signOut } from "./api.js";
import { makeCell } from "./cell.js";
import {
  Failure,
  html,
  Toasts,
  useCell,
  useEffect,
  useRef,
  useState,
  Waiting,
} from "./components.js";
import { clockTime, userName } from "./format.js";
import { Questions } from "./questions.js";
import { findRoute, ROUTES } from "./routes.js";
import { leadership, shownStateTime, staleness } from "./store.js";
import { Component, render } from "./vendor/preact.js";

const PING_MS = 3000;
const LOAD_REST_MS = 3000;
const THEMES = { auto: "Theme: system", light: "Theme: light", dark: "Theme: dark" };
const theme = makeCell(localStorage.getItem("stackyard-theme") ?? "auto");
const place = makeCell(readPlace());

// Who goes back finds the view as far down as they left it: pixels by entry of the browser's history.
const scrolled = new Map();
let entry = Date.now();
history.replaceState({ entry }, "");

function applyTheme() {
  const chosen = theme.get();
  if (chosen === "auto") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = chosen;
  localStorage.setItem("stackyard-theme", chosen);
  document.dispatchEvent(new Event("themechange"));
}

// "#/services/ID?tab=logs" → {path: "services/ID", query: {tab: "logs"}}
function readPlace() {
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  return { path, query: Object.fromEntries(new URLSearchParams(query)) };
}

function App() {
  const { state } = useCell(link);
  const user = useCell(session);
  useEffect(() => {
    loadSession().catch(() => {});
  }, []);
  if (state === "signed-out") return user?.CanSignOut === false ? html`<${RelayEnded} />` : html`<${SignIn} hasEnded=${Boolean(user)} />`;
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to the content</a>
    <${Navigation} user=${user} />
    <main id="main" tabindex="-1">
      <${Notices} />
      <${View} />
    </main>
    <${Toasts} />
    <${Questions} />
  `;
}

function skip(event) {
  event.preventDefault();
  document.getElementById("main").focus();
}

function Navigation({ user }) {
  const { path } = useCell(place);
  const found = findRoute(path)?.route;
  const current = found?.parent ?? found?.path;
  return html`<header class="bar">
    <a class="brand" href="#/">
      <img src="icon.svg" alt="" width="24" height="24" />
      <span>Stackyard</span>
    </a>
    <nav aria-label="Views">
      ${ROUTES.filter(({ nav, isWhole }) => nav && !(isWhole && user?.Stacks)).map(
        ({ path: to, nav }) =>
          html`<a key=${to} href=${`#/${to}`} aria-current=${to === current ? "page" : undefined}>${nav}</a>`,
      )}
    </nav>
    <div class="bar-end">
      ${
        user &&
        html`<p class="who">
        <span class="server" title="The manager that serves this dashboard">${user.Server}</span>
        <span>${userName(user.Name, user.Server) || "you"}${user.CanWrite ? "" : ", read-only"}</span>
        ${user.Stacks && html`<span>for ${user.Stacks.length === 1 ? "stack" : "stacks"} ${user.Stacks.join(", ")}</span>`}
      </p>`
      }
      <label class="theme"
        ><span class="unseen">Theme</span>
        <select value=${useCell(theme)} onChange=${(event) => theme.set(event.target.value)}>
          ${Object.entries(THEMES).map(([value, title]) => html`<option key=${value} value=${value}>${title}</option>`)}
        </select>
      </label>
      ${user?.CanSignOut && html`<button type="button" class="quiet" onClick=${() => signOut().catch(() => {})}>Sign out</button>`}
    </div>
  </header>`;
}

// Lost connection and lost leader: what is shown stays, with the time that it is from.
function Notices() {
  const { state } = useCell(link);
  const isLost = useCell(staleness) || state === "lost"; // a busy server may answer small requests only
  const from = shownStateTime();
  const isLocal = useCell(session)?.CanSignOut === false;
  const hasLeader = useCell(leadership);
  const [why, setWhy] = useState("");
  useEffect(() => {
    setWhy("");
    // requests that need the leader say which managers are missing
    if (!hasLeader) get("/nodes").catch((error) => error.status === 503 && setWhy(error.message));
  }, [hasLeader]);
  useEffect(() => {
    // the view may wait for long, or ask for nothing at all
    if (state !== "lost") return undefined;
    const timer = setInterval(() => document.hidden || getText("/_ping").catch(() => {}), PING_MS);
    return () => clearInterval(timer);
  }, [state]);
  return html`<div class="notices" role="status" aria-live="polite">
    ${
      isLost &&
      html`<p class="notice bad">
      <b>Connection lost.</b> ${from ? `What you see is from ${clockTime(from)}. ` : ""}Trying again…
      ${isLocal && html` If <code>stack dashboard</code> has ended, start it again.`}
    </p>`
    }
    ${
      !isLost &&
      !hasLeader &&
      html`<div class="notice warn">
      <p><b>The cluster has no leader.</b> What you see is the last known state. Running tasks continue; changes have to wait until a majority of the managers is back.</p>
      ${why && html`<p class="small">${why}</p>`}
    </div>`
    }
  </div>`;
}

function View() {
  const { path, query } = useCell(place);
  const { state } = useCell(link);
  const stacks = useCell(session)?.Stacks;
  const [loaded, setLoaded] = useState({});
  const isFirst = useRef(true);
  const found = findRoute(path);
  useEffect(() => {
    let isCurrent = true;
    const load = () =>
      found?.route.load().then(
        (module) => isCurrent && setLoaded({ route: found.route, View: module.default }),
        (error) => {
          console.error(error);
          if (isCurrent)
            setLoaded({ route: found.route, error: new Error("This part of the dashboard did not load."), load });
        },
      );
    load();
    return () => {
      isCurrent = false;
    };
  }, [found?.route]);
  useEffect(() => {
    if (state === "up" && loaded.error) loaded.load();
  }, [state]);
  useEffect(() => {
    // a screen reader hears where it is now
    if (!isFirst.current) document.querySelector("h1")?.focus({ preventScroll: true });
    if (!isFirst.current) scrollTo(0, scrolled.get(entry) ?? 0);
    if (loaded.View) isFirst.current = false;
  }, [path, loaded.View]);
  if (!found) {
    return html`<div class="empty"><h1 class="empty-title">There is no such page</h1><p><a href="#/">Overview</a></p></div>`;
  }
  if (stacks && found.route.isWhole) {
    return html`<div class="empty">
      <h1 class="empty-title">This view is of the whole cluster</h1>
      <p>You are signed in with a token for ${stacks.join(", ")}. Administrators run <code>stack dashboard</code>.</p>
    </div>`;
  }
  if (loaded.route !== found.route) return html`<${Waiting} />`;
  if (loaded.error) return html`<${Failure} error=${loaded.error} retry=${loaded.load} />`;
  return html`<${Guard} key=${path}><${loaded.View} params=${found.params} query=${query} /></${Guard}>`;
}

// A fault in one view must not take the navigation with it.
class Guard extends Component {
  componentDidCatch(error) {
    console.error(error);
    this.setState({ error });
  }

  render({ children }, { error }) {
    if (!error) return children;
    return html`<${Failure} error=${new Error(`This view has a fault: ${error.message}`)} retry=${() => this.setState({ error: null })} />`;
  }
}

// `stack dashboard` takes no token from the browser, so a form would not help.
function RelayEnded() {
  return html`<main class="sign-in">
    <div class="card" role="alert">
      <img src="icon.svg" alt="" width="40" height="40" />
      <h1>Your session has ended</h1>
      <p>Run <code>stack dashboard</code> again, and open the link that it prints. If the command is refused, ask an administrator for new access.</p>
    </div>
  </main>`;
}

function SignIn({ hasEnded }) {
  const [state, setState] = useState({ isBusy: false, error: "" });
  const submit = async (event) => {
    event.preventDefault();
    const token = event.target.elements.token.value.trim();
    setState({ isBusy: true, error: "" });
    try {
      await signIn(token);
    } catch (error) {
      setState({ isBusy: false, error: error.message });
    }
  };
  return html`<main class="sign-in">
    <form class="card" onSubmit=${submit}>
      <img src="icon.svg" alt="" width="40" height="40" />
      <h1>Stackyard</h1>
      ${hasEnded && html`<p role="alert"><b>Your session has ended.</b> If your token has expired or was removed, ask an administrator for a new one.</p>`}
      <p>Sign in with a token of this cluster, or run <code>stack dashboard</code> on your computer: it opens the dashboard without one.</p>
      <label class="field">
        <span>Token</span>
        <input name="token" type="password" autocomplete="current-password" required autofocus />
      </label>
      ${state.error && html`<p class="error-text" role="alert">${state.error}</p>`}
      <button type="submit" class="primary" disabled=${state.isBusy}>${state.isBusy ? "Signing in…" : "Sign in"}</button>
    </form>
  </main>`;
}

applyTheme();
theme.follow(applyTheme);
history.scrollRestoration = "manual"; // the browser would scroll before the view is there
addEventListener("hashchange", () => {
  scrolled.set(entry, scrollY);
  entry = history.state?.entry ?? Date.now();
  history.replaceState({ entry }, "");
  place.set(readPlace());
});
document.addEventListener("visibilitychange", async () => {
  const before = session.get();
  if (document.hidden || !before) return;
  // another tab may have signed in as somebody else: nothing of the former user may stay
  const now = await loadSession().catch(() => before);
  if (now.Name !== before.Name || now.CsrfToken !== before.CsrfToken) location.reload();
});
render(html`<${App} />`, document.body);
// so that all views open at once, also when the connection is lost
setTimeout(() => ROUTES.forEach(({ load }) => load().catch(() => {})), LOAD_REST_MS);
