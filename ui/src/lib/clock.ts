/** Samples, alerts and silences have the server's time, so every page takes the current time from here. */

/** A `Date` header has whole seconds, and a server may reuse one for another second. */
const HEADER_AGE_MS_MAX = 2000;

let offsetMs = 0;

/** The browser's own time, for values that never meet a time of the server. */
// eslint-disable-next-line no-restricted-properties -- This is the one reader of the clock.
export const browserNowMs = () => Date.now();

export const toServerMs = (browserMs: number) => browserMs + offsetMs;

export const serverNowMs = () => toServerMs(browserNowMs());

/** Corrects the offset if a response contradicts it. A slow response allows many offsets, so it leaves a right one unchanged. */
export function observeServerTime(headers: Headers, sentMs: number, receivedMs: number) {
  const dateMs = Date.parse(headers.get("date") ?? "");
  if (Number.isNaN(dateMs) || Number(headers.get("age")) > 0 || receivedMs < sentMs) return;
  const lowest = dateMs - receivedMs;
  const highest = dateMs + HEADER_AGE_MS_MAX - sentMs;
  offsetMs = [offsetMs, 0].find((offset) => offset >= lowest && offset <= highest) ?? lowest;
}
