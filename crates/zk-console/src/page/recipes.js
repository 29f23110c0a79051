// The recipes in the tree: locks, elections, queues, tasks, groups, barriers and configurations.

import { askToRelease, handOver, jobButtons, jobQueueButtons, jobStateButtons, numberOf, revisionButtons } from './actions.js';
import { ago, date, get, linkTo, number, pause, plural, repeat } from './api.js';
import { h, problem, update } from './dom.js';

export const title = 'Recipes';

/** The maximum number of recipes that are shown, and of recipes that are refreshed at the same time. */
const FOUND_MAX = 500;
const REFRESHED = 10;
/** The search makes no pause during this much work of the server, so a small tree appears at once. */
const UNPACED_MS = 200;
/** Each later pause is this many times as long as the server's work, which then takes 0.25 % of a core. */
const PAUSE_FACTOR = 400;
const PAUSE_MS_MAX = 60_000;

/** The data of a holder that was asked to release. */
const REVOKED = '__REVOKE__';
const EMPTY = { level: '', text: 'Empty or deleted' };
const STALE = { level: '', text: 'The state is unknown at the moment' };
const LOCKS_HINT = "Curator's LeaderSelector and kazoo's Election use the znodes of a lock, so they appear here. The holder leads.";
const BARRIERS_HINT = 'A barrier is a znode without data, so any unused empty znode appears here. The search shows at most 50 in each directory.';

const KINDS = {
  election: ['Elections', (recipe) => contest(recipe, 'leads', 'stands by', 'Nobody leads')],
  lock: ['Locks', (recipe) => contest(recipe, 'holds it', 'waits', 'Nobody holds it'), LOCKS_HINT],
  read_write_lock: ['Read-write locks', (recipe) => contest(recipe, 'holds it', 'waits', 'Nobody holds it')],
  semaphore: ['Semaphores', (recipe) => contest(recipe, 'has a permit', 'waits', 'Nobody has a permit')],
  time_lease: ['Time leases', timeLease],
  job_queue: ['Job queues', jobQueue],
  queue: ['Queues', queue],
  cron_job: ['Scheduled jobs', cronJob],
  partitioner: ['Partitioners', (recipe) => team(recipe, plural(recipe.items, 'item'))],
  task_pool: ['Task pools', (recipe) => team(recipe, plural(recipe.tasks, 'task'))],
  group: ['Groups', group],
  configuration: ['Configurations', configuration],
  double_barrier: ['Double barriers', doubleBarrier],
  barrier: ['Barriers', () => ({ level: '', text: 'Set, or an unused empty znode' }), BARRIERS_HINT],
};

export async function show(main, [scope], signal) {
  const barriers = scope === 'barriers';
  /** The recipes by path. */
  const recipes = new Map();
  const keep = (recipe) => recipes.set(recipe.path, recipe);
  let state = 'Looking for recipes…';
  let [failure, isSlow] = [null, false];
  /** Ends the pauses of the search. */
  const hurry = new AbortController();
  const draw = () => {
    const sections = Object.entries(KINDS).map(([kind, [heading, view, hint]]) => {
      const all = [...recipes.values()].filter((recipe) => recipe.kind === kind);
      return all.length > 0 && h('section', { 'data-key': kind }, h('h2', {}, heading, ' ', h('span', { class: 'count' }, number(all.length))),
        h('div', { class: 'card list' }, all.map((recipe) => entry(recipe, recipe.placeholder ?? view(recipe)))),
        hint && h('p', { class: 'hint' }, hint));
    });
    update(main, h('h1', {}, 'Recipes'), h('p', { class: 'lead', role: 'status' }, state),
      isSlow && h('p', { class: 'hint' }, 'The search makes pauses to keep the load on the server low. ',
        h('button', { type: 'button', onclick: () => hurry.abort() }, 'Search at full speed')),
      !barriers && h('p', { class: 'hint' }, h('a', { href: '#/recipes/barriers' }, 'Also look for barriers'), '. That search reads each leaf of the tree.'),
      failure && problem(failure), sections);
  };
  draw();
  keepFresh(main, recipes, signal, draw);
  try {
    let seen = 0;
    for await (const chunk of chunks(barriers, signal, hurry.signal)) {
      seen += chunk.seen;
      chunk.found.forEach(keep);
      state = `${plural(recipes.size, 'recipe')} in ${plural(seen, 'znode')}${chunk.cursor ? ' so far' : ''}`;
      if (recipes.size >= FOUND_MAX) break;
      isSlow = !hurry.signal.aborted;
      draw();
    }
    if (recipes.size === 0) state = 'The znodes that you may read contain no recipes.';
  } catch (error) {
    [state, failure] = ['The search has stopped. Load the page again to repeat it.', error];
  }
  isSlow = false;
  if (!signal.aborted) draw();
}

