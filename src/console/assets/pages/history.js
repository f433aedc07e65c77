// Who changed a znode or a subtree, what each change did, and the way back. The address is the path, which may be gone.

import { html, useState } from '../vendor/preact.js';
import { get, usePoll } from '../api.js';
import { age, date, historyUrl, plain, treeUrl } from '../format.js';
import { Asked, Card, Choice, Dialog, Facts, Filter, Heading, Manual, Notice, Table } from '../parts.js';
import { Operation, Who, changeColumns, useChanges, zxidPlus } from '../past/changes.js';
import { Difference } from '../past/difference.js';
import { Pick, Undo } from '../past/undo.js';
import { Crumbs } from '../tree/crumbs.js';

/** @import { Change, Changes, Column, Content, PageProps } from '../types.js' */
/** @typedef {{ znodes: Content[], hidden: string[] }} Past */

const PAGE = 50;

/** @param {{ change: Change, onClose: () => void }} props */
function Details({ change, onClose }) {
  const ask = () => Promise.all([-1, 0].map(step => get('past', { path: change.path, at: zxidPlus(change.zxid, step), depth: 0 })));
  /** @param {Past[]} sides */
  const show = sides => sides.some(it => it.hidden.length > 0)
    ? html`<${Notice} tone="warning">An ACL hides its value from you.<//>`
    : html`<${Difference} before=${sides[0].znodes[0]} after=${sides[1].znodes[0]} />`;
  return html`
    <${Dialog} title="Change of ${plain(change.path)}" kind="wider" onClose=${onClose}>
      <${Facts} of=${[['What', html`<${Operation} op=${change.op} />`], ['When', `${date(change.time)}, zxid ${change.zxid}`], ['Who', html`<${Who} change=${change} />`]]} />
      <${Asked} for=${usePoll(ask, '', 0)}>${show}<//>
    <//>`;
}

/** @param {{ path: string, subtree: boolean, isWritable: boolean }} props */
function List({ path, subtree, isWritable }) {
  // Where each older page begins.
  const [pages, setPages] = useState([]);
  const [round, setRound] = useState(0);
  const [dialog, setDialog] = useState();
  const changes = useChanges({ path, subtree, limit: PAGE, round, ...(pages.length > 0 && { before: pages.at(-1) }) }, pages.length > 0 ? 0 : 3000);
  /** @param {Change} change @param {string} text */
  const undo = (change, text) => html`<button onClick=${() => setDialog({ Form: Undo, change })}>${text}</button>`;
  /** @type {Column<Change>[]} */
  const columns = [
    ...changeColumns(),
    ['Who', it => html`<${Who} change=${it} />`, 'wrap bare line'],
    ['Actions', it => html`
      <button onClick=${() => setDialog({ Form: Details, change: it })}>Difference</button> ${it.op !== 'expire' && undo(it, 'Undo')}`, 'bare number'],
  ];
  /** @param {Changes} it */
  const show = it => {
    const last = pages.length === 0 ? it.changes.find(one => one.path === path) : undefined;
    return html`
      ${last?.op === 'delete' && html`
        <div class="notice warning deleted">
          <div class="grow"><strong>${plain(path)} was deleted ${age(last.time)} ago.</strong><div>By <${Who} change=${last} /></div></div>
          ${undo(last, 'Bring it back')}
        </div>`}
      ${it.known.caveats.map(caveat => html`<${Notice} tone="warning">${plain(caveat)}<//>`)}
      ${it.changes.length > 0 && html`<p><button onClick=${() => setDialog({ Form: Pick })}>Find the accident</button></p>`}
      <${Card} title="Changes" aside=${it.known.from && `Known since ${it.known.from.time > 0 ? date(it.known.from.time) : 'the tree was new'}`}>
        <${Table} key=${pages.length} label="Changes" step=${PAGE} columns=${columns} rows=${it.changes} keyOf=${keyOf} empty=${it.has_more ? 'None on this page that you may see.' : 'No change that you may see is known.'} />
        ${(it.has_more || pages.length > 0) && html`
          <div class="foot tools">
            <button disabled=${pages.length === 0} onClick=${() => setPages(pages.slice(0, -1))}>Newer</button>
            <button disabled=${!it.has_more || it.next === pages.at(-1)} onClick=${() => setPages([...pages, it.next])}>Older</button>
          </div>`}
      <//>`;
  };
  return html`
    <${Asked} for=${changes}>${show}<//>
    ${dialog && html`<${dialog.Form} path=${path} change=${dialog.change} isWritable=${isWritable} onClose=${() => (setDialog(), setRound(round + 1))} />`}`;
}

/** @param {Change} it */
const keyOf = it => `${it.zxid} ${it.op} ${it.path}`;

/** @param {PageProps} props */
export default function History({ rest, me }) {
  const path = rest.replace(/(.)\/$/, '$1');
  const [text, setText] = useState('');
  const [scope, setScope] = useState('Subtree');
  /** @param {Event} event */
  const onSubmit = event => {
    event.preventDefault();
    location.hash = historyUrl(text.startsWith('/') ? text : `/${text}`);
  };
  return html`
    <${Heading} title="History" lead=${html`Who changed what, and the way back. <${Manual} topic="history">How long it is kept<//>`}>
      <form class="tools" role="search" onSubmit=${onSubmit}><${Filter} label="A /path, also a deleted one" value=${text} onText=${setText} /><button>Show</button></form>
    <//>
    <div class="tools">
      <${Choice} label="Changes of" options=${['Subtree', 'Znode']} value=${scope} onChoose=${setScope} />
      <${Crumbs} path=${path} urlOf=${historyUrl} /><a class="button" href=${treeUrl(path)}>As it is now</a>
    </div>
    <${List} key="${scope} ${path}" path=${path} subtree=${scope === 'Subtree'} isWritable=${me.mode === 'write'} />`;
}
