// Who was refused by the access rules, or would have been, on all members.

import { html, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { count, date, plain, plural } from '../format.js';
import { Asked, Card, Filter, Heading, Notice, Path, Table } from '../parts.js';

/** @typedef {{ path: string, is_subtree: boolean, operations: string[] }} RefusedPath */
/**
 * @typedef {{ identity: string, address: string, subtree: string | null, permission: string, count: number, paths: RefusedPath[],
 *   first: number | null, last: number | null }} Refusal
 */
/** @typedef {{ member: string | null, mode: string | null, fingerprint: string | null, candidate: string | null, problem: string | null }} Member */

const ROWS_MAX = 500;
const PATHS_SHOWN = 4;

/** @param {RefusedPath[]} paths */
const requests = paths => html`
  ${paths.slice(0, PATHS_SHOWN).map(it => html`<div>${it.operations.join(', ')} <span class="mono path"><span>${plain(it.path)}${it.is_subtree ? '/**' : ''}</span></span></div>`)}
  ${paths.length > PATHS_SHOWN && `and ${count(paths.length - PATHS_SHOWN)} more`}`;

/** @param {Member} it */
const nameOf = it => (it.member ? `Member ${it.member}` : 'This server');

/** @type {import('../types.js').Column<Refusal>[]} */
const REFUSALS = [
  ['Identity', it => html`<span class="mono">${plain(it.identity)}</span>`, 'wrap'],
  ['Address', it => html`<span class="mono">${it.address}</span>`],
  ['Subtree', it => it.subtree && html`<${Path} path=${it.subtree} />`, 'wrap'],
  ['Permission', it => it.permission],
  ['Count', it => count(it.count), 'number'],
  ['Requests', it => requests(it.paths), 'wrap paths'],
  ['First', it => it.first && date(it.first), 'minor wrap'],
  ['Last', it => it.last && date(it.last), 'minor wrap'],
];

/** @type {import('../types.js').Column<Member>[]} */
const MEMBERS = [
  ['Member', nameOf],
  ['Mode', it => it.mode],
  ['Fingerprint', it => html`<span class="mono">${it.fingerprint}</span>`],
  ['Candidate', it => html`<span class="mono">${it.candidate}</span>`],
];

/** @param {{ title: string, refusals: Refusal[], unlisted: number, filter: string }} props */
function Rows({ title, refusals, unlisted, filter }) {
  const rows = refusals.filter(it => [it.identity, it.address, it.subtree, it.permission, ...it.paths.map(one => one.path)].join(' ').includes(filter));
  return html`
    <${Card} title=${title} aside="Since the start, if the rules still refuse them">
      <${Table} label=${title} columns=${REFUSALS} rows=${rows.slice(0, ROWS_MAX)}
        empty=${filter ? 'No refusal matches.' : 'No refusal is known.'} />
      ${rows.length > ROWS_MAX && html`<p class="foot">These are the first ${ROWS_MAX} of ${count(rows.length)} rows.</p>`}
      ${unlisted > 0 && html`<p class="foot">The table had no room for ${plural(unlisted, 'further refusal')}.</p>`}
    <//>`;
}

/**
 * @param {{ members: Member[], refusals: Refusal[], unlisted: number, candidate_refusals: Refusal[], candidate_unlisted: number,
 *   rules_differ: boolean, filter: string }} props
 */
function Refusals({ members, refusals, unlisted, candidate_refusals: tried, candidate_unlisted: triedUnlisted, rules_differ: rulesDiffer, filter }) {
  const reports = members.some(it => it.mode === 'report');
  return html`
    ${members.map(it => it.problem && html`<${Notice} tone="warning">${nameOf(it)} ${plain(it.problem)}<//>`)}
    ${rulesDiffer && html`<${Notice} tone="warning">The members have different rules or modes.<//>`}
    ${reports && html`<${Notice} tone="note">A member in report mode refuses nothing. It lists what it would refuse.<//>`}
    <${Rows} title="Refusals" refusals=${refusals} unlisted=${unlisted} filter=${filter} />
    ${members.some(it => it.candidate) && html`
      <${Rows} title="What the candidate rules would refuse" refusals=${tried} unlisted=${triedUnlisted} filter=${filter} />`}
    <${Card} title="Rules in force">
      <${Table} label="Rules in force" columns=${MEMBERS} rows=${members.filter(it => it.mode ?? it.candidate)}
        empty="Set ringkeeper.accessFile to add rules." />
    <//>`;
}

export default function Access() {
  const [filter, setFilter] = useState('');
  /** @param {object} table */
  const show = table => html`<${Refusals} ...${table} filter=${filter} />`;
  return html`
    <${Heading} title="Access" lead="The clients that the access rules refuse, on all members.">
      <${Filter} label="Find a client or subtree" value=${filter} onText=${setFilter} />
    <//>
    <${Asked} for=${useApi('refusals', {}, 3000)}>${show}<//>`;
}
