// The buttons that act on recipes. Each change needs a confirmation.

import { get, plural, post } from './api.js';
import { announce, ask, dialog, h, problem, update } from './dom.js';
import { readable } from './tree.js';

/** Longer differences are shown as one removed and one added block. */
const COMPARED_LINES_MAX = 1000;

const button = (text, what, onclick, writes = true) =>
  h('button', { type: 'button', class: writes && 'writes', 'aria-label': `${text}: ${what}`, onclick }, text);

/** A button that sends a request after a confirmation. `question` returns the content of the dialog. */
function confirmed(text, what, question, request, body) {
  return button(text, what, () => ask(text, question(), text, async () => {
    await post(request, body);
    announce(`${text}: done`);
  }));
}

export function askToRelease({ path }, holder) {
  const question = () => h('p', {}, 'Ask ', h('code', {}, holder), ' to release? The request replaces the data of its znode. ',
    'A holder that does not wait for such requests continues.');
  return confirmed('Ask to release', holder, question, 'revoke', { path });
}

/** A button that moves the leadership at `path` to the candidate `to`, or without one to the best of the others. */
export function handOver(path, who, to) {
  const text = to === undefined ? 'Step down' : 'Make leader';
  const question = () => h('p', {}, ...(to === undefined
    ? ['Ask ', h('code', {}, who), ' to step down? The best of the other candidates then leads.']
    : ['Hand the leadership over to ', h('code', {}, who), '?']), ' The leader first gets its time to stop.');
  return button(text, who, () => ask(text, question(), text, async () => {
    const { id } = await post('hand_over', { path, to });
    announce(`${id} leads`);
  }));
}

const RETRY_EFFECTS = {
  dead: 'goes to the end of the queue, and gets all its attempts again.',
  delayed: 'goes to the end of the queue now, and keeps its count of failed attempts.',
};

/** The buttons of a ready, delayed or dead job. */
export function jobButtons(path, state, { id }) {
  const question = (before, after) => () => h('p', {}, before, h('code', {}, id), after);
  return [
    state !== 'ready' && confirmed('Retry', id, question('Retry the job ', `? It ${RETRY_EFFECTS[state]}`), 'change_job', { path, action: 'retry', id }),
    confirmed('Delete', id, question('Delete the job ', '? This cannot be undone.'), 'change_job', { path, action: 'delete', id }),
  ];
}

/** The buttons of a job queue. The page shows only the first jobs, so the user can type the id of another one. */
export function jobQueueButtons(path, isPaused) {
  const [text, effect] = isPaused
    ? ['Resume', 'The workers begin jobs again.']
    : ['Pause', 'Running jobs finish, and no other job begins until you resume the queue. Producers can still add jobs.'];
  const question = () => h('p', {}, `${text} `, h('code', {}, path), `? ${effect}`);
  const byId = (verb, action, states, hint) => button(`${verb} by id`, path, () => ask(`${verb} a ${states} job`,
    [h('label', {}, 'Id', h('input', { name: 'id', required: true, autocomplete: 'off' })), h('p', { class: 'hint' }, hint)], verb,
    async ({ id }) => {
      await post('change_job', { path, action, id: id.trim() });
      announce(`${verb}: done`);
    }));
  return [
    confirmed(text, path, question, 'pause_jobs', { path, is_paused: !isPaused }),
    byId('Retry', 'retry', 'delayed or dead', 'The job goes to the end of the queue now.'),
    byId('Delete', 'delete', 'ready, delayed or dead', 'This cannot be undone.'),
  ];
}

/** The buttons for all ready, delayed or dead jobs. */
export function jobStateButtons(path, state, count) {
  const forAll = (text, action, question) =>
    button(text, `the ${state} jobs of ${path}`, () => changeAllJobs(text, question(), { path, action, state }));
  const retry = () => h('p', {}, `Retry all ${state} jobs of `, h('code', {}, path),
    state === 'delayed' && ' that have failed', `? Each job ${RETRY_EFFECTS[state]}`);
  const purge = () => h('p', {}, `Delete all ${state} jobs of `, h('code', {}, path), `? This state has ${plural(count, 'job')}. `,
    { ready: 'Jobs that have begun stay. ', delayed: 'That includes the jobs that were added for a later time. ' }[state],
    'This cannot be undone.');
  return [state !== 'ready' && forAll('Retry all', 'retry', retry), forAll('Purge', 'delete', purge)];
}

