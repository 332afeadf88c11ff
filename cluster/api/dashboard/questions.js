// Asks the user in a dialog before something is changed.
//
//   await ask({title, text, button, isDangerous, fields: [{name, label, type, value, min, max}], trial})
//       a question; false, or the fields' values (an object)
//   await change({title, text, button, isDangerous, fields, trial, run: (values) => promise, done})
//       ask, run, say the result; errors stay in the dialog; done is a text or (answer, values) => text,
//       and is followed by those warnings in the answer that the dialog has not shown
//
// trial: (values, signal) => a promise of what the managers say of the change, for `views/trial.js`. It is
// repeated when a field changes. The button works only once the answer for the present values is shown.

import { makeCell } from "./cell.js";
import { html, toast, useCell, useEffect, useRef, useState } from "./components.js";
import { Trial } from "./views/trial.js";

const TYPING_MS = 250; // one trial for a number of several digits

const question = makeCell(null);
let questionCount = 0;

export function ask(options) {
  questionCount += 1;
  return new Promise((resolve) => question.set({ ...options, id: questionCount, resolve }));
}

export async function change({ run, done, ...options }) {
  let answer;
  let shown;
  const values = await ask({
    ...options,
    run: async (given, tried) => {
      shown = tried?.Warnings ?? [];
      answer = await run(given);
    },
  });
  if (values === false) return false;
  const text = typeof done === "function" ? done(answer, values) : done;
  const unseen = answer?.Warnings?.filter((warning) => !shown.includes(warning));
  toast([text, unseen?.join("; ")].filter(Boolean).join(" "));
  return true;
}

export function Questions() {
  const asked = useCell(question);
  return asked && html`<${Question} key=${asked.id} ...${asked} />`;
}

function Question({ title, text, button = "OK", isDangerous, fields = [], trial, run, resolve }) {
  const dialog = useRef();
  const [state, setState] = useState({ isBusy: false, error: "" });
  const [values, setValues] = useState(() => Object.fromEntries(fields.map(({ name, value }) => [name, value])));
  const tried = useTrial(trial, values);
  const mayRun = !trial || Boolean(tried && !tried.answer?.Refusals?.length);
  const isBusy = useRef(false); // as listeners see it
  isBusy.current = state.isBusy;
  useEffect(() => {
    const opener = document.activeElement;
    dialog.current.showModal();
    // the first field, else the button; what destroys something is not the answer to a mere Enter
    const first = dialog.current.querySelector(`input, select${isDangerous ? "" : ", [type=submit]:enabled"}`);
    first?.focus();
    first?.select?.();
    // a user who goes back, or is signed out, leaves the question behind
    const leave = () => isBusy.current || close(false);
    addEventListener("hashchange", leave);
    return () => {
      removeEventListener("hashchange", leave);
      close(false);
      opener?.focus?.();
    };
  }, []);
  const close = (answer) => {
    if (question.get()?.resolve === resolve) question.set(null);
    resolve(answer); // only the first answer counts
  };
  // browsers close a dialog at the second Escape, whatever the dashboard says
  const onClose = () => (isBusy.current ? dialog.current.showModal() : close(false));
  const onInput = ({ currentTarget: form }) => {
    setValues(form.checkValidity() ? valuesIn(form, fields) : null);
    setState({ ...state, error: "" });
  };
  const submit = async (event) => {
    event.preventDefault();
    if (!mayRun || state.isBusy) return;
    if (run) {
      setState({ isBusy: true, error: "" });
      try {
        await run(values, tried?.answer);
      } catch (error) {
        setState({ isBusy: false, error: error.message });
        return;
      }
    }
    close(values);
  };
  return html`<dialog
    ref=${dialog}
    class=${trial && "with-trial"}
    aria-labelledby="question-title"
    onCancel=${(event) => (event.preventDefault(), state.isBusy || close(false))}
    onClose=${onClose}
  >
    <form onSubmit=${submit} onInput=${onInput}>
      <h2 id="question-title">${title}</h2>
      ${text && html`<div class="dialog-text">${text}</div>`}
      ${fields.map(
        ({ name, label, type = "text", value, options, ...rest }) => html`<label
          class=${type === "checkbox" ? "check" : "field"}
          key=${name}
        >
          <span>${label}</span>
          ${
            options
              ? html`<select name=${name}>${options.map((one) => html`<option value=${one} selected=${one === value}>${one}</option>`)}</select>`
              : html`<input name=${name} type=${type} ...${type === "checkbox" ? { defaultChecked: value } : { defaultValue: value }} readonly=${state.isBusy} required=${type === "number"} ...${rest} />`
          }
        </label>`,
      )}
      ${trial && values && html`<${Trial} tried=${tried} />`}
      ${state.error && html`<p class="error-text" role="alert">${state.error}</p>`}
      <div class="dialog-actions">
        <button type="button" disabled=${state.isBusy} onClick=${() => close(false)}>Cancel</button>
        <button type="submit" class=${isDangerous ? "danger" : "primary"} disabled=${state.isBusy || !mayRun}>
          ${state.isBusy ? "Working…" : `${button}${tried?.error ? " anyway" : ""}`}
        </button>
      </div>
    </form>
  </dialog>`;
}

// The trial of exactly these values: {answer} or {error}, and null until it has ended.
function useTrial(trial, values) {
  const [tried, setTried] = useState(null);
  const first = useRef(values);
  useEffect(() => {
    if (!trial || !values) return;
    const outdated = new AbortController();
    const attempt = async () => {
      const result = await trial(values, outdated.signal).then(
        (answer) => ({ answer }),
        (error) => ({ error }),
      );
      if (!outdated.signal.aborted) setTried({ ...result, values });
    };
    const timer = setTimeout(attempt, values === first.current ? 0 : TYPING_MS);
    return () => {
      clearTimeout(timer);
      outdated.abort();
    };
  }, [values]);
  return tried?.values === values ? tried : null;
}

function valuesIn(form, fields) {
  return Object.fromEntries(
    fields.map(({ name, type }) => {
      const field = form.elements[name];
      if (type === "checkbox") return [name, field.checked];
      return [name, type === "number" ? field.valueAsNumber : field.value];
    }),
  );
}
