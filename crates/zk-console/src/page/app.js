// The frame around the views: navigation, the state of the ensemble, and the login.

import { get, post, repeat } from './api.js';
import { announce, dialog, h, problem, update } from './dom.js';
import * as clients from './clients.js';
import * as ensemble from './ensemble.js';
import * as quotas from './quotas.js';
import * as recipes from './recipes.js';
import * as tree from './tree.js';

const VIEWS = { ensemble, tree, recipes, clients, quotas };
const main = document.getElementById('main');

/** Aborts the requests and refreshes of the current view. */
let leave = new AbortController();

// The address has the form #/view/part/part. After #/tree, the parts are the path of a znode.
function route() {
  const [name, ...parts] = location.hash.slice(2).split('/');
  const view = VIEWS[name] ?? ensemble;
  const isSame = main.dataset.view === view.title;
  leave.abort();
  leave = new AbortController();
  main.dataset.view = view.title;
  document.title = `${view.title} – ZooKeeper`;
  update(document.getElementById('nav'), Object.entries(VIEWS).map(([name, { title }]) =>
    h('a', { href: `#/${name}`, 'aria-current': title === view.title && 'page' }, title)));
  if (!isSame) {
    main.replaceChildren();
    announce('');
    scrollTo(0, 0);
    if (name) main.focus({ preventScroll: true });
  }
  view.show(main, parts.map(decodeURIComponent), leave.signal);
}

function showStatus() {
  const { level, text } = ensemble.state();
  update(document.getElementById('status'), h('span', { class: `dot ${level}` }), text);
}

async function showAccount() {
  const { user, writable } = await get('me');
  document.body.classList.toggle('read-only', !writable);
  const change = (name, act) => h('button', { type: 'button', onclick: act }, name);
  const logout = () => post('logout').then(() => location.reload());
  update(document.getElementById('account'), user
    ? [h('span', {}, 'Logged in as ', h('strong', {}, user)), change('Log out', logout)]
    : [h('span', {}, 'Not logged in'), change('Log in', login)],
  !writable && h('span', {}, 'Read-only'));
}

function login() {
  dialog('Log in', (close) => {
    const failed = h('div');
    const submit = async (event) => {
      event.preventDefault();
      try {
        await post('login', Object.fromEntries(new FormData(event.target)));
        location.reload();
      } catch (error) {
        update(failed, problem(error));
      }
    };
    return h('form', { onsubmit: submit },
      h('p', { class: 'hint' }, 'You get the rights that the ACLs of znodes give to this user. ',
        'ZooKeeper has no list of users: a wrong password is not an error, but gives no rights.'),
      h('label', {}, 'User', h('input', { name: 'user', autocomplete: 'username', required: true, autofocus: true })),
      h('label', {}, 'Password',
        h('input', { name: 'password', type: 'password', autocomplete: 'current-password' })),
      failed,
      h('div', { class: 'actions' },
        h('button', { type: 'button', onclick: close }, 'Cancel'),
        h('button', { class: 'main' }, 'Log in')));
  });
}

addEventListener('hashchange', route);
// The address names the view, so this link must not change it.
document.querySelector('.skip').onclick = (event) => {
  event.preventDefault();
  main.focus();
};
// When the browser leaves, the server closes its session.
addEventListener('pagehide', () => navigator.sendBeacon('/console/api/leave'));
showAccount();
repeat(new AbortController().signal, 2000, () => ensemble.refresh().then(showStatus));
route();
