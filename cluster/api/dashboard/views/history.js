// The kept revisions of a stack with what each changed, by whom; for one service, those that changed it.

import { get } from "../api.js";
import { rollBackStack } from "../actions.js";
import { Ago, Badge, canWrite, Empty, Failure, html, useEffect, useMemo, useState, Waiting } from "../components.js";
import { revisionChanges, revisionOutcomes } from "../differences.js";
import { userName } from "../format.js";
import { useLive } from "../store.js";
import { Changes } from "./changes.js";

const loaded = new Map(); // revisions never change; those of one stack are held
const keyOf = (stack, { Number: number, CreatedAt }) => `${stack} ${number} ${CreatedAt}`;

async function loadHistory(stack) {
  const path = `/stacks/${encodeURIComponent(stack)}/revisions`;
  const list = await get(path);
  const whole = [];
  const kept = new Set(list.map((one) => keyOf(stack, one)));
  for (const key of loaded.keys()) if (!kept.has(key)) loaded.delete(key);
  for (const one of list) {
    const key = keyOf(stack, one);
    const revision = loaded.get(key) ?? (await get(`${path}/${one.Number}`));
    loaded.set(key, revision);
    whole.push(revision);
  }
  return whole;
}

export function History({ stack, revision, hasDrifted, service }) {
  const [state, setState] = useState({});
  const load = () =>
    loadHistory(stack).then(
      (revisions) => setState({ revisions }),
      (error) => setState({ error }),
    );
  useEffect(() => {
    load();
  }, [stack, revision]);
  const { networks, services } = useLive("networks", "services");
  const revisions = useMemo(
    () =>
      state.revisions?.map((one, at, all) => ({
        ...one,
        changes: revisionChanges(all[at + 1], one, networks?.byId),
        isFirst: !all[at + 1],
      })),
    [state, networks],
  );
  if (state.error?.status === 404)
    return html`<${Empty} title="No revisions are kept">They begin with the next <code>stack deploy</code>.</${Empty}>`;
  if (state.error) return html`<${Failure} error=${state.error} retry=${load} />`;
  if (!revisions) return html`<${Waiting} />`;
  const shown = revisions
    .map((one) => ({ ...one, changes: one.changes.filter(({ name }) => !service || name === service) }))
    .filter((one) => !service || one.changes.length || one.isFirst);
  if (!shown.length)
    return html`<${Empty} title="No revisions are kept">They begin with the next <code>stack deploy</code>.</${Empty}>`;
  // a service may be unchanged since an earlier revision than its stack's present one
  const present = service ? shown[0].Number : revision;
  const outcomes = revisionOutcomes(revisions);
  if (!hasDrifted && services?.some((one) => one.stack === stack && one.rollout?.state === "paused")) outcomes.set(revision, "failed");
  const hasFailed = (one) => outcomes.get(one.Number) === "failed";
  return html`<ol class="history rows">
    ${shown.map(
      (one) => html`<li key=${one.Number}>
        <header>
          <h3>Revision ${one.Number}</h3>
          ${one.Number === present && html`<${Badge} kind=${hasFailed(one) ? "off" : "ok"}>present</${Badge}>`}
          ${outcomes.has(one.Number) && html`<${Badge} kind=${hasFailed(one) ? "bad" : "off"}>${outcomes.get(one.Number)}</${Badge}>`}
          <span class="muted"><${Ago} time=${Date.parse(one.CreatedAt)} />${one.Author && html` by <b>${userName(one.Author)}</b>`}</span>
          ${
            canWrite() &&
            !hasFailed(one) &&
            (one.Number !== present || hasDrifted) &&
            html`<button type="button" class="quiet linked" onClick=${() => rollBackStack(stack, one)}>Roll ${service ? "the stack " : ""}back to this</button>`
          }
        </header>
        ${one.Commit && html`<p>Commit ${one.Commit.Text}</p>`}
        ${one.Message && html`<p>${one.Message}</p>`}
        ${
          one.isFirst
            ? html`<p class="muted">The oldest one that is kept${service ? "" : `: ${one.Services.map(({ Name }) => Name).join(", ")}`}</p>`
            : html`<${Changes} changes=${one.changes} service=${service} />`
        }
      </li>`,
    )}
  </ol>`;
}