/** Searches the whole tree, with pauses until `hurry` is aborted. The search stands still while the page is hidden. */
async function* chunks(barriers, signal, hurry) {
  let [cursor, workedMs] = [null, 0];
  for (;;) {
    const chunk = await get('recipes', { path: '/', cursor, barriers }, signal);
    yield chunk;
    ({ cursor } = chunk);
    if (!cursor) return;
    workedMs += chunk.work_ms;
    if (workedMs > UNPACED_MS && !hurry.aborted) await pause(hurry, Math.min(PAUSE_MS_MAX, PAUSE_FACTOR * chunk.work_ms));
    while (document.hidden && !signal.aborted) await pause(signal, PAUSE_MS_MAX);
  }
}

/** Refreshes open recipes each time, and the others in turn. */
function keepFresh(main, recipes, signal, draw) {
  const refresh = async (path) => {
    // An empty recipe stays in the list, because clients may use it again.
    const without = (placeholder) => ({ path, kind: recipes.get(path).kind, placeholder });
    // After a failure, the next refresh tries again.
    recipes.set(path, (await get('recipe', { path }, signal).catch(() => without(STALE))) ?? without(EMPTY));
  };
  let turn = 0;
  repeat(signal, 3000, async () => {
    const open = [...main.querySelectorAll('details[open]')].map((details) => details.dataset.key);
    const paths = [...recipes.keys()];
    const chosen = new Set(open.slice(0, REFRESHED - 1));
    while (chosen.size < Math.min(REFRESHED, paths.length)) chosen.add(paths[turn++ % paths.length]);
    await Promise.all([...chosen].map(refresh));
    if (!signal.aborted) draw();
  });
}

function entry({ path }, { text, level, tables }) {
  return h('details', { 'data-key': path, 'aria-label': path },
    h('summary', {}, h('span', { class: `dot ${level}` }), h('span', { class: 'name' }, path), h('span', { class: 'state' }, text)),
    h('div', { class: 'inside' }, tables, h('a', { href: linkTo(path) }, 'Show in the tree')));
}

/** Returns the text in a participant's znode, or its session. */
const nameOf = ({ text, session, name }) => (text !== REVOKED && text) || (session ? `session ${session}` : name);

/** A rank is a text, because it can be too large for a number. */
const withRank = (state, { rank }) => (rank ? `${state}, rank ${rank}` : state);

