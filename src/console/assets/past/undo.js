// The dialog that takes a change back, with those that belong to it. It carries out the plan that it has shown, or nothing.

import { html, useState } from '../vendor/preact.js';
import { get, post, usePoll } from '../api.js';
import { count, date, plain, plural, treeUrl } from '../format.js';
import { Asked, Badge, Dialog, Notice } from '../parts.js';
import { Who } from './changes.js';
import { Difference } from './difference.js';

/** @import { Change, Content, Known } from '../types.js' */
/**
 * @typedef {{ action: 'create' | 'change' | 'delete', path: string, now?: Content, then?: Content }} Step
 * @typedef {{
 *   accident: { session: string, deed: string }, differences: Step[], warnings: string[], transactions: number,
 *   left_out: { path: string, why: string, is_gap: boolean, command?: string }[], known: Known }} Plan
 */

const SHOWN = 100;
const OPEN = 3;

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
const show = ({ accident, differences, left_out, warnings, transactions, known }) => html`
  <p>Session ${accident.session} ${accident.deed}. <strong>${plural(differences.length, 'znode differs', 'znodes differ')}</strong> from before.</p>
  <div class="plan">${differences.slice(0, SHOWN).map(it => html`<${Row} key=${it.path} step=${it} isFew=${differences.length <= OPEN} />`)}</div>
  ${differences.length > SHOWN && html`<p>And ${count(differences.length - SHOWN)} more, of which ${count(differences.slice(SHOWN).filter(it => it.action === 'delete').length)} are deleted.</p>`}
  ${left_out.length > 0 && html`
    <${Notice} tone=${left_out.some(it => it.is_gap) ? 'warning' : 'note'}>
      ${left_out.slice(0, SHOWN).map(it => html`<p><span class="mono">${plain(it.path)}</span> is left out: ${it.why}.
        ${it.command && html` To overwrite it: <code>${plain(it.command)}</code>`}</p>`)}
      ${left_out.length > SHOWN && `And ${count(left_out.length - SHOWN)} more`}
    <//>`}
  ${transactions > 1 && html`<p class="soft">It takes ${transactions} transactions, so clients can see a state in between.</p>`}
  ${[...warnings, ...known.caveats].map(it => html`<${Notice} tone="warning">${plain(it)}<//>`)}`;

/** @param {{ change: Change, span?: { op?: string, since: string, until: string }, isWritable: boolean, onClose: () => void }} props */
export function Undo({ change, span, isWritable, onClose }) {
  const { path, session, op, zxid } = change;
  const [overwrites, setOverwrites] = useState(false);
  const asked = { path, session, ...(span ?? { op, around: zxid }), overwrite: String(overwrites) };
  const plan = usePoll(() => get('undo', asked), asked.overwrite, 0);
  /** @type {Plan['left_out']} */
  const leftOut = plan.data?.left_out ?? [];
  const undo = async () => {
    await post('undo', { ...asked, fingerprint: plan.data.fingerprint }).catch(error => {
      plan.reload();
      throw error;
    });
    if (change.op !== 'create') location.hash = treeUrl(path);
  };
  return html`
    <${Dialog} title="Undo in ${plain(path)}" kind="wider" action=${isWritable && 'Undo'} isReady=${plan.data?.differences.length > 0} onSubmit=${undo} onClose=${onClose}>
      <${Asked} for=${plan}>${show}<//>
      ${isWritable && (overwrites || leftOut.some(it => it.command)) && html`
        <label class="check">
          <input type="checkbox" checked=${overwrites} onChange=${() => setOverwrites(!overwrites)} />
          Overwrite what was written since
        </label>`}
      ${!isWritable && plan.data && html`
        <${Notice} tone="note">This console is read-only. In a terminal: <code>${plain(plan.data.accident.command)}</code><//>`}
    <//>`;
}

/** @typedef {{ last: Change, path: string, deed: string, command: string, is_undone: boolean, selection: { op?: string, after: string, through: string } }} Run */

/**
 * Lists the runs of changes, and opens the undo of the one that the user picks.
 * @param {{ path: string, isWritable: boolean, onClose: () => void }} props
 */
export function Pick({ path, isWritable, onClose }) {
  const [run, setRun] = useState();
  const found = usePoll(() => get('undo', { path }), path, 0);
  if (run) {
    const { op, after, through } = run.selection;
    const span = { ...(op && { op: run.last.op }), since: after, until: through };
    return html`<${Undo} change=${{ ...run.last, path: run.path }} span=${span} isWritable=${isWritable} onClose=${onClose} />`;
  }
  /** @param {Run} it */
  const entry = it => html`
      <li>
        <p>${date(it.last.time)}: <strong>${it.deed}</strong> at or below <span class="mono">${plain(it.path)}</span>
          ${it.is_undone && html` <${Badge} tone="calm">already undone<//>`}</p>
        <div>By <${Who} change=${it.last} /></div>
        <p><code>${plain(it.command)}</code></p>
        <p><button type="button" onClick=${() => setRun(it)}>Preview</button></p>
      </li>`;
  /**
   * @param {{ choices: Run[], is_partial: boolean, creations: Run[],
   *   sessions: { session: string, command: string }[], subtree?: { time: number, command: string } }} answer
   */
  const list = ({ choices, is_partial, creations, sessions, subtree }) => html`
    ${choices.length + creations.length === 0 && html`<p>This member knows no change here.</p>`}
    <ol>${choices.map(entry)}</ol>
    ${is_partial && html`<p>Some changes are not shown. Open the history of a deeper path.</p>`}
    ${creations.length > 0 && html`<h3>Earlier creations</h3><ul>${creations.map(entry)}</ul>`}
    ${sessions.map(it => html`<p>To undo everything that session ${it.session} did in that span: <code>${plain(it.command)}</code></p>`)}
    ${subtree && html`<p>To reset the whole subtree to just before ${date(subtree.time)}: <code>${plain(subtree.command)}</code></p>`}`;
  return html`<${Dialog} title="Which change was the accident?" kind="wider" onClose=${onClose}><${Asked} for=${found}>${list}<//><//>`;
}
