// The tree: a znode with its data, Stat and ACL, and the list of children.

import { ago, bytes, date, get, join, linkTo, number, plural, post } from './api.js';
import { editAcl } from './acl.js';
import { announce, ask, h, problem, replace, update } from './dom.js';

export const title = 'Tree';

/** If the data is longer, the page shows only its beginning until the user requests all of it. */
const SHOWN_BYTES = 64 * 1024;

const parentOf = (path) => path.slice(0, path.lastIndexOf('/')) || '/';
const nameOf = (path) => path.slice(path.lastIndexOf('/') + 1) || '/';

export async function show(main, parts, signal) {
  const path = `/${parts.filter(Boolean).join('/')}`;
  let [bar, list, detail] = main.children;
  if (!detail) {
    [bar, list, detail] = ['path-bar', 'list', 'detail'].map((name) => h('section', { class: name }));
    list.setAttribute('aria-label', 'Children');
    detail.setAttribute('aria-label', 'Znode');
    main.append(bar, list, detail);
  }
  update(bar, pathBar(path));
  try {
    const node = await get('node', { path }, signal);
    replace(detail, znode(node));
    announce(`${path}: ${bytes(node.stat.bytes)}, version ${node.stat.version}, ${plural(node.stat.children, 'child', 'children')}`);
    // Keep the list while the user moves from one leaf to the next.
    const directory = node.stat.children > 0 ? path : parentOf(path);
    if (list.dataset.path !== directory) await showChildren(list, directory, signal);
    mark(list, path);
  } catch (error) {
    if (signal.aborted) return;
    replace(detail, h('div', {}, h('h1', {}, nameOf(path)), problem(error),
      error.status === 403 && h('p', { class: 'hint' }, 'Log in as a user whom the ACL of this znode names.')));
    if (!list.dataset.path) await showChildren(list, parentOf(path), signal).catch(() => {});
  }
}

function pathBar(path) {
  const names = path === '/' ? [] : path.slice(1).split('/');
  const crumbs = names.map((name, index) => {
    const above = `/${names.slice(0, index + 1).join('/')}`;
    return h('li', {}, h('a', { href: linkTo(above), 'aria-current': above === path && 'page' }, name));
  });
  const go = (event) => {
    event.preventDefault();
    const text = new FormData(event.target).get('text').trim();
    if (text.startsWith('/')) location.hash = linkTo(text.replace(/\/+$/, '') || '/');
    else if (text) search(path, text);
  };
  return [
    h('nav', { 'aria-label': 'Path' }, h('ol', { class: 'crumbs' },
      h('li', {}, h('a', { href: '#/tree', 'aria-label': 'Root' }, '/')), crumbs)),
    h('form', { class: 'search', role: 'search', onsubmit: go },
      h('input', { name: 'text', type: 'search', 'aria-label': 'Search below this znode, or go to a path',
        placeholder: 'Search below, or go to /path' })),
  ];
}

// ---- The list of children

async function showChildren(list, directory, signal, filter = '') {
  const page = await get('children', { path: directory, filter }, signal);
  list.dataset.path = directory;
  const rows = h('ul', { class: 'rows' }, page.children.map((child) => row(directory, child)));
  const count = h('p', { class: 'hint' });
  const more = h('button', { type: 'button' }, 'Show more');
  const tell = ({ total, matching, next }) => {
    const shown = rows.childElementCount;
    const all = filter ? `${number(matching)} of ${plural(total, 'child', 'children')}` : plural(total, 'child', 'children');
    count.textContent = next ? `${number(shown)} of ${all}` : all;
    if (shown > page.children.length || filter) announce(count.textContent);
    more.hidden = !next;
    more.onclick = async () => {
      const following = await get('children', { path: directory, filter, after: next });
      rows.append(...following.children.map((child) => row(directory, child)));
      tell(following);
    };
  };
  tell(page);
  const refilter = (event) => showChildren(list, directory, undefined, event.target.value);
  replace(list,
    h('header', {},
      h('h2', {}, directory),
      (page.total > page.children.length || filter) && h('input', { type: 'search', value: filter, placeholder: 'Filter',
        'aria-label': 'Filter the children by name', onchange: refilter })),
    page.total === 0 && h('p', { class: 'empty' }, 'No znodes here yet.'),
    rows, count, more);
}

function row(directory, { name, stat }) {
  const size = stat && (stat.children > 0 ? plural(stat.children, 'child', 'children') : bytes(stat.bytes));
  const path = join(directory, name);
  return h('li', { 'data-key': path }, h('a', { href: linkTo(path) },
    h('span', { class: 'name' }, name),
    stat?.lives === 'ephemeral' && h('span', { class: 'badge' }, 'ephemeral'),
    h('span', { class: 'size' }, stat ? size : 'not readable')));
}

function mark(list, path) {
  for (const link of list.querySelectorAll('.rows a')) {
    if (link.parentElement.dataset.key === path) link.setAttribute('aria-current', 'true');
    else link.removeAttribute('aria-current');
  }
}