function contest({ path, kind, holders, holding, has_uncertain_holder: hasUncertain, waiters, waiting }, holds, waits, nobody) {
  const stateOf = (one) => (one.may_be_waiting ? `${holds}, or is the first waiter` : holds);
  // The data of a leader is its name, which other clients read.
  const holderRow = (one) => (one.text === REVOKED
    ? [{ ...one, text: '' }, `${stateOf(one)}, was asked to release`]
    : [one, withRank(stateOf(one), one), kind === 'election' ? waiting > 0 && handOver(path, nameOf(one)) : askToRelease(one, nameOf(one))]);
  const waiterRow = (one) => [one, withRank(waits, one), kind === 'election' && holding > 0 && one.text && handOver(path, one.text, one.text)];
  const lead = holding > 0 ? `${holders[0] ? nameOf(holders[0]) : 'An unknown client'} ${holds}` : nobody;
  const others = holding > 1 ? ` with ${number(holding - 1)} more` : '';
  const held = hasUncertain ? `${number(holding)} or ${number(holding + 1)} permits are taken` : `${lead}${others}`;
  const holderCount = holding + (hasUncertain ? 1 : 0);
  return {
    level: holderCount > 0 ? 'good' : 'warn',
    text: `${held}${waiting > 0 ? ` · ${number(waiting)} ${waits === 'waits' ? 'waiting' : 'standing by'}` : ''}`,
    tables: table([...holders.map(holderRow), ...waiters.map(waiterRow)], holderCount + waiting),
  };
}

function jobQueue({ path, is_paused: isPaused, ready, running, delayed, dead }) {
  const counts = Object.entries({ ready, running, delayed, dead }).map(([state, { count }]) => `${number(count)} ${state}`);
  const [oldest] = ready.jobs;
  return {
    level: dead.count === 0 && !isPaused ? 'good' : 'warn',
    text: `${isPaused ? 'Paused · ' : ''}${counts.join(' · ')}${oldest ? ` · the oldest ready job arrived ${ago(oldest.time_ms)}` : ''}`,
    tables: [
      h('div', { class: 'row-actions for-queue writes' }, jobQueueButtons(path, isPaused)),
      jobTable(path, 'dead', 'Dead letters', dead, 'Died', ago),
      jobTable(path, 'running', 'Running jobs', running, 'Became ready', ago),
      jobTable(path, 'ready', 'Ready jobs', ready, 'Became ready', ago),
      jobTable(path, 'delayed', 'Delayed jobs', delayed, 'Due', date),
    ],
  };
}

function jobTable(path, state, name, { count, jobs, unreadable }, timeHeading, formatTime) {
  if (jobs.length + unreadable.length === 0) return null;
  const hasButtons = state !== 'running';
  const headings = ['Id', timeHeading, 'Arguments', 'Failed attempts', 'Last error', ...(hasButtons ? ['Actions'] : [])];
  return h('div', { class: 'jobs', 'data-key': name },
    h('div', { class: 'toolbar' }, h('h3', {}, name), state !== 'running' && h('div', { class: 'row-actions' }, jobStateButtons(path, state, count))),
    h('div', { class: 'scroll' }, h('table', { 'aria-label': name },
      h('thead', {}, h('tr', {}, headings.map((heading) => h('th', { scope: 'col' }, heading)))),
      h('tbody', {}, jobs.map((job) => h('tr', { 'data-key': job.name },
        h('td', { class: 'id' }, h('code', {}, job.id)),
        h('td', {}, h('time', { title: date(job.time_ms) }, formatTime(job.time_ms))),
        h('td', { class: 'text' }, h('a', { href: linkTo(job.path), title: job.name }, job.args || job.name)),
        h('td', {}, number(job.attempts)),
        h('td', { class: 'error' }, job.error ?? '–', job.host && h('div', { class: 'host' }, `on ${job.host}`)),
        hasButtons && h('td', {}, h('div', { class: 'row-actions' }, jobButtons(path, state, job)))))))),
    unreadable.length > 0 && h('p', { class: 'hint' }, `You may not read ${plural(unreadable.length, 'job')}: `, h('code', {}, unreadable.join(', '))),
    count > jobs.length + unreadable.length && h('p', { class: 'hint' }, `The first ${number(jobs.length + unreadable.length)} of ${number(count)}. `, h('code', {}, 'zk jobs list'), ' shows more.'));
}

function queue({ length, claimed, next }) {
  return {
    level: 'good',
    text: `${plural(length, 'item')}${claimed === 0 ? '' : ` · ${number(claimed)} in work`}`,
    tables: table(next.map((item) => [item, item.session ? 'in work' : 'waits']), length),
  };
}

