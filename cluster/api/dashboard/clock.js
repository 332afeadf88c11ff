// The server's time. All times on the dashboard are from there, so "5 min ago" is right even where the
// browser's clock is wrong.

const LEAST_MS = 2000; // the header has whole seconds, and answers take a while

let aheadMs = 0; // of the browser's clock

export const serverTime = () => Date.now() + aheadMs;

// Takes the time from the head of an answer.
export function setClock(headers) {
  const difference = Date.parse(headers.get("Date")) + 500 - Date.now();
  if (Math.abs(difference - aheadMs) > LEAST_MS) aheadMs = difference;
}
