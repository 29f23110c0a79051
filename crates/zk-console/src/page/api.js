// Requests to the server, and the formatting of numbers and times.

async function send(name, options) {
  let response;
  try {
    response = await fetch(`/console/api/${name}`, options);
  } catch (error) {
    if (error.name === 'AbortError') throw error;
    throw new Error('The server that shows this page does not answer.');
  }
  const answer = await response.json().catch(() => null);
  if (response.ok) return answer;
  const error = new Error(answer?.error ?? `The server answers with status ${response.status}.`);
  error.status = response.status;
  throw error;
}

export function get(name, query = {}, signal = undefined) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null);
  return send(`${name}?${new URLSearchParams(given)}`, { signal });
}

export function post(name, body = {}) {
  const headers = { 'Content-Type': 'application/json' };
  return send(name, { method: 'POST', headers, body: JSON.stringify(body) });
}

/**
 * Calls `work` repeatedly until `signal` is aborted. It pauses while the page is hidden, and waits longer
 * after slow answers. So an open page causes little load on the server.
 */
export async function repeat(signal, intervalMs, work) {
  while (!signal.aborted) {
    const start = performance.now();
    if (!document.hidden) await work();
    await pause(signal, Math.min(30_000, Math.max(intervalMs, 20 * (performance.now() - start))));
  }
}

/** Waits until the time is over, `signal` is aborted, or the page becomes hidden or visible. */
export async function pause(signal, ms) {
  const over = new AbortController();
  await new Promise((resolve) => {
    setTimeout(resolve, ms);
    signal.addEventListener('abort', resolve, { signal: over.signal });
    document.addEventListener('visibilitychange', resolve, { signal: over.signal });
  });
  over.abort();
}

const NUMBER = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const DATE = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeStyle: 'medium' });
const AGO = new Intl.RelativeTimeFormat('en');

export const UNKNOWN = 'unknown';

/**
 * Every number of the page passes this function, so a missing value never appears as 0. A value is a
 * number, or `{ at_least }` for an incomplete count. Anything else is unknown. Do not compute with a value
 * before you format it: JavaScript takes null for 0.
 */
function known(value, format, otherwise = UNKNOWN) {
  if (Number.isFinite(value?.at_least)) return `at least ${format(value.at_least)}`;
  return Number.isFinite(value) ? format(value) : otherwise;
}

export const number = (value) => known(value, NUMBER.format);
export const short = (value) => known(value, SHORT.format);
/** Formats a value in a unit that is `size` times as large as its own. */
export const inUnit = (value, unit, size = 1) => known(value, (amount) => `${short(amount / size)} ${unit}`);
export const plural = (value, one, many = `${one}s`) =>
  known(value, (count) => `${number(count)} ${count === 1 ? one : many}`, `${many} ${UNKNOWN}`);

export const bytes = (value) => known(value, (size) => {
  const units = ['bytes', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  for (; size >= 1024 && unit < units.length - 1; unit += 1) size /= 1024;
  return unit === 0 ? plural(size, 'byte') : `${short(size)} ${units[unit]}`;
});

/** Formats the time that has passed since a moment, such as "3 minutes ago". */
export const ago = (value) => known(value, (ms) => {
  const seconds = (Date.now() - ms) / 1000;
  if (seconds < 5) return 'just now';
  const units = [['day', 86_400], ['hour', 3600], ['minute', 60], ['second', 1]];
  const [unit, length] = units.find(([, length]) => seconds >= length);
  return AGO.format(-Math.floor(seconds / length), unit);
}, `at an ${UNKNOWN} time`);

export const date = (value) => known(value, DATE.format);

/** Returns the address of the view that shows a znode. */
export const linkTo = (path) => `#/tree${path.split('/').map(encodeURIComponent).join('/')}`;
export const join = (parent, name) => (parent === '/' ? `/${name}` : `${parent}/${name}`);
