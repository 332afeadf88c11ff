// What happens if a node dies: in full for one node, and for the overview the stacks that depend on one.
// The manager works it out and words it; nothing is judged here.

import { serverTime } from "../clock.js";
import { Ago, Badge, Card, Copy, html, StateDot, useEffect, useRef, Waiting } from "../components.js";
import { count } from "../format.js";
import { usePolled } from "../polled.js";
import { useLive } from "../store.js";
import { finishedBackups, FirstRows } from "./backups.js";
import { withCode } from "./next_step.js";

const EVERY_S = 15;
const EFFECTS_SHOWN = 12; // of services, and of data
const LOOKS = { error: "bad", warning: "warn", note: "ok" };
const TITLES = { nodes: "Nodes", managers: "Managers", memory: "Memory", backups: "Backups kept here", domains: "Domains", images: "Pushed images" };

// `changes` is a text that differs whenever the answer may.
export function NodeLoss({ node, changes }) {
  const loss = usePolled(`/stackyard/nodes/${node.id}/loss`, {}, { everyS: EVERY_S, follows: finishedBackups });
  const asked = useRef(changes);
  useEffect(() => {
    if (asked.current !== changes) loss.retry();
    asked.current = changes;
  }, [changes]);
  const title = node.state === "down" ? "If this node does not come back" : "If this node dies";
  if (loss.error) return html`<${Card} title=${title}><${NoAnswer} error=${loss.error} /></${Card}>`;
  if (!loss.isReady) return html`<${Card} title=${title}><${Waiting} /></${Card}>`;
  const { Effects: effects, IsDown: isDown } = loss.data;
  const ofKind = (kind) => worstFirst(effects.filter((one) => one.Kind === kind));
  return html`<${Card} title=${title} class="loss">
    <${Effects} title="Cluster" effects=${effects.filter((one) => TITLES[one.Kind])} />
    ${!isDown && html`<${Effects} title="Services" effects=${ofKind("service")} none="No service is affected." />`}
    <${Effects} title="Data" effects=${ofKind("data")} none="No service keeps data on this node." />
  </${Card}>`;
}

// An earlier answer is not shown instead: the error often means that the cluster has changed.
const NoAnswer = ({ error }) => html`<p class="note">There is no answer at present: ${error.message}</p>`;

const rank = ({ Severity }) => Object.keys(LOOKS).indexOf(Severity);
export const worstFirst = (effects) => effects.toSorted((one, other) => rank(one) - rank(other));

function Effects({ title, effects, none }) {
  return html`<section aria-label=${title}>
    <h3>${title}</h3>
    <${EffectList} effects=${effects} none=${none} />
  </section>`;
}

export function EffectList({ effects, none }) {
  if (!effects.length) return html`<p class="muted">${none}</p>`;
  return html`<${FirstRows} class="effects" most=${EFFECTS_SHOWN} rows=${effects} show=${(one) => html`<${Effect} key=${`${one.Kind} ${one.Name}`} effect=${one} />`} />`;
}

function Effect({ effect }) {
  const name = TITLES[effect.Kind] ?? effect.Name;
  return html`<li data-name=${effect.Name}>
    <p class="problem-head">
      ${effect.ServiceID ? html`<a href=${`#/services/${effect.ServiceID}`}>${name}</a>` : html`<b>${name}</b>`}
      <${Outcome} effect=${effect} />
    </p>
    <div>
      <p>${withCode(effect.Text)}</p>
      ${effect.Command && html`<p><code>${effect.Command}</code> <${Copy} text=${effect.Command} /></p>`}
    </div>
  </li>`;
}

const Outcome = ({ effect }) => html`<${Badge} kind=${effect.Kind === "memory" ? "warn" : LOOKS[effect.Severity]} title=${effect.Text}>${effect.Outcome}</${Badge}>`;

// ---- the overview ----

const DEPENDENCES_SHOWN = 5;
const FRESH_MS = 60_000; // a large cluster keeps its answer for some minutes

export function Dependences() {
  const live = useLive("dependences");
  const at = Date.parse(live.dependences?.At);
  const age = serverTime() - at > FRESH_MS && html`<span class="muted small">as of <${Ago} time=${at} /></span>`;
  return html`<${Card} title="Depends on one node" aside=${age}>
    ${live.error ? html`<${NoAnswer} error=${live.error} />` : live.isReady ? html`<${DependenceList} ...${live.dependences} />` : html`<${Waiting} />`}
    ${live.dependences?.Uncertainty && html`<p class="note">${live.dependences.Uncertainty}</p>`}
  </${Card}>`;
}

function DependenceList({ Managers: managers, Stacks: stacks }) {
  if (!managers.length && !stacks.length) {
    return html`<p class="muted"><${StateDot} state="running" label="No stack depends on one node" /></p>`;
  }
  const worst = (one) => Math.min(...one.Effects.map(rank));
  const rows = stacks.toSorted((one, other) => worst(one) - worst(other) || one.Stack.localeCompare(other.Stack));
  return html`
    ${managers.length > 0 &&
    html`<p>The managers lose their majority without ${managers.map((one, at) => html`${at > 0 && " or "}<${NodeLink} ...${one} />`)}.</p>`}
    <${FirstRows} class="dependences" most=${DEPENDENCES_SHOWN} rows=${rows} show=${(one) => html`<${Dependence} key=${`${one.Stack} ${one.NodeID}`} ...${one} />`} />
  `;
}

const NodeLink = ({ NodeID: id, Node: name }) => html`<a href=${`#/nodes/${id}`}>${name}</a>`;

const SERVICES_NAMED = 4;

function Dependence({ Stack: stack, Effects: effects, ...node }) {
  const named = worstFirst(effects).slice(0, SERVICES_NAMED);
  return html`<li data-name=${stack}>
    <p>
      ${stack ? html`<a class="row-link" href=${`#/stacks/${encodeURIComponent(stack)}`}>${stack}</a>` : html`<b>Outside of stacks</b>`}
      ${" without "}<${NodeLink} ...${node} />
    </p>
    <p class="problem-head">
      ${named.map((one) => html`<span key=${one.Name}>${one.Name} <${Outcome} effect=${one} /></span>`)}
      ${effects.length > named.length && html`<span class="muted">and ${count(effects.length - named.length, "other service")}</span>`}
    </p>
  </li>`;
}