function cronJob({ status, instances }) {
  if (!status) return { level: '', text: 'No status' };
  const { schedule, next_time: next, last_run: run, last_success: success } = status;
  const time = (text) => (text ? date(Date.parse(text)) : '–');
  const rows = [
    ['Schedule', schedule], ['Next time', time(next)], ['Last success', time(success)],
    ...(run ? [['Last run', time(run.scheduled_at)], ['Result', run.result], ['Host', run.host], ['Attempt', number(run.attempt)],
      ['Duration', run.duration ?? '–'], ['Error', run.error ?? '–']] : []),
  ];
  return {
    level: instances === 0 || ['failed', 'retrying'].includes(run?.result) ? 'warn' : 'good',
    text: `${run ? `Last run ${ago(Date.parse(run.scheduled_at))}: ${run.result}` : 'No run yet'} · ${plural(instances, 'instance')}`,
    tables: h('div', { class: 'scroll' }, h('table', { 'aria-label': 'Status' },
      h('tbody', {}, rows.map(([name, value]) => h('tr', { 'data-key': name }, h('th', { scope: 'row' }, name), h('td', { class: 'text' }, value)))))),
  };
}

function group({ size, members }) {
  return { level: 'good', text: plural(size, 'member'), tables: table(members.map((one) => [one, one.name]), size) };
}

/** Shows the members that share some work. */
function team({ size, members }, work) {
  const { text, tables } = group({ size, members });
  return { level: size > 0 ? 'good' : 'warn', text: `${work} · ${text}`, tables };
}

function doubleBarrier({ size, needed, has_begun: hasBegun, members }) {
  const { text, tables } = group({ size, members });
  const waits = needed === null ? 'waiting' : `waiting for ${number(needed)}`;
  return { level: 'good', text: `${text} · ${hasBegun ? 'a round is in progress' : waits}`, tables };
}

function timeLease({ path, leases, takers }) {
  const held = leases.filter((lease) => lease.end_ms > Date.now());
  if (held.length + takers.length === 0) return { level: '', text: 'Free' };
  const canMove = takers.length > 0 && held.length === 1 && held[0].is_running && held[0].path === `${path}/lease_holder`;
  const rows = [
    ...held.map((lease) => [lease, `has it until ${date(lease.end_ms)}`, canMove && handOver(path, lease.id)]),
    ...takers.map((taker) => [taker, withRank('waits', taker), canMove && handOver(path, taker.id, taker.id)]),
  ];
  const holders = held.length === 1 ? `${held[0].id} has it until ${date(held[0].end_ms)}` : plural(held.length, 'holder');
  return {
    level: held.length > 0 ? 'good' : 'warn',
    text: `${holders}${takers.length > 0 ? ` · ${number(takers.length)} waiting` : ''}`,
    tables: h('div', { class: 'scroll' }, h('table', { 'aria-label': 'Holders' },
      h('thead', {}, h('tr', {}, ['Client', 'State', ...(canMove ? ['Actions'] : [])].map((name) => h('th', { scope: 'col' }, name)))),
      h('tbody', {}, rows.map(([client, state, action]) => h('tr', { 'data-key': client.path },
        h('td', { class: 'text' }, client.id),
        h('td', {}, state),
        canMove && h('td', {}, h('div', { class: 'row-actions' }, action))))))),
  };
}

function configuration({ path, kept, revisions, staged, instances, instance_count: instanceCount }) {
  const [current] = revisions;
  const isRejected = instances.some((one) => one.rejection !== null);
  const facts = [
    current && `Published ${ago(current.since_ms)}${current.note.author ? ` by ${current.note.author}` : ''}`,
    plural(kept, 'revision'),
    instanceCount > 0 && plural(instanceCount, 'instance'),
    staged && 'a new value is being tried',
    isRejected && 'an instance rejects the newest value',
  ];
  return {
    level: staged || isRejected ? 'warn' : 'good',
    text: facts.filter(Boolean).join(' · '),
    tables: [staged && h('p', { class: 'text' }, describeStaged(staged)), instanceTable(instances, instanceCount), historyTable(path, revisions, kept)],
  };
}

