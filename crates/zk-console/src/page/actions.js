// The buttons that act on recipes. Each change needs a confirmation.

import { get, post } from './api.js';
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

export function deadLetterButtons(queuePath, { name, path, version }) {
  const question = (before, after) => () => h('p', {}, before, h('code', {}, path), after);
  return [
    confirmed('Retry', name, question('Retry ', '? The job goes to the end of the queue, and gets all its attempts again.'),
      'retry_job', { path: queuePath, name }),
    confirmed('Delete', name, question('Delete ', '? This cannot be undone.'), 'delete', { path, version }),
  ];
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
