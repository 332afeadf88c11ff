// Shows lines of logs, and stays at their end until the user scrolls up. `sources` has the name,
// label and colour for each `taskId`, and `wanted` is a text to mark.

import { html, useEffect, useMemo, useRef, useState } from "../components.js";
import { clockTime, count } from "../format.js";
import { excerptOf } from "../log_text.js";

const NEAR = 30; // pixels
const MAX_SHOWN = 4000; // characters of a line, until the user asks for all

export const COLOURS = 6;

export function Lines({ lines, sources, nodes, wanted, isOne, isAtEnd, setAtEnd, timeOf = clockTime, empty }) {
  const frame = useRef();
  const end = useRef(0); // where the last new line has scrolled to
  useEffect(() => {
    if (!isAtEnd) {
      end.current = 0;
      return;
    }
    const { scrollTop, scrollHeight, clientHeight } = frame.current;
    // somebody has scrolled up, and the browser has not said so yet
    if (scrollTop < Math.min(end.current, scrollHeight - clientHeight) - NEAR) setAtEnd(false);
    else {
      frame.current.scrollTop = scrollHeight;
      end.current = frame.current.scrollTop;
    }
  }, [lines, isAtEnd]);
  // the event comes later: more lines may be there by then, or the view may be gone
  const onScroll = ({ target: { scrollTop, scrollHeight, clientHeight } }) => {
    const isThere = scrollHeight - scrollTop - clientHeight < NEAR;
    if (isThere) end.current = scrollTop; // a larger window moves it up
    if (isThere || scrollTop < end.current - NEAR) setAtEnd(isThere);
  };
  const made = useMemo(() => new WeakMap(), [sources, wanted, isOne]);
  const row = (line) => {
    // an element that was made once is taken again, which costs nothing
    if (!made.has(line)) {
      const { name = "", label = "", colour = 1 } = sources.get(line.taskId) ?? {};
      made.set(
        line,
        html`<div key=${line} class=${`line ${line.isError ? "stderr" : ""} ${line.isRemark ? "muted" : ""}`}>
          <time>${timeOf(line.at)}</time>
          ${!isOne && html`<span class=${`source series-${colour}`} title=${`${name} on ${nodes.byId.get(line.nodeId)?.name ?? "a removed node"}`}>${label}</span>`}
          <span class="text">${line.isError && html`<span class="unseen">error output: </span>`}<${LineText} text=${line.text} wanted=${wanted} onOpen=${() => setAtEnd(false)} /></span>
        </div>`,
      );
    }
    return made.get(line);
  };
  const longest = Math.max(1, ...[...sources.values()].map(({ label }) => label.length));
  const width = { "--source": `${Math.min(longest, 24)}ch` };
  return html`<div class="log-frame">
    <div class=${`lines ${isOne ? "one" : ""}`} style=${width} ref=${frame} onScroll=${onScroll} role="log" aria-live="off" aria-label="Log lines" tabindex="0">
      ${lines.length ? lines.map(row) : html`<p class="muted">${empty}</p>`}
    </div>
    ${!isAtEnd && html`<button type="button" class="to-end" onClick=${() => setAtEnd(true)}>Newest lines</button>`}
  </div>`;
}

function LineText({ text, wanted, onOpen }) {
  const [isOpen, setOpen] = useState(false);
  const { parts, length, isCutBefore, isCutAfter } = excerptOf(text, wanted, isOpen ? Infinity : MAX_SHOWN);
  const open = () => {
    setOpen(true);
    onOpen();
  };
  const button = html` <button type="button" class="quiet linked" onClick=${open}>Show all ${count(length, "character")}</button>`;
  return [isCutBefore && "… ", parts.map(elementOf), isCutAfter && " …", (isCutBefore || isCutAfter) && button];
}

function elementOf({ text, look, isMatch }) {
  const content = isMatch ? html`<mark>${text}</mark>` : text;
  return look ? html`<span class=${look}>${content}</span>` : content;
}
