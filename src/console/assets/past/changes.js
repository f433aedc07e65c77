// Changes out of the history, and who made them.

import { html } from '../vendor/preact.js';
import { get, usePoll } from '../api.js';
import { age, date, historyUrl, plain } from '../format.js';
import { Badge, Path, Session } from '../parts.js';

/** @import { Change, Changes, Column, Poll } from '../types.js' */

/** An answer is used for this many times as long as it took: the server reads its disk for it. */
const REST_FACTOR = 20;

/** @param {string} zxid @param {number} step */
export const zxidPlus = (zxid, step) => `0x${(BigInt(zxid) + BigInt(step)).toString(16)}`;

/** @param {object} query @param {number} every 0: once @returns {Poll<Changes>} */
export function useChanges(query, every = 3000) {
  const key = JSON.stringify(query);
  /** @param {{ key: string, until: number }} [last] */
  const ask = async last => {
    const began = performance.now();
    if (last?.key === key && began < last.until) return last;
    const answer = await get('history', query);
    return { ...answer, key, until: every && began + REST_FACTOR * (performance.now() - began) };
  };
  return usePoll(ask, key, every);
}

/** @type {Record<string, string>} */
const TONES = { create: 'good', set: 'calm', setData: 'calm', delete: 'bad' };

/** @param {{ op: string }} props */
export const Operation = ({ op }) => html`<${Badge} tone=${TONES[op]}>${op}<//>`;

const CLAIM = 'Anybody can log in under any digest name.';

/** The user first, because that is whom one asks. @param {{ change: Change }} props */
export function Who({ change: { writer, session, op } }) {
  if (!session) return '–';
  if (session === '0x0') return 'The server';
  const users = (writer?.users ?? []).map(it => html`
    <strong>${plain(it.name)}</strong> <span class="soft" title=${it.is_proven ? it.scheme : CLAIM}>(${it.is_proven ? 'proven' : 'claimed'})</span> `);
  const where = writer?.address ? `${users.length > 0 ? 'from ' : ''}${plain(writer.address)}` : users.length === 0 && 'Not noted';
  return html`${users}${where}<small><${Session} id=${session} />${op === 'expire' && ', which ended'}</small>`;
}

/** @returns {Column<Change>[]} */
export const changeColumns = () => [
  ['Time', it => html`${age(it.time)} ago<small>${date(it.time)}</small>`],
  ['Change', it => html`<${Operation} op=${it.op} />`, 'bare'],
  ['Path', it => html`<${Path} path=${it.path} href=${historyUrl(it.path)} />`, 'wrap bare line'],
];
