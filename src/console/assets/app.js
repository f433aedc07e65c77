// The frame around the pages: navigation, login, theme, keys. The address after the # names the page and what it shows.

import { html, render, useEffect, useLayoutEffect, useState } from './vendor/preact.js';
import { get, post, setToken, useApi, usePoll } from './api.js';
import { hasDraft, mayDropDraft } from './drafts.js';
import { plain } from './format.js';
import { Asked, Badge, Choice, Dialog, Field, Icon, Notice, Table } from './parts.js';
import { Strip, judge } from './status.js';

/** The title of each page, and its key; or the page of the navigation under which it stands. */
const PAGES = {
  ensemble: { title: 'Ensemble', key: '1' },
  tree: { title: 'Tree', key: '2' },
  history: { title: 'History', key: 'h' },
  locks: { title: 'Locks and leaders', key: '3' },
  clients: { title: 'Clients', key: '4' },
  activity: { title: 'Activity', key: '5' },
  metrics: { title: 'Metrics', key: '6' },
  health: { title: 'Health', key: '7' },
  takeover: { title: 'Take over', key: '8' },
  access: { title: 'Access', key: '9' },
  settings: { title: 'Settings', key: 's' },
  manual: { title: 'Manual', key: 'm' },
  member: { title: 'Member', under: 'ensemble' },
  session: { title: 'Session', under: 'clients' },
};

/** A roll call with silent members takes a few seconds. A server that needs longer counts as gone. */
const ROLL_CALL_MS = 12000;

const KEYS = [
  ['1 to 9, h, s, m', 'Go to a page'],
  ['/', 'Search or filter'],
  ['↑ ↓ Home End', 'Move in the list of children'],
  ['→ or Enter', 'Open the child'],
  ['←', 'Go to the parent'],
  ['f', 'Filter the children'],
  ['e, n, d, x', 'Edit, new child, delete, export'],
  ['Ctrl+Enter', 'Confirm a dialog'],
  ['p', 'Pause the activity'],
  ['t', 'Light or dark'],
];

function route() {
  const [, page, rest, query = ''] = location.hash.match(/^#\/(\w+)(\/[^?]*)?(?:\?(.*))?$/) ?? [];
  try {
    return { page: Object.hasOwn(PAGES, page) ? page : 'ensemble', rest: decodeURIComponent(rest ?? '/'), query };
  } catch {
    return { page: 'ensemble', rest: '/', query: '' };
  }
}

const systemTheme = matchMedia('(prefers-color-scheme: dark)');

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem('theme') ?? (systemTheme.matches ? 'dark' : 'light');
  dispatchEvent(new Event('theme'));
}

function switchTheme() {
  const wantsDark = document.documentElement.dataset.theme !== 'dark';
  if (wantsDark === systemTheme.matches) localStorage.removeItem('theme');
  else localStorage.setItem('theme', wantsDark ? 'dark' : 'light');
  applyTheme();
}

/** A key presses whatever names it in aria-keyshortcuts. */
function onKey(event) {
  const isTyping = event.target.matches('input, textarea, select') || document.querySelector('dialog[open]');
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || localStorage.getItem('keys') === 'off') return;
  const target = document.querySelector(event.key === '/' ? '[type=search]' : `[aria-keyshortcuts="${CSS.escape(event.key)}"]`);
  if (!target) return;
  event.preventDefault();
  if (target.matches('input')) target.focus();
  else target.click();
}

const Keys = ({ onClose }) => html`
  <${Dialog} title="Keys" onClose=${onClose}>
    <${Table} label="Keys" rows=${KEYS} columns=${[['Key', it => html`<kbd>${it[0]}</kbd>`], ['What it does', it => it[1]]]} />
    <label class="check">
      <input type="checkbox" checked=${localStorage.getItem('keys') !== 'off'}
        onChange=${event => localStorage.setItem('keys', event.target.checked ? 'on' : 'off')} />
      Single letters and digits are shortcuts
    </label>
  <//>`;

const SCHEMES = {
  SASL: "As a user of the server's login file.",
  Digest: 'With a digest identity, as a client does. Unless the access file lists the user, a wrong password is accepted, and opens nothing.',
};

function Login({ me, onClose }) {
  const [scheme, setScheme] = useState(me.has_sasl ? 'SASL' : 'Digest');
  const [user, setUser] = useState('');
  const [password, setPassword] = useState('');
  const logIn = async () => setToken((await post('login', { user, password, is_sasl: scheme === 'SASL' })).token);
  // The browser knows whether the page came over HTTPS, also through a proxy, or from this computer.
  if (!isSecureContext) {
    return html`
      <${Dialog} title="Log in" action="Log in" isReady=${false} onSubmit=${onClose} onClose=${onClose}>
        <p>A password would cross the network unencrypted. Open the console over HTTPS, or through an SSH tunnel at localhost.</p>
      <//>`;
  }
  return html`
    <${Dialog} title="Log in" action="Log in" isReady=${user !== ''} onSubmit=${logIn} onClose=${onClose}>
      <p class="soft">${SCHEMES[scheme]}</p>
      <${Field} label="User" autocomplete="username" value=${user} onText=${setUser} />
      <${Field} label="Password" type="password" autocomplete="current-password" value=${password} onText=${setPassword} />
      ${me.has_sasl && html`<div class="check">Scheme <${Choice} label="Scheme" options=${Object.keys(SCHEMES)} value=${scheme} onChoose=${setScheme} /></div>`}
    <//>`;
}