// ---- Search

let searching = new AbortController();

async function search(path, text) {
  searching.abort();
  searching = new AbortController();
  const { signal } = searching;
  addEventListener('hashchange', () => searching.abort(), { once: true });
  const list = document.querySelector('#main .list');
  delete list.dataset.path;
  const state = h('p', { class: 'hint', role: 'status' });
  const rows = h('ul', { class: 'rows' });
  const stop = h('button', { type: 'button', onclick: () => searching.abort() }, 'Stop');
  list.replaceChildren(h('header', {}, h('h2', {}, `“${text}” below ${path}`)), state, rows, stop);
  let [cursor, seen, found] = [null, 0, 0];
  try {
    do {
      const chunk = await get('search', { path, text, cursor }, signal);
      ({ cursor } = chunk);
      seen += chunk.seen;
      for (const directory of chunk.found) {
        found += directory.count;
        rows.append(...matches(directory));
      }
      state.textContent = `${plural(found, 'match', 'matches')} in ${plural(seen, 'znode')}`;
    } while (cursor && rows.childElementCount < 500);
    if (cursor) state.textContent += '. Search for a longer text to see the others.';
  } catch (error) {
    if (!signal.aborted) state.replaceWith(problem(error));
  }
  stop.remove();
}

function matches({ path, names, count }) {
  const rows = names.map((name) => h('li', {}, h('a', { href: linkTo(join(path, name)) },
    h('span', { class: 'name' }, name), h('span', { class: 'size' }, path))));
  if (count > names.length) {
    rows.push(h('li', {}, h('a', { href: linkTo(path) }, `${number(count - names.length)} more in ${path}`)));
  }
  return rows;
}

// ---- The znode

function znode(node) {
  const { path } = node;
  return h('div', {},
    h('header', {},
      h('h1', {}, nameOf(path)),
      h('div', { class: 'actions' },
        h('button', { type: 'button', onclick: reload }, 'Reload'),
        h('button', { type: 'button', class: 'writes', onclick: () => create(path) }, 'New child'),
        path !== '/' && h('button', { type: 'button', class: 'writes', onclick: () => remove(node), 'data-successor': '' }, 'Delete'))),
    data(node),
    about(node));
}

/** Shows the Stat and the ACL. A change of the ACL updates only this part, because the user may be editing the data. */
function about(node) {
  const box = h('div', { class: 'about' });
  const refresh = () => get('node', { path: node.path }).then(view, (error) => replace(box, problem(error)));
  const view = (newest) => replace(box,
    h('h2', {}, 'About this znode'),
    h('dl', { class: 'words' }, inWords(newest.stat).map(([term, text]) => h('div', {}, h('dt', {}, term), h('dd', {}, text)))),
    h('div', { class: 'toolbar' },
      h('h2', {}, 'Who may use it'),
      h('button', { type: 'button', class: 'writes', onclick: () => editAcl(newest, refresh) }, 'Change permissions')),
    h('ul', { class: 'words' }, newest.acl.map((entry) => h('li', {}, permission(entry)))));
  view(node);
  return box;
}

const LIVES = {
  persistent: () => 'Until somebody deletes it',
  container: () => 'Until its last child is deleted',
  ttl: ({ ttl_ms: ms }) => `Until it has had no change and no child for ${plural(ms / 1000, 'second')}`,
  ephemeral: ({ session }) => ['As long as session ', h('a', { href: `#/clients/${session}` }, session)],
};

function inWords(stat) {
  const at = (ms) => h('time', { title: date(ms) }, ago(ms));
  const times = (count) => (count === 1 ? 'once' : `${number(count)} times`);
  return [
    ['Exists', LIVES[stat.lives](stat)],
    ['Created', stat.created_ms === 0 ? 'With the tree' : [at(stat.created_ms), ` by transaction ${stat.created_zxid}`]],
    ['Data', stat.version === 0
      ? `${bytes(stat.bytes)}, never changed`
      : [`${bytes(stat.bytes)}, changed ${times(stat.version)}, last `, at(stat.changed_ms), ` by transaction ${stat.changed_zxid}`]],
    ['Children', stat.children_version <= 0
      ? `${number(stat.children)}, never changed`
      : `${number(stat.children)} now. Children were created or deleted ${times(stat.children_version)}, last by transaction ${stat.children_zxid}`],
    ['ACL', stat.acl_version === 0 ? 'Never changed' : `Changed ${times(stat.acl_version)}`],
  ];
}

const PERMS = {
  read: 'read it', write: 'change its data', create: 'create children', delete: 'delete children', admin: 'change this list',
};

function permission({ scheme, id, perms }) {
  const who = {
    world: 'Everybody', ip: `Clients with the address ${id}`, digest: `User ${id.split(':')[0]}`,
  }[scheme] ?? `${scheme} ${id}`;
  const all = perms.map((perm) => PERMS[perm]);
  const list = new Intl.ListFormat('en').format(all);
  return [h('strong', {}, who), all.length === 5 ? ' may do everything' : ` may ${list || 'do nothing'}`];
}