/** After a confirmation, sends one request for each chunk of jobs, and shows how many jobs have changed. */
function changeAllJobs(text, question, request) {
  const verb = request.action === 'retry' ? 'Retried' : 'Deleted';
  dialog(text, (close) => {
    const status = h('div', { role: 'status' });
    const actions = h('div', { class: 'actions' },
      h('button', { type: 'button', onclick: close }, 'Cancel'), h('button', { class: 'main' }, text));
    const offer = (name, onclick) => {
      update(actions, h('button', { type: 'button', onclick }, name));
      actions.firstChild.focus();
    };
    const onsubmit = async (event) => {
      event.preventDefault();
      let [changed, refused, firstRefusal, cursor, isStopped] = [0, 0, null, null, false];
      const refusals = () => refused > 0 && h('p', {}, `You lack the rights for ${plural(refused, 'job')}. ${firstRefusal}`);
      offer('Stop', () => (isStopped = true));
      try {
        do {
          update(status, `${verb} ${plural(changed, 'job')} so far. The work stops if you close this dialog.`);
          const chunk = await post('change_jobs', { ...request, cursor });
          [changed, refused, cursor] = [changed + chunk.changed, refused + chunk.refused, chunk.cursor];
          firstRefusal ??= chunk.first_refusal;
        } while (cursor && !isStopped && status.isConnected);
        update(status, `${cursor ? 'Stopped before the end' : 'Finished'}. ${verb} ${plural(changed, 'job')}.`, refusals());
      } catch (error) {
        // The request that has failed may have changed jobs too.
        update(status, `Stopped by an error. ${verb} at least ${plural(changed, 'job')}.`, refusals(), problem(error));
      }
      offer('Close', close);
    };
    return h('form', { onsubmit }, question, status, actions);
  });
}

/** `revisions` begins with the current one. */
export function revisionButtons(path, revision, revisions) {
  const [current] = revisions;
  if (revision === current) return null;
  const question = () => [
    h('p', {}, `Publish revision ${numberOf(revision)} of `, h('code', {}, path), ' again? All clients receive it, and a staged value ends.'),
    difference(current, revision),
  ];
  const what = `revision ${numberOf(revision)}`;
  return [
    button('Compare', what, () => compare(revision, revisions), false),
    confirmed('Roll back', what, question, 'rollback', { path, number: numberOf(revision) }),
  ];
}

export const numberOf = ({ name }) => Number(name.slice('v-'.length));

function compare(revision, revisions) {
  const others = revisions.filter((other) => other !== revision);
  const box = h('div', {}, difference(revision, others[0]));
  const onchange = ({ target }) => box.replaceChildren(difference(revision, others[target.selectedIndex]));
  dialog(`Compare revision ${numberOf(revision)}`, (close) => h('form', {},
    h('label', {}, 'With', h('select', { onchange }, others.map((other) => h('option', {}, `Revision ${numberOf(other)}`)))),
    box,
    h('div', { class: 'actions' }, h('button', { type: 'button', onclick: close }, 'Close'))));
}

/** Returns an element that loads two revisions, and shows the changes from the first to the second. */
function difference(from, to) {
  const box = h('div', {}, 'Loading…');
  const read = async ({ path }) => readable(await get('node', { path })).split('\n');
  const classes = { '-': 'removed', '+': 'added' };
  Promise.all([read(from), read(to)]).then(
    ([old, fresh]) => update(box, h('pre', { role: 'region', tabindex: 0, 'aria-label': 'Changes' },
      diffLines(old, fresh).map((line) => h('span', { class: classes[line[0]] }, `${line}\n`)))),
    (error) => update(box, problem(error)));
  return box;
}

/** Returns all lines with the prefixes of `diff`, by the longest common subsequence. */
function diffLines(old, fresh) {
  const isShort = Math.max(old.length, fresh.length) <= COMPARED_LINES_MAX;
  const common = isShort ? Array.from({ length: old.length + 1 }, () => new Uint16Array(fresh.length + 1)) : [];
  for (let i = common.length - 2; i >= 0; i -= 1) {
    for (let j = fresh.length - 1; j >= 0; j -= 1) {
      common[i][j] = old[i] === fresh[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const lines = [];
  for (let [i, j] = [0, 0]; i < old.length || j < fresh.length;) {
    if (old[i] === fresh[j]) {
      lines.push(`  ${old[i]}`);
      [i, j] = [i + 1, j + 1];
    } else if (j === fresh.length || (i < old.length && (!isShort || common[i + 1][j] >= common[i][j + 1]))) {
      lines.push(`- ${old[i++]}`);
    } else {
      lines.push(`+ ${fresh[j++]}`);
    }
  }
  return lines;
}
