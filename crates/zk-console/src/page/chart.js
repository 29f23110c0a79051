// Small charts that show the last minutes.

import { h } from './dom.js';

const WIDTH = 160;
const HEIGHT = 36;
export const WINDOW_MS = 3 * 60_000;
const WINDOW_MIN_MS = 20_000;

/**
 * Draws `points`, which are pairs of a time and a value. `max` is the upper end of the scale. Charts that
 * users compare have the same `max`. An unknown value leaves a gap.
 */
export function chart(label, text, points, max) {
  const now = points.at(-1)?.[0];
  const span = Math.max(WINDOW_MIN_MS, now - points[0]?.[0]);
  const x = (time) => (WIDTH * (1 - (now - time) / span)).toFixed(1);
  const y = (value) => (HEIGHT - 2 - ((HEIGHT - 4) * value) / (max || 1)).toFixed(1);
  const runs = knownRuns(points);
  const line = (run) => run.map(([time, value]) => `${x(time)} ${y(value)}`).join('L');
  const areas = runs.map((run) => `M${x(run[0][0])} ${HEIGHT}L${line(run)}L${x(run.at(-1)[0])} ${HEIGHT}Z`);
  return h('div', { class: 'chart' },
    h('span', { class: 'label' }, label),
    h('span', { class: 'value' }, text),
    h('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      h('path', { class: 'area', d: areas.join('') || 'M0 0' }),
      h('path', { class: 'line', d: runs.map((run) => `M${line(run)}`).join('') || 'M0 0' })));
}

/** Splits points at the unknown values. */
function knownRuns(points) {
  const runs = [[]];
  for (const point of points) {
    if (Number.isFinite(point[1])) runs.at(-1).push(point);
    else runs.push([]);
  }
  return runs.filter((run) => run.length > 0);
}
