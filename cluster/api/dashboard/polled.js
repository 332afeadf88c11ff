// Data of one view only, which the store does not keep for all.
//
//   const audit = usePolled("/stackyard/audit", { limit: 200 }, { everyS: 30, follows: recentEvents });
//   if (!audit.isReady) return html`<${Waiting} on=${audit} />`;
//   audit.data, audit.error, audit.retry()
//
// It is fetched when the view opens, every `everyS` seconds while somebody looks at it (0: once),
// and soon after the cell `follows` changes or a lost connection is back. With `lastS`, `since` is
// always so many seconds ago. As long as there is nothing yet, as the function `isEmpty` says of the
// data, and while the cluster has no leader it is fetched sooner.

import { get, link } from "./api.js";
import { serverTime } from "./clock.js";
import { useCallback, useEffect, useRef, useState } from "./vendor/hooks.js";

const SOON_MS = 500;
const AGAIN_S = 5;

export function usePolled(path, query, { everyS = 30, follows, lastS, isEmpty } = {}) {
  const [state, setState] = useState({ data: undefined, error: null });
  const text = JSON.stringify(query ?? {});
  const retry = useRef(() => {});
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    let count = 0; // an answer that another one has overtaken is dropped
    const load = async () => {
      clearTimeout(timer);
      count += 1;
      const own = count;
      let pauseS = everyS;
      try {
        const since = lastS && Math.floor(serverTime() / 1000 - lastS);
        const data = await get(path, { ...JSON.parse(text), since }, stop.signal);
        if (own !== count) return;
        setState({ data, error: null });
        if (isEmpty?.(data)) pauseS = AGAIN_S;
      } catch (error) {
        if (stop.signal.aborted || own !== count) return;
        setState(({ data }) => ({ data, error }));
        if (error.status === 503) pauseS = AGAIN_S;
      }
      if (everyS && !document.hidden) timer = setTimeout(load, pauseS * 1000);
    };
    const loadSoon = () => {
      clearTimeout(timer);
      if (!document.hidden) timer = setTimeout(load, SOON_MS);
    };
    const onVisible = () => document.hidden || !everyS || loadSoon();
    const unfollow = follows?.follow(loadSoon);
    const unlink = link.follow(({ state }) => state === "up" && loadSoon());
    document.addEventListener("visibilitychange", onVisible);
    retry.current = load;
    load();
    return () => {
      stop.abort();
      clearTimeout(timer);
      unfollow?.();
      unlink();
      document.removeEventListener("visibilitychange", onVisible);
    };
  }, [path, text, everyS, follows, lastS, isEmpty]);
  const again = useCallback(() => retry.current(), []);
  return { ...state, isReady: state.data !== undefined, retry: again };
}
