// The settings of a service, as `settings.js` names them.

import { Card, html, Waiting } from "../components.js";
import { usePolled } from "../polled.js";
import { GROUPS, settingsOf } from "../settings.js";
import { useLive } from "../store.js";

const NONE = { "Health check": "None is set. If the image has one, that is used." };

export function Settings({ service }) {
  const { networks } = useLive("networks");
  const whole = usePolled(`/services/${service.id}`, { changed: service.updatedAt }, { everyS: 0 });
  if (!whole.isReady) return html`<${Waiting} on=${whole} />`;
  const groups = Map.groupBy(settingsOf(whole.data.Spec, networks?.byId).values(), ({ group }) => group);
  return html`<div class="settings">
      ${GROUPS.map(
        (group) => html`<${Card} key=${group} title=${group}>
          ${
            groups.has(group)
              ? html`<dl class="facts">${groups.get(group).map((one) => html`<${Setting} key=${one.title} ...${one} />`)}</dl>`
              : html`<p class="muted">${NONE[group] ?? "Nothing is set."}</p>`
          }
        </${Card}>`,
      )}
    </div>
    <p class="note">Values that may hold a password are not shown.</p>`;
}

function Setting({ title, group, text, items }) {
  const name = title === group ? title : title.replace(`${group}: `, "");
  const value = items ? [...items.keys()].map((one) => html`<div key=${one}>${one}</div>`) : text;
  return html`<dt>${name === "Health check" ? "Command" : name[0].toUpperCase() + name.slice(1)}</dt>
    <dd>${value ?? html`<span class="muted">set, not shown</span>`}</dd>`;
}