// ---- Data as text, JSON or hex

const decode = (base64) => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
const encode = (text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''));

/** Returns the data of a znode as formatted JSON, as text, or in hexadecimal. */
export function readable({ data }) {
  const text = asText(decode(data));
  return text === null ? asHex(decode(data)) : asJson(text) ?? text;
}

function asText(data) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data);
    return /[\x00-\x08\x0e-\x1f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

// Numbers keep their text, because JavaScript rounds integers above 2^53. A browser without
// `JSON.rawJSON` shows data with numbers only as text.
function asJson(text) {
  const keepNumber = (_, value, context) => (typeof value === 'number' ? JSON.rawJSON(context.source) : value);
  try {
    return /^\s*[[{]/.test(text) ? JSON.stringify(JSON.parse(text, keepNumber), null, 2) : null;
  } catch {
    return null;
  }
}

function asHex(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = [...data.subarray(at, at + 16)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, '0')).join(' ').padEnd(47);
    const text = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '·')).join('');
    lines.push(`${at.toString(16).padStart(6, '0')}  ${hex}  ${text}`);
  }
  return lines.join('\n');
}

function data(node) {
  const raw = decode(node.data);
  const text = asText(raw);
  const json = text && asJson(text);
  const forms = [['JSON', json], ['Text', text], ['Hex', '']].filter(([, content]) => content !== null);
  const box = h('div', { class: 'data' });
  let all = raw.length <= SHOWN_BYTES;
  const view = (form) => {
    const part = all ? raw : raw.subarray(0, SHOWN_BYTES);
    const content = form === 'Hex' ? asHex(part) : forms.find(([name]) => name === form)[1].slice(0, all ? undefined : SHOWN_BYTES);
    const showAll = () => ((all = true), view(form));
    replace(box,
      h('div', { class: 'toolbar' },
        h('div', { class: 'tabs', role: 'group', 'aria-label': 'Show the data as' }, forms.map(([name]) =>
          h('button', { type: 'button', 'aria-pressed': String(name === form), onclick: () => view(name) }, name))),
        text !== null && h('button', { type: 'button', class: 'writes', onclick: () => edit(node, text, box, () => view(form)) }, 'Edit')),
      raw.length ? h('pre', { class: form, role: 'region', tabindex: 0, 'aria-label': 'Data' }, content) : h('p', { class: 'empty' }, 'This znode has no data.'),
      ...(all ? [] : [h('button', { type: 'button', onclick: showAll }, `Show all ${bytes(raw.length)}`)]));
  };
  view(forms[0][0]);
  return box;
}

// ---- Changes

const reload = () => {
  delete document.querySelector('#main .list')?.dataset.path;
  dispatchEvent(new HashChangeEvent('hashchange'));
};

function edit({ path, stat }, text, box, cancel) {
  const area = h('textarea', { 'aria-label': 'Data', rows: Math.min(24, text.split('\n').length + 2), spellcheck: 'false' });
  area.value = text;
  const failed = h('div');
  const save = async () => {
    try {
      await post('set', { path, data: encode(area.value), version: stat.version });
      reload();
    } catch (error) {
      const isOld = error.status === 409;
      update(failed, problem(isOld ? new Error('Somebody else has changed the data. Copy your text, and reload the znode.') : error));
    }
  };
  box.replaceChildren(area, failed, h('div', { class: 'actions' },
    h('button', { type: 'button', onclick: cancel, 'data-successor': 'Edit' }, 'Cancel'),
    h('button', { type: 'button', class: 'main', onclick: save, 'data-successor': 'Edit' }, 'Save')));
  area.focus();
}

function create(parent) {
  const fields = [
    h('p', { class: 'hint' }, 'The znode gets the ACL of ', h('code', {}, parent), '.'),
    h('label', {}, 'Name', h('input', { name: 'name', required: true, autofocus: true, pattern: '[^\\/]+', title: 'A name without a slash' })),
    h('label', {}, 'Data', h('textarea', { name: 'data', rows: 4, spellcheck: 'false' })),
  ];
  ask('New child', fields, 'Create', async ({ name, data }) => {
    const { path } = await post('create', { path: join(parent, name), data: encode(data) });
    delete document.querySelector('#main .list').dataset.path;
    location.hash = linkTo(path);
  });
}

function remove({ path, stat }) {
  const recursive = stat.children > 0;
  const what = recursive ? [' and ', h('strong', {}, 'all znodes below it')] : [' and its data'];
  ask('Delete', h('p', {}, 'Delete ', h('code', {}, path), ...what, '? This cannot be undone.'), recursive ? 'Delete all' : 'Delete', async () => {
    await post('delete', { path, version: stat.version, recursive });
    delete document.querySelector('#main .list').dataset.path;
    location.hash = linkTo(parentOf(path));
  });
}
