// The members of the ensemble and their state.

import { UNKNOWN, bytes, get, inUnit, number, plural, short } from './api.js';
import { WINDOW_MS, chart } from './chart.js';
import { h, update } from './dom.js';

export const title = 'Ensemble';

/** `zk doctor` warns at the same share of the tree's limit. */
const TREE_WARNING_PERCENT = 70;

let members = [];
/** The evidence that the servers are not one ensemble. */
let splits = [];
let failure = null;
/** The last samples of each member by its id. The newest sample comes last. */
const samples = new Map();
let hasHistory = false;
let redraw = () => {};

/** Requests the metrics of all members. The frame calls this every two seconds in every view. */
export async function refresh() {
  try {
    if (!hasHistory) await loadHistory();
    ({ members, splits } = await get('ensemble'));
    failure = null;
    members.forEach(({ id, figures }) => remember(id, Date.now(), toSample(figures)));
  } catch (error) {
    // The last figures may no longer be true.
    [members, failure] = [[], error];
  }
  redraw();
}

/** Fills the charts with the samples that the servers took before the page opened. */
async function loadHistory() {
  hasHistory = true;
  // Without a history, the charts begin empty.
  const history = await get('history').catch(() => ({ members: [] }));
  for (const { id, samples } of history.members) {
    samples.forEach((sample) => remember(id, Date.now() - sample.age_ms, sample));
  }
}

/** Gives the current figures the names that the history uses. */
const toSample = (figures) => ({
  ...figures,
  // A server without requests reports an average of 0.
  latency: figures.latency || NaN,
  answers: figures.zk_cnt_readlatency + figures.zk_cnt_updatelatency,
  latency_sum_ms: figures.zk_sum_readlatency + figures.zk_sum_updatelatency,
  memory_bytes: figures.zk_process_resident_memory_bytes,
});

function remember(id, time, sample) {
  const all = samples.get(id) ?? [];
  const last = all.at(-1);
  // A rate over a very short time would be noise.
  if (last && time - last.time < 1000) return;
  all.push({ time, ...sample, ...(last && rates(last, sample, time)) });
  samples.set(id, all.filter((one) => time - one.time < WINDOW_MS));
}

// Computes rates from the counters of two samples. A rate is NaN if a counter is missing or has
// restarted.
function rates(last, sample, time) {
  const grown = (name) => (sample[name] >= last[name] ? sample[name] - last[name] : NaN);
  const answers = grown('answers');
  // The received packets include this page's four-letter words, but `srvr` has no better counter.
  const requests = Number.isNaN(sample.answers) ? grown('received') : answers;
  return {
    throughput: (1000 * requests) / (time - last.time),
    isIdle: answers === 0,
    // Without `mntr`, only the average since the start of the server is known.
    latency: Number.isNaN(sample.answers) ? sample.latency : grown('latency_sum_ms') / answers,
  };
}

/** Describes the state of the ensemble in one sentence. */
export function state() {
  if (failure) return { level: 'bad', text: failure.message };
  if (members.length === 0) return { level: '', text: 'Asking the servers…' };
  if (splits.length > 0) return { level: 'bad', text: `The servers are not one ensemble: ${splits.join('; ')}.` };
  const silent = members.filter(({ role }) => !role);
  const lead = findLeader();
  if (!lead && members.some(({ role }) => role === 'follower')) return { level: 'warn', text: 'The leader does not answer this server.' };
  if (!lead) return { level: 'bad', text: 'There is no leader. Clients cannot write until the servers elect one.' };
  if (lead.role === 'standalone') return { level: 'good', text: 'The server runs alone and serves clients.' };
  if (silent.length > 0) {
    const names = silent.map(name).join(', ');
    return { level: 'warn', text: `${name(lead)} leads. Not serving clients: ${names}.` };
  }
  return { level: 'good', text: `${name(lead)} leads. All ${members.length} servers serve clients.` };
}

