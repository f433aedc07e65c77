// The dialog that takes a subtree back to just before a change. It carries out the plan that it has shown, or nothing.

import { html, useState } from '../vendor/preact.js';
import { get, post, usePoll } from '../api.js';
import { count, date, plain, plural, treeUrl } from '../format.js';
import { Asked, Badge, Dialog, Notice } from '../parts.js';
import { zxidPlus } from './changes.js';
import { Difference } from './difference.js';

/** @import { Change, Changes, Content, Known } from '../types.js' */
/**
 * @typedef {{ action: 'create' | 'change' | 'delete', path: string, now?: Content, then?: Content }} Step
 * @typedef {{
 *   first: Change, differences: Step[], left_out: { path: string, why: string, is_gap: boolean }[], warnings: string[], transactions: number,
 *   known: Known }} Plan
 */

const SHOWN = 100;
const OPEN = 3;
/** Deletions of one session that are closer than this belong together. */
const PAUSE_MS = 10000;
const PAGES_MAX = 50;

/** Most clients delete a subtree znode by znode, from its leaves up. The way back leads to before the first. @param {Change} change */
async function firstOf(change) {
  if (change.op !== 'delete') return change;
  let [first, before] = [change, change.zxid];
  for (let page = 0; page < PAGES_MAX; page++) {
    /** @type {Changes} */
    const { changes, next } = await get('history', { path: change.path, subtree: true, session: change.session, before, limit: 500 });
    for (const it of changes) {
      if (it.op !== 'delete' || it.path === change.path || first.time - it.time > PAUSE_MS) return first;
      first = it;
    }
    if (!next) return first;
    before = next;
  }
  throw new Error('The deletion is too large for the console: use `ringkeeper undo`.');
}

const VERBS = { create: ['good', 'comes back'], change: ['calm', 'is set back'], delete: ['bad', 'is deleted'] };

/** @param {{ step: Step, isFew: boolean }} props */
function Row({ step, isFew }) {
  const [isOpen, setOpen] = useState(isFew);
  const [tone, verb] = VERBS[step.action];
  /** @param {{ target: HTMLDetailsElement }} event */
  const onToggle = event => setOpen(event.target.open);
  return html`
    <details open=${isOpen} onToggle=${onToggle}>
      <summary><span class="mono">${plain(step.path)}</span> <${Badge} tone=${tone}>${verb}<//></summary>
      ${isOpen && html`<${Difference} before=${step.now} after=${step.then} />`}
    </details>`;
}

/** @param {Plan} plan */
const show = ({ first, differences, left_out, warnings, transactions, known }) => html`
  <p>Back to just before ${date(first.time)}, with all below it. <strong>${plural(differences.length, 'znode differs', 'znodes differ')}</strong> from then.</p>
  <div class="plan">${differences.slice(0, SHOWN).map(it => html`<${Row} key=${it.path} step=${it} isFew=${differences.length <= OPEN} />`)}</div>
  ${differences.length > SHOWN && html`<p>And ${count(differences.length - SHOWN)} more, of which ${count(differences.slice(SHOWN).filter(it => it.action === 'delete').length)} are deleted.</p>`}
  ${left_out.length > 0 && html`
    <${Notice} tone=${left_out.some(it => it.is_gap) ? 'warning' : 'note'}>
      ${left_out.slice(0, SHOWN).map(it => html`<p><span class="mono">${plain(it.path)}</span> is left out: ${it.why}.</p>`)}
      ${left_out.length > SHOWN && `And ${count(left_out.length - SHOWN)} more`}
    <//>`}
  ${transactions > 1 && html`<p class="soft">It takes ${transactions} transactions, so clients can see a state in between.</p>`}
  ${[...warnings, ...known.caveats].map(it => html`<${Notice} tone="warning">${plain(it)}<//>`)}`;

/** @param {{ change: Change, isWritable: boolean, onClose: () => void }} props */
export function Undo({ change, isWritable, onClose }) {
  const { path } = change;
  const ask = async () => {
    const first = await firstOf(change);
    return { ...(await get('undo', { path, to: zxidPlus(first.zxid, -1) })), first };
  };
  const plan = usePoll(ask, '', 0);
  const undo = async () => {
    await post('undo', { path, to: plan.data.zxid, fingerprint: plan.data.fingerprint }).catch(error => {
      plan.reload();
      throw error;
    });
    if (change.op !== 'create') location.hash = treeUrl(path);
  };
  return html`
    <${Dialog} title="Undo in ${plain(path)}" kind="wider" action=${isWritable && 'Undo'} isReady=${plan.data?.differences.length > 0} onSubmit=${undo} onClose=${onClose}>
      <${Asked} for=${plan}>${show}<//>
      ${!isWritable && plan.data && html`
        <${Notice} tone="note">This console is read-only. In a terminal: <code>ringkeeper undo PATH --to ${plan.data.zxid}</code><//>`}
    <//>`;
}
