// One session: who has it, what it holds, watches and has changed, and the super user's way to end it.

import { html, useState } from '../vendor/preact.js';
import { post, useApi } from '../api.js';
import { age, compact, count, date, duration, plain, plural } from '../format.js';
import { Asked, Badge, Card, Dialog, Facts, Figures, Heading, Missing, Notice, Path, Table } from '../parts.js';
import { changeColumns, useChanges } from '../past/changes.js';
import { turnOf } from './locks.js';

/** @import { Changes, Column, PageProps } from '../types.js' */
/**
 * @typedef {{
 *   host: string, port: number, users: string[], member?: string, since: number, timeout_ms: number, latency_ms: number, last_op: string,
 *   rate?: number, received: number, queued: number, watches: number }} Client
 * @typedef {{ path: string, kind: string }} Watch
 * @typedef {{ session: string, client?: Client, ephemerals: string[], ephemeral_total: number, watches: Watch[], missing: unknown[] }} Holdings
 * @typedef {{ path: string, library: string, kind: string, place: number, holders: number, total: number, is_guess: boolean }} Claim
 */

/** @type {Column<Claim>[]} */
const CLAIMS = [
  ['Path', it => html`<${Path} path=${it.path} />`, 'wrap wide'],
  ['Turn', it => html`<${Badge} tone=${it.place < it.holders && !it.is_guess ? 'calm' : ''}>${turnOf(it, it.place)}<//>`],
  ['Waiting', it => (it.is_guess ? '–' : count(it.total - it.holders)), 'number'],
];

/** @type {Column<Watch>[]} */
const WATCHES = [['Path', it => html`<${Path} path=${it.path} />`, 'wrap wide'], ['Kind', it => html`<${Badge}>${it.kind}<//>`]];

/** @type {Column<string>[]} */
const EPHEMERALS = [['Path', path => html`<${Path} path=${path} />`, 'wrap']];

/** ZooKeeper's tokens for the usual requests. @type {Record<string, string>} */
const REQUESTS = {
  PING: 'ping', GETD: 'getData', SETD: 'setData', GETC: 'getChildren', EXIS: 'exists', CREA: 'create', DELE: 'delete', MULT: 'multi',
  SYNC: 'sync', GETA: 'getACL', SETA: 'setACL', SESS: 'its handshake', NA: 'none',
};

/** @param {{ client: Client }} props */
const Connection = ({ client }) => html`
  <section class="card summary">
    <${Figures} of=${[
      ['Requests/s', compact(client.rate)], ['Requests', count(client.received)], ['Queued', count(client.queued)],
      ['Latency', duration(client.latency_ms)], ['Timeout', duration(client.timeout_ms)],
    ]} />
    <${Facts} of=${[
      ['Client', `${client.host}, port ${client.port}`],
      ['User', plain(client.users.join(', ')) || 'Not logged in'],
      ['Connected', html`${client.member && html`to <a href="#/member/${client.member}">member ${client.member}</a> `}for ${age(client.since)}, since ${date(client.since)}`],
      ['Last request', REQUESTS[client.last_op] ?? client.last_op],
    ]} />
  </section>`;

/** @param {{ title: string, columns: unknown, rows: unknown[], total: number }} props */
const Some = ({ title, columns, rows, total }) => html`
  <${Card} title=${title}>
    <${Table} label=${title} columns=${columns} rows=${rows} empty=${total > 0 ? 'None that you may see.' : 'None.'} />
    ${rows.length > 0 && total > rows.length && html`<p class="foot">And ${count(total - rows.length)} more</p>`}
  <//>`;

// The server limits the wait, according to the session's timeout.
const END_PATIENCE_MS = 2 ** 31 - 1;

/** @param {{ holdings: Holdings, claims: Claim[], onEnded: () => void, onClose: () => void }} props */
function End({ holdings: { session, client, ephemeral_total }, claims, onEnded, onClose }) {
  const held = claims.filter(it => it.place < it.holders && !it.is_guess);
  return html`
    <${Dialog} title="End session ${session}" kind="danger" action="End session" onClose=${onClose} onSubmit=${() => post('end-session', { session }, END_PATIENCE_MS).then(onEnded)}>
      <p><strong>${plural(ephemeral_total, 'ephemeral')}</strong> will be deleted. ${client && `The client at ${client.host} is told that its session has expired.`}</p>
      ${held.length > 0 && html`<${Table} label="What it holds" columns=${CLAIMS} rows=${held} />`}
      ${ephemeral_total > 0 && html`<p>The client is disconnected at once. The session ends about one session timeout later, when the client must have noticed. Closing this dialog does not stop that.</p>`}
      <${Notice} tone="warning">A client that is stuck may still act as if it held its locks. Stop it first if you can.<//>
    <//>`;
}

/** @param {{ session: string, me: PageProps['me'] }} props */
function Session({ session, me }) {
  const holdings = useApi('session', { session }, 3000);
  const locks = useApi('locks', { session }, 3000);
  const changes = useChanges({ path: '/', subtree: true, session, limit: 20 }, 10000);
  const [ending, setEnding] = useState();
  const [hasEnded, setEnded] = useState(false);
  const obstacle = me.mode !== 'write' ? 'Ending it here needs ringkeeper.console=write.' : !me.is_super && 'Only the super user may end it.';
  const onEnded = () => [setEnded(true), holdings.reload(), locks.reload()];
  /** @param {Holdings} it */
  const show = it => html`
    ${!it.client && html`<${Missing} members=${it.missing} />`}
    ${it.client ? html`<${Connection} client=${it.client} />` : !hasEnded && html`
      <${Notice} tone="note">No member that answers has a connection with it. ${it.ephemeral_total > 0 ? 'It lives until its timeout.' : 'It may have ended.'}<//>`}
    <div class="grid holdings">
      <${Asked} for=${locks}>${() => html`<${Some} title="Locks and elections" columns=${CLAIMS} rows=${locks.data.recipes} total=${locks.data.total} />`}<//>
      <${Some} title="Ephemerals" columns=${EPHEMERALS} rows=${it.ephemerals} total=${it.ephemeral_total} />
      <${Some} title="Watches" columns=${WATCHES} rows=${it.watches} total=${it.client?.watches ?? 0} />
    </div>`;
  /** @param {Changes} it */
  const list = it => html`<${Table} label="Last changes" step=${20} columns=${changeColumns()} rows=${it.changes} empty="The history has none that you may see." />`;
  return html`
    <${Heading} title=${html`Session <span class="mono">${plain(session)}</span>`} lead="What it holds, watches and has changed.">
      <span class="soft">${obstacle}</span>
      <button disabled=${!!obstacle || hasEnded || !holdings.data} onClick=${() => setEnding(holdings.data)}>End session</button>
    <//>
    ${hasEnded && html`<${Notice} tone="good">The session has ended.<//>`}
    <${Asked} for=${holdings}>${show}<//>
    ${holdings.data && html`<${Card} title="Last changes"><${Asked} for=${changes}>${list}<//><//>`}
    ${ending && html`<${End} holdings=${ending} claims=${locks.data?.recipes ?? []} onEnded=${onEnded} onClose=${() => setEnding()} />`}`;
}

/** @param {PageProps} props */
export default ({ rest, me }) => html`<${Session} key=${rest} session=${rest.slice(1)} me=${me} />`;