function describeStaged({ share, canaries, note: { author, message } }) {
  const instances = canaries.length > 0 ? canaries.join(', ') : `a share of ${share}`;
  return `Staged for ${instances}${author ? ` by ${author}` : ''}${message ? `: ${message}` : ''}`;
}

/** Shows who has published each value, and why. */
function historyTable(path, revisions, total) {
  if (revisions.length === 0) return null;
  const hasButtons = revisions.length > 1;
  return [
    h('div', { class: 'scroll', 'data-key': 'History' }, h('table', { 'aria-label': 'History' },
      h('thead', {}, h('tr', {}, ['Published', 'Revision', 'Value', 'Author', 'Message', ...(hasButtons ? ['Actions'] : [])].map((name) => h('th', { scope: 'col' }, name)))),
      h('tbody', {}, revisions.map((one, index) => h('tr', { 'data-key': one.name },
        h('td', {}, h('time', { title: date(one.since_ms) }, ago(one.since_ms))),
        h('td', {}, `revision ${numberOf(one)}${index === 0 ? ', current' : ''}`),
        [one.text, one.note.author, one.note.message].map((text) => h('td', { class: 'text' }, text || '–')),
        hasButtons && h('td', {}, h('div', { class: 'row-actions' }, revisionButtons(path, one, revisions)))))))),
    total > revisions.length && h('p', { class: 'hint' }, `The newest ${number(revisions.length)} of ${number(total)}.`),
  ];
}

/** Shows which value each instance uses. */
function instanceTable(instances, total) {
  if (instances.length === 0) return null;
  return [
    h('div', { class: 'scroll', 'data-key': 'Instances' }, h('table', { 'aria-label': 'Instances' },
      h('thead', {}, h('tr', {}, ['Instance', 'Uses', 'State'].map((name) => h('th', { scope: 'col' }, name)))),
      h('tbody', {}, instances.map((one) => h('tr', {},
        h('td', { class: 'text' }, one.name),
        h('td', {}, describeRevision(one.revision)),
        h('td', { class: 'text' }, describeReport(one))))))),
    total > instances.length && h('p', { class: 'hint' }, `${number(instances.length)} of ${number(total)}, beginning with those that need attention. zk config status lists all.`),
  ];
}

function describeRevision(revision) {
  if (revision === null) return 'no value';
  if (revision.is_staged) return 'the staged value';
  return revision.number === null ? 'an unnumbered value' : `revision ${revision.number}`;
}

function describeReport({ is_current: isCurrent, is_confirmed: isConfirmed, rejection }) {
  if (!isCurrent) return 'has not seen the last change';
  if (rejection !== null) return `rejects the newest value: ${rejection}`;
  return isConfirmed ? 'up to date' : 'has not confirmed its value';
}

function table(rows, total) {
  if (rows.length === 0) return null;
  const hasButtons = rows.some(([, , buttons]) => buttons);
  return [
    h('div', { class: 'scroll', 'data-key': 'Znodes' }, h('table', { 'aria-label': 'Znodes' },
      h('thead', {}, h('tr', {}, ['Since', 'State', 'Data', 'Session', ...(hasButtons ? ['Actions'] : [])].map((name) => h('th', { scope: 'col' }, name)))),
      h('tbody', {}, rows.map(([one, state, buttons]) => h('tr', { 'data-key': one.name },
        h('td', {}, h('time', { title: date(one.since_ms) }, ago(one.since_ms))),
        h('td', {}, state),
        h('td', { class: 'text' }, one.text || '–'),
        h('td', {}, one.session ? h('a', { href: `#/clients/${one.session}` }, one.session) : '–'),
        hasButtons && h('td', {}, h('div', { class: 'row-actions' }, buttons))))))),
    total > rows.length && h('p', { class: 'hint' }, `The first ${number(rows.length)} of ${number(total)}.`),
  ];
}
