// One znode: its numbers, and a tab each for its value, watchers, ACL and stat.

import { html, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { age, bytes, count, date, decoded, duration, historyUrl, plain } from '../format.js';
import { Asked, Badge, Choice, Figures, Missing, Session, Table } from '../parts.js';
import { Create, Delete, Edit, EditAcl, PERMISSIONS } from './change.js';
import { Export } from './export.js';
import { Value } from './value.js';

const WATCHERS = [
  ['Host', it => html`<strong>${it.host}</strong>`],
  ['Session', it => html`<${Session} id=${it.session} />`],
  ['Member', it => it.member ?? '–'],
  ['Watches', it => it.kinds.map(kind => html`<${Badge}>${kind}<//> `)],
];

const Watchers = ({ node }) => html`
  <${Asked} for=${useApi('watchers', { path: node.path }, 5000)}>${it => html`
    <${Missing} members=${it.missing} />
    <${Table} label="Watchers" columns=${WATCHERS} rows=${it.watchers} empty="No watcher was found." />
    ${it.total > it.watchers.length && html`<p class="foot">And ${count(it.total - it.watchers.length)} more</p>`}`}
  <//>`;

const ACL = [
  ['Scheme', it => plain(it.scheme)],
  ['Id', it => html`<span class="mono">${plain(it.id)}</span>`, 'wrap'],
  ['May', it => PERMISSIONS.map((name, bit) => (it.perms >> bit) % 2 !== 0 && html`<${Badge}>${name}<//> `), 'wrap bare'],
];

const Acl = ({ node }) => html`<${Table} label="ACL" columns=${ACL} rows=${node.acl} />`;

function Stat({ node }) {
  const when = (at, zxid) => (at ? `${date(at)}, zxid ${zxid}` : 'with the tree');
  const rows = [
    ['Created', when(node.ctime, node.czxid)],
    ['Value changed', when(node.mtime, node.mzxid)],
    ['Children changed', `zxid ${node.pzxid}`],
    ['Version of the value', node.version],
    ['Version of the children', node.cversion],
    ['Version of the ACL', node.aversion],
  ];
  return html`<${Table} label="Stat" rows=${rows} columns=${[['Field', it => it[0]], ['Value', it => html`<span class="mono">${it[1]}</span>`]]} />`;
}

/** No server deletes these. */
const BUILT_IN = ['/', '/zookeeper', '/zookeeper/config', '/zookeeper/quota'];

const TABS = { Value, Watchers, ACL: Acl, Stat };

export function Znode({ path, node, isWritable }) {
  const [tab, setTab] = useState('Value');
  // A dialog keeps the znode as it was when it opened, whatever happens to it meanwhile.
  const [dialog, setDialog] = useState();
  const button = (text, key, Form, may) => html`
    <button aria-keyshortcuts=${key} disabled=${!may} onClick=${() => setDialog({ Form, read: node.data })}>${text}</button>`;
  return html`
    <section class="card znode ${node.data?.children && !node.data.value ? 'only-parent' : ''}">
      <${Asked} for=${node}>${it => html`
        <div class="card-head">
          <h2 class="mono">${plain(it.path.split('/').pop() || '/')}</h2>
          <span class="grow">
            <${Badge} tone=${it.owner ? 'calm' : ''}>${it.kind}${it.ttl_ms && ` ${duration(it.ttl_ms)}`}<//> ${it.owner && html`<${Session} id=${it.owner} />`}
          </span>
          <div class="tools">
            ${isWritable && html`
              ${tab === 'ACL' ? button('Edit ACL', 'e', EditAcl, it.may.admin) : button('Edit', 'e', Edit, it.may.write)}
              ${button('New child', 'n', Create, it.may.create)}${button('Delete', 'd', Delete, !BUILT_IN.includes(it.path))}`}
            ${button('Export', 'x', Export, !it.owner)}<a class="button" href=${historyUrl(path)}>History</a>
          </div>
        </div>
        ${decoded(it.path.split('/').pop()) !== null && html`<p class="decoded-name mono">${plain(decoded(it.path.split('/').pop()))}</p>`}
        <${Figures} of=${[
          ['Version', it.version], ['Changed', it.mtime ? `${age(it.mtime)} ago` : 'never'],
          ['Descendants', count(it.descendants)], ['Subtree', bytes(it.bytes)],
        ]} />
        <${Choice} kind="tabs" label="About the znode" options=${Object.keys(TABS)} value=${tab} onChoose=${setTab} />
        <${TABS[tab]} node=${it} />`}
      <//>
      ${node.error?.status === 404 && html`<p class="empty">It may have been deleted. <a href=${historyUrl(path)}>See who did it, and bring it back</a></p>`}
    </section>
    ${dialog && html`<${dialog.Form} node=${dialog.read} onClose=${() => (setDialog(), node.reload())} />`}`;
}
