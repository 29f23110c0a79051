// Sessions: their connections, their ephemeral znodes, and the locks for which they wait.

import { UNKNOWN, ago, bytes, get, inUnit, linkTo, number, plural, repeat } from './api.js';
import { announce, h, problem, update } from './dom.js';

export const title = 'Sessions';

export function show(main, [id], signal) {
  /** The text of the search, and the last text whose results were announced. */
  let [text, said] = ['', ''];
  const load = async () => {
    const isNew = text !== said;
    said = text;
    try {
      const answer = id ? await get('client', { id }, signal) : await get('clients', { text }, signal);
      if (signal.aborted) return;
      update(main, id ? session(answer) : list(answer, search));
      if (isNew) announce(`Found: ${plural(answer.matching, 'session')}`);
    } catch (error) {
      if (!signal.aborted) update(main, h('h1', {}, title), problem(error));
    }
  };
  const search = (event) => {
    text = event.target.value.trim();
    load();
  };
  repeat(signal, 5000, load);
}

function list({ sessions, matching, total, is_cut: isCut, notes }, search) {
  const columns = [
    'Session', 'Client', 'Server', 'Ephemerals', 'Watches', 'Work', 'Memory', 'Latency', 'Timeout',
  ];
  return [
    h('h1', {}, title),
    h('p', { class: 'lead' }, `The busiest first · ${plural(total, 'session')}`),
    h('input', { type: 'search', 'data-key': 'search', oninput: search, placeholder: 'Find an address or a session',
      'aria-label': 'Find an address or a session' }),
    h('div', { class: 'card scroll' }, h('table', { 'aria-label': title },
      h('thead', {}, h('tr', {}, columns.map((name) => h('th', { scope: 'col' }, name)))),
      h('tbody', {}, sessions.map(row)))),
    isCut && h('p', { class: 'hint' }, `The first ${number(sessions.length)} of ${number(matching)}.`),
    hints(notes),
  ];
}

const hints = (notes) => notes.map((note) => h('p', { class: 'hint', 'data-key': note }, note));

function row({ id, connection, load, ephemerals, watches }) {
  const cells = [
    h('a', { href: `#/clients/${id}` }, id),
    connection?.address ?? UNKNOWN,
    connection?.server ?? UNKNOWN,
    number(ephemerals),
    number(watches),
    inUnit(load?.work_us_per_second, 'ms/s', 1000),
    bytes(load?.memory_bytes),
    inUnit(connection?.latency_ms, 'ms'),
    inUnit(connection?.timeout_ms, 's', 1000),
  ];
  return h('tr', { 'data-key': id }, cells.map((cell, index) => (index === 0 ? h('th', { scope: 'row' }, cell) : h('td', { class: cell === UNKNOWN && 'unknown' }, cell))));
}

function session({ id, connection, ephemerals, awaits, watches, notes }) {
  return [
    h('nav', { 'aria-label': 'Path' }, h('a', { href: '#/clients' }, 'All sessions')),
    h('h1', {}, `Session ${id}`),
    h('p', { class: 'lead' }, connection
      ? `${connection.address} is connected to ${connection.server}. It connected ${ago(connection.since_ms)}.`
      : 'No member shows a connection of this session. It may have ended, or its server does not show its connections.'),
    paths('Ephemeral znodes', 'These znodes are deleted when the session ends.', ephemerals),
    paths('Waits for', 'The session gets its turn after these clients.', awaits),
    paths('Watches', 'The session learns of changes here.', watches),
    hints(notes),
  ];
}

function paths(heading, meaning, { count, paths }) {
  return h('section', { 'data-key': heading },
    h('h2', {}, heading, ' ', h('span', { class: 'count' }, number(count))),
    count === 0 && h('p', { class: 'empty' }, 'Nothing'),
    paths.length > 0 && [
      h('p', { class: 'hint' }, meaning),
      h('ul', { class: 'card rows' }, paths.map((path) => h('li', { 'data-key': path }, h('a', { href: linkTo(path) }, path)))),
    ],
    (count?.at_least ?? count) > paths.length && h('p', { class: 'hint' }, `The first ${number(paths.length)} of ${number(count)}.`));
}
