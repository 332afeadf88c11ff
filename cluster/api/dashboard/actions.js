// Changes services and stacks for the user, as to scale or restart them. Each function asks first,
// says the result, and leaves errors in the dialog. Scaling and rolling back show the managers' trial.

import { get, send, session } from "./api.js";
import { html, toast } from "./components.js";
import { differencesOf, revisionChanges } from "./differences.js";
import { count, fullTime, image, userName } from "./format.js";
import { change } from "./questions.js";
import { refresh } from "./store.js";
import { Changes } from "./views/changes.js";

const CHANGED_MEANWHILE = "The service has changed since this question was asked. Cancel, and look at it again.";

// Changes one thing about a service: the dashboard has specs without values, so it sends none back.
async function act(service, action, body) {
  const answer = await send("POST", `/stackyard/services/${service.id}/${action}`, body);
  refresh("services", "tasks", "stacks");
  return answer;
}

const tryOut = (path, body, signal) => send("POST", `${path}/try`, body, undefined, signal);

export function scale(service) {
  return change({
    title: `Scale ${service.name}`,
    button: "Scale",
    fields: [
      {
        name: "replicas",
        label: "Number of tasks",
        type: "number",
        value: service.wanted,
        min: 0,
        max: 100_000,
        step: 1,
      },
    ],
    trial: ({ replicas }, signal) => tryOut(`/stackyard/services/${service.id}/scale`, { Replicas: replicas }, signal),
    run: ({ replicas }) => act(service, "scale", { Replicas: replicas }),
    done: (_, { replicas }) => `${service.name} now wants ${count(replicas, "task")}.`,
  });
}

export function restart(service) {
  return change({
    title: `Restart ${service.name}?`,
    text: html`<p>New tasks with the same image and settings replace all ${service.wanted} present ones, as many at a time as the service's update settings say.</p>`,
    button: "Restart",
    run: () => act(service, "restart"),
    done: `${service.name} restarts.`,
  });
}

export function runNow(service) {
  return change({
    title: `Run ${service.name} now?`,
    text: html`<p>The next time of its schedule stays as it is.</p>`,
    button: "Run",
    run: () => act(service, "run"),
    done: `${service.name} runs.`,
  });
}

export function redeploy(service) {
  const tag = service.image.replace(/@sha256:[0-9a-f]+$/, "");
  return change({
    title: `Redeploy ${service.name}?`,
    text: html`<p>If the registry has a newer image for <code>${image(tag)}</code>, new tasks with it replace the present ones.</p>`,
    button: "Redeploy",
    run: () => act(service, "redeploy"),
    done: ({ IsNew: isNew }) =>
      isNew ? `${service.name} gets its newest image.` : `${service.name} has the newest image already.`,
  });
}

export function restartTask(task, name) {
  return change({
    title: `Restart ${name}?`,
    text: html`<p>A new task with the same image and settings takes its place, perhaps on another node. The other tasks of the service stay.</p>`,
    button: "Restart",
    run: async () => {
      await send("POST", `/stackyard/tasks/${task.id}/restart`);
      refresh("tasks");
    },
    done: `${name} restarts.`,
  });
}

export async function rollBackService(service) {
  const found = await loaded(`/services/${service.id}`);
  if (!found) return false;
  const changes = found.PreviousSpec ? differencesOf(found.Spec, found.PreviousSpec, [], await networksById()) : [];
  return change({
    title: `Roll back ${service.name}?`,
    text: html`
      <p>The service returns to the image and settings that it had before its last change. A second roll-back undoes the first.</p>
      ${changes.length > 0 && html`<${Changes} changes=${[{ name: service.name, state: "changed", changes }]} service=${service.name} />`}
    `,
    button: "Roll back",
    trial: (_, signal) => tryOut(`/stackyard/services/${service.id}/rollback`, undefined, signal),
    run: async () => {
      const { Spec, Version } = await get(`/services/${service.id}`);
      if (Version.Index !== found.Version.Index) throw new Error(CHANGED_MEANWHILE);
      const query = { version: Version.Index, rollback: "previous" };
      const answer = await send("POST", `/services/${service.id}/update`, Spec, query);
      refresh("services", "tasks", "stacks");
      return answer;
    },
    done: `${service.name} rolls back.`,
  });
}

export async function rollBackStack(name, { Number: number }) {
  const path = `/stacks/${encodeURIComponent(name)}`;
  const revision = await loaded(`${path}/revisions/${number}`, { present: true });
  if (!revision) return false;
  const networks = await networksById();
  const request = { Revision: number, Author: userName(session.get()?.Name ?? "", session.get()?.Server) };
  return change({
    title: `Roll ${name} back to revision ${number}?`,
    text: html`
      <p>The stack returns to its services, images, settings, secrets and configs of ${fullTime(new Date(revision.CreatedAt))}. This makes a new revision.</p>
      <${ChangesOfStack} revision=${revision} networks=${networks} />
    `,
    button: "Roll back",
    trial: (_, signal) => tryOut(`${path}/rollback`, request, signal),
    run: async () => {
      const answer = await send("POST", `${path}/rollback`, request);
      refresh("services", "tasks", "stacks");
      return answer;
    },
    done: `${name} returns to revision ${number}.`,
  });
}

// What a question is to show; null after an error, which the user is told.
async function loaded(path, query) {
  try {
    return await get(path, query);
  } catch (error) {
    toast(error.message, "bad");
    return null;
  }
}

const networksById = async () => new Map((await get("/networks").catch(() => [])).map((one) => [one.Id, one]));

function ChangesOfStack({ revision, networks }) {
  const changes = revisionChanges({ Specs: revision.PresentSpecs }, revision, networks);
  if (!changes.length) return html`<p><b>The stack is as it was then:</b> nothing would change.</p>`;
  return html`<h3>This changes</h3><${Changes} changes=${changes} />`;
}
