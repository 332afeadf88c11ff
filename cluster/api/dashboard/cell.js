// A value that parts of the dashboard follow: `cell.set(value)` renders every component again that
// called `useCell(cell)`. An equal value (Object.is) renders nothing. `onUse(isUsed)` is called when
// the first follower comes and when the last one goes.

import { useEffect, useState } from "./vendor/hooks.js";

export function makeCell(value, onUse) {
  const followers = new Set();
  return {
    get: () => value,
    set(next) {
      if (Object.is(next, value)) return;
      value = next;
      for (const follower of [...followers]) follower(value);
    },
    follow(follower) {
      followers.add(follower);
      if (followers.size === 1) onUse?.(true);
      return () => {
        if (followers.delete(follower) && !followers.size) onUse?.(false);
      };
    },
  };
}

export function useCell(cell) {
  const [, render] = useState(0);
  const seen = cell.get();
  useEffect(() => {
    const stop = cell.follow(() => render((count) => count + 1));
    if (!Object.is(seen, cell.get())) render((count) => count + 1);
    return stop;
  }, [cell]);
  return seen;
}