const findLeader = () => members.find(({ role }) => role === 'leader' || role === 'standalone');
const name = ({ id }) => (id === null ? 'The server' : `Server ${id}`);

const CHARTS = [
  ['Requests per second', 'throughput', short],
  ['Latency', 'latency', (value, sample) => (sample?.isIdle ? 'no requests' : inUnit(value, 'ms'))],
  ['Connections', 'connections', number],
  ['Memory', 'memory_bytes', bytes],
];

const pointsOf = (id, figure) => (samples.get(id) ?? []).map((sample) => [sample.time, sample[figure]]);

function charts({ id }) {
  const last = samples.get(id)?.at(-1);
  return CHARTS.map(([label, figure, write]) => {
    const values = members.flatMap((member) => pointsOf(member.id, figure)).map(([, value]) => value);
    return chart(label, write(last?.[figure], last), pointsOf(id, figure), Math.max(...values.filter(Number.isFinite)));
  });
}

function lag({ behind, zxid_text: zxid }) {
  if (!zxid || !findLeader() || splits.length > 0) return UNKNOWN;
  if (behind === null) return 'an epoch';
  return behind === 0 ? 'none' : plural(behind, 'transaction');
}

function card(member) {
  const { address, figures, id, is_own, role, votes } = member;
  const facts = role && [
    ['Lag', lag(member)],
    ['Epoch', number(member.epoch)],
    ['Last transaction', member.zxid_text ?? UNKNOWN],
    ['Sessions', number(figures.zk_global_sessions)],
  ];
  return h('article', { class: `card member ${role ?? 'silent'}`, 'data-key': id, 'aria-label': name(member) },
    h('header', {},
      h('h2', {}, name(member)),
      h('span', { class: `badge ${role ?? 'silent'}` }, role ?? 'not serving'),
      !votes && role !== 'observer' && h('span', { class: 'badge' }, 'observer'),
      h('span', { class: 'address' }, address, is_own && ' · this page')),
    role
      ? [h('dl', { class: 'facts' }, facts.map(([term, value]) => h('div', {}, h('dt', {}, term), h('dd', {}, value)))),
        h('div', { class: 'charts' }, charts(member))]
      : h('p', { class: 'problem' }, member.problem));
}

function summary() {
  const lead = findLeader();
  if (!lead || splits.length > 0) return null;
  // All members have these figures, and this page's server shows them with any whitelist.
  const figures = { ...members.find((member) => member.is_own)?.figures, ...lead.figures };
  const { znodes, zk_global_sessions: sessions, zk_approximate_data_size: size } = figures;
  const parts = [plural(znodes, 'znode'), `data: ${bytes(size)}`, plural(sessions, 'session')];
  return h('p', { class: 'lead' }, [...parts, `tree: ${treeUsage(figures)}`].join(' · '));
}

function treeUsage({ zk_tree_bytes: used, zk_tree_limit_bytes: limit }) {
  const percent = Math.floor((100 * used) / limit);
  if (!Number.isFinite(percent)) return UNKNOWN;
  const usage = `${number(percent)} % of ${bytes(limit)} (limits.treeBytes)`;
  return percent < TREE_WARNING_PERCENT ? usage : `${usage}, and writes fail from 90 %`;
}

export function show(main, _parts, signal) {
  redraw = () => {
    const { level, text } = state();
    const isSparse = members.some(({ role, figures }) => role && figures.zk_cnt_readlatency === undefined);
    update(main,
      h('h1', {}, h('span', { class: `dot ${level}` }), text),
      summary(),
      h('div', { class: 'members' }, members.map(card)),
      isSparse && h('p', { class: 'hint' },
        'Some servers show only the figures of the four-letter word srvr, with the average latency since their start. ',
        'Add mntr to their 4lw.commands.whitelist to see the others.'));
  };
  signal.addEventListener('abort', () => (redraw = () => {}));
  redraw();
}
