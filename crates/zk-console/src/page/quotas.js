// Quotas and the largest subtrees.

import { bytes, get, join, linkTo, number, plural, post } from './api.js';
import { ask, h, problem, update } from './dom.js';

export const title = 'Quotas';

export async function show(main, parts, signal) {
  const path = `/${parts.filter(Boolean).join('/')}`;
  const load = async () => {
    try {
      const [limits, sizes] = await Promise.all([get('quotas', {}, signal), get('subtrees', { path }, signal)]);
      update(main, h('h1', {}, title), quotas(limits, load), subtrees(sizes));
    } catch (error) {
      if (!signal.aborted) update(main, h('h1', {}, title), problem(error));
    }
  };
  await load();
}

const znodes = (count) => plural(count, 'znode');

// A soft limit only causes a warning in the server's log.
const LIMITS = [
  ['count', 'count', znodes, 'warns above', 'Warn above this number of znodes'],
  ['countHardLimit', 'count', znodes, 'refuses more than', 'Refuse more znodes than'],
  ['bytes', 'bytes', bytes, 'warns above', 'Warn above this number of bytes'],
  ['byteHardLimit', 'bytes', bytes, 'refuses more than', 'Refuse more bytes than'],
];

function quotas({ quotas: all, total, visited_max: cutAt }, load) {
  return h('section', {},
    h('div', { class: 'toolbar' },
      h('p', { class: 'lead' }, total === 0
        ? 'No quota limits a part of the tree.'
        : `A quota limits the znodes and the data of a subtree · ${plural(total, 'quota')}`),
      h('button', { type: 'button', class: 'writes', onclick: () => edit({ limits: {} }, load) }, 'Set a quota')),
    all.length > 0 && h('ul', { class: 'card quotas' }, all.map((quota) => row(quota, load))),
    cutAt && h('p', { class: 'hint' }, `These are the quotas in the first ${number(cutAt)} znodes of /zookeeper/quota.`));
}

function row(quota, load) {
  const { path, limits, used } = quota;
  const set = LIMITS.filter(([name]) => limits[name] >= 0);
  return h('li', { 'data-key': path },
    h('div', { class: 'toolbar' },
      h('a', { class: 'name', href: linkTo(path) }, path),
      h('button', { type: 'button', class: 'writes', 'aria-label': `Change the quota of ${path}`, onclick: () => edit(quota, load) }, 'Change')),
    set.map(([name, unit, write, act]) => {
      // A corrupt text of the usage gives −1.
      const [limit, now] = [limits[name], used[unit] >= 0 ? used[unit] : null];
      const level = now > limit ? 'bad' : now > 0.8 * limit ? 'warn' : 'good';
      return h('div', { 'data-key': name },
        h('span', { class: 'size' }, `${write(now)}, ${act} ${write(limit)}`),
        Number.isFinite(now) && bar(now / (limit || 1), level));
    }));
}

function edit({ path, limits, version }, load) {
  const fields = [
    h('label', {}, 'Path', h('input', { name: 'path', value: path ?? '/', readonly: Boolean(path), required: true, pattern: '/.+',
      title: 'The path of a znode below the root', autofocus: !path, spellcheck: 'false' })),
    LIMITS.map(([name, , , , label], index) => h('label', {}, label, h('input', { name, type: 'number', min: 0, max: Number.MAX_SAFE_INTEGER,
      placeholder: 'no limit', value: limits[name] >= 0 && limits[name], autofocus: Boolean(path) && index === 0 }))),
    h('p', { class: 'hint' }, 'A limit that refuses writes needs ', h('code', {}, 'enforceQuota=true'), ' on all servers. ',
      path && 'Remove all limits to delete the quota.'),
  ];
  ask(path ? 'Change the quota' : 'Set a quota', fields, 'Save', async (given) => {
    const chosen = LIMITS.map(([name]) => [name, given[name] === '' ? null : Number(given[name])]);
    await post('set_quota', { path: given.path, version, ...Object.fromEntries(chosen) });
    // The dialog closes while `load` waits for the server. So the focus is back on the page when `load`
    // updates it, and the update can move the focus if its button disappears.
    load();
  });
}

function subtrees({ path, znodes: total, children, is_cut: isCut, largest }) {
  const above = path.slice(0, path.lastIndexOf('/'));
  const linkHere = (to) => linkTo(to).replace('#/tree', '#/quotas');
  return h('section', {},
    h('h2', {}, 'Largest subtrees'),
    h('p', { class: 'lead' }, h('a', { href: linkTo(path) }, path), ` has ${znodes(total)} below it. `,
      path !== '/' && h('a', { href: linkHere(above || '/') }, 'Go up')),
    largest.length > 0 && h('ul', { class: 'card rows bars' }, largest.map(({ name, znodes: size }) => {
      const below = join(path, name);
      return h('li', { 'data-key': below }, h('a', { href: size > 1 ? linkHere(below) : linkTo(below) },
        h('span', { class: 'name' }, name), h('span', { class: 'size' }, znodes(size)), bar(size / total, '')));
    })),
    largest.length === 0 && !isCut && h('p', { class: 'empty' }, 'None of them has children.'),
    isCut && h('p', { class: 'hint' }, `Some of the ${plural(children, 'child', 'children')} were not counted.`));
}

const bar = (part, level) => h('span', { class: `bar ${level}`, style: { '--part': Math.min(1, part) }, 'aria-hidden': 'true' });