function Page({ page, ...props }) {
  const module = usePoll(() => import(`./pages/${page}.js`), page, 0);
  return html`<${Asked} for=${module}>${it => html`<${it.default} ...${props} />`}<//>`;
}

const askEnsemble = async () => ({ ...(await get('ensemble', {}, ROLL_CALL_MS)), heard: Date.now() });

function Frame({ page, rest, query }) {
  const me = usePoll(() => get('me'), sessionStorage.getItem('token'), 10000).data ?? {};
  const ensemble = usePoll(askEnsemble, '', ['ensemble', 'member', 'takeover'].includes(page) ? 1000 : 3000);
  const troubled = ensemble.data?.members.filter(it => it.address && it.trouble).length ?? 0;
  // Not every visitor may see the findings.
  const findings = usePoll(() => get('findings'), troubled, 15000).data?.findings.filter(it => it.level !== 'good');
  const verdict = judge(ensemble, me, findings ?? []);
  const isAlarm = !!verdict && !['good', 'note'].includes(verdict.tone);
  const alarms = findings?.length ?? Math.max(troubled, Number(isAlarm));
  const [dialog, setDialog] = useState();
  useEffect(() => {
    const ask = () => setDialog('login');
    addEventListener('ask-login', ask);
    return () => removeEventListener('ask-login', ask);
  }, []);
  const subject = rest !== '/' && plain(['tree', 'history'].includes(page) ? rest : rest.slice(1));
  const title = [isAlarm && verdict.title, subject, PAGES[page].title, me.name, 'ringkeeper'].filter(Boolean).join(' · ');
  useEffect(() => void (document.title = title), [title]);
  useLayoutEffect(() => {
    document.querySelector('main').focus();
    document.querySelector('.side nav [aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'nearest' });
    scrollTo(0, 0);
  }, [page]);
  const hasApache = ensemble.data?.members.some(it => it.is_apache);
  const isStale = ['tree', 'history', 'locks', 'activity'].includes(page) && ensemble.data?.members.some(it => it.id === me.member && !it.serves);
  const isHidden = { takeover: !hasApache, access: !ensemble.data?.has_access_rules };
  const pages = Object.keys(PAGES).filter(it => PAGES[it].key && (!isHidden[it] || it === page));
  const logOut = () => post('logout').finally(() => setToken(null));
  return html`
    <header class="side" style=${{ '--ensemble': me.colour }}>
      <div class="brand"><img src="assets/logo.svg" alt="" width="26" height="26" /><span>ringkeeper</span></div>
      <div class="where">
        <strong>${me.name || location.host}</strong>
        <span>${me.mode && (me.member ? `Member ${me.member}` : 'Standalone')} ${me.mode === 'read' && html`<${Badge}>read-only console<//>`}</span>
      </div>
      <nav aria-label="Pages">
        ${pages.map(it => html`
          <a href="#/${it}" aria-current=${it === (PAGES[page].under ?? page) ? 'page' : null} aria-keyshortcuts=${PAGES[it].key}>
            <${Icon} name=${it} />${PAGES[it].title}
            ${it === 'health' && alarms > 0 && html`<span class="alarms" title="Findings">${alarms}</span>`}<kbd aria-hidden="true">${PAGES[it].key}</kbd>
          </a>`)}
      </nav>
      <div class="own">
        <button onClick=${me.user ? logOut : () => setDialog('login')}><${Icon} name="user" /><span>${me.user ? `Log out ${me.user}` : 'Log in'}</span></button>
        <button title="Light or dark" aria-label="Light or dark" aria-keyshortcuts="t" onClick=${switchTheme}><${Icon} name="theme" /></button>
        <button title="Keys" aria-label="Keys" aria-keyshortcuts="?" onClick=${() => setDialog('keys')}><${Icon} name="keys" /></button>
      </div>
    </header>
    <${Strip} verdict=${verdict} ensemble=${ensemble.data} me=${me} />
    <main tabindex="-1">
      ${isStale && html`<${Notice} tone="warning">This member does not serve clients now. What it shows may be out of date.<//>`}
      <${Page} key=${page} page=${page} rest=${rest} query=${query} me=${me} ensemble=${ensemble} />
    </main>
    ${dialog && html`<${dialog === 'login' ? Login : Keys} me=${me} onClose=${() => setDialog()} />`}`;
}

let identity;

function show() {
  // The key drops all that was shown to another identity. A draft delays that until its dialog is closed.
  if (!hasDraft()) identity = sessionStorage.getItem('token') ?? '';
  render(html`<${Frame} key=${identity} ...${route()} />`, document.getElementById('app'));
}

function onAddress(event) {
  if (!mayDropDraft()) return history.pushState(null, '', event.oldURL);
  if (hasDraft()) document.querySelector('dialog[open][data-draft]').close();
  show();
}

// The pages are drawn after the address has changed, too late for the browser to restore their place.
history.scrollRestoration = 'manual';
addEventListener('hashchange', onAddress);
addEventListener('login', show);
addEventListener('close', () => identity !== (sessionStorage.getItem('token') ?? '') && show(), true);
addEventListener('keydown', onKey);
systemTheme.addEventListener('change', applyTheme);
applyTheme();
show();
