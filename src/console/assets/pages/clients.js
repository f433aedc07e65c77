// The sessions of all members, one by one or summed by host or user.

import { html, useEffect, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { age, bytes, compact, count, duration, plain, plural } from '../format.js';
import { Asked, Bar, Card, Choice, Filter, Heading, Missing, Session, Table } from '../parts.js';

const GROUPS = { Sessions: 'clients', Hosts: 'hosts', Users: 'users' };
const ORDERS = { 'Requests/s': 'rate', 'Bytes/s': 'byte_rate', Requests: 'received', Watches: 'watches', Ephemerals: 'ephemerals', Queued: 'queued' };
const RATES = { rate: compact, byte_rate: bytes };

const numbers = (order, rows) => Object.entries(ORDERS).map(([title, key]) => [
  title,
  it => html`${(RATES[key] ?? count)(it[key])}${title === order && html`<${Bar} parts=${[it[key]]} of=${key in RATES ? Math.max(1, rows[0][key]) : rows[0][key]} />`}`,
  title === order || ['watches', 'ephemerals'].includes(key) ? 'number' : 'number minor',
]);

export const sessionColumns = (order, rows) => [
  ['Client', it => html`<strong>${it.host}</strong><span class="soft">:${it.port}</span><small><${Session} id=${it.session} /></small>`],
  ['User', it => plain(it.users.join(', ')) || '–', 'wrap short'],
  ['Member', it => (it.member ? html`<a class="roomy" href="#/member/${it.member}">${it.member}</a>` : '–'), 'minor'],
  ...numbers(order, rows),
  ['Latency', it => duration(it.latency_ms), 'number minor'],
  ['Connected', it => age(it.since), 'number minor'],
];

const columns = (group, order, rows) => group === 'Sessions' ? sessionColumns(order, rows)
  : [[group.slice(0, -1), it => plain(it.name) || 'Not logged in'], ['Sessions', it => count(it.sessions), 'number'], ...numbers(order, rows)];

export default function Clients({ rest }) {
  const [filter, setFilter] = useState(rest.slice(1));
  const [group, setGroup] = useState('Sessions');
  const [order, setOrder] = useState('Requests/s');
  useEffect(() => setFilter(rest.slice(1)), [rest]);
  return html`
    <${Heading} title="Clients" lead="Who is connected to which member, and how much each asks for.">
      <${Filter} label="Session, host or user" value=${filter} onText=${setFilter} />
      <${Choice} label="Show" options=${Object.keys(GROUPS)} value=${group} onChoose=${setGroup} />
    <//>
    <${Asked} for=${useApi('clients', { filter, order: ORDERS[order] })}>${it => {
      const rows = it[GROUPS[group]];
      const orders = html`Most <${Choice} label="Order" options=${Object.keys(ORDERS)} value=${order} onChoose=${setOrder} />`;
      return html`
        <${Missing} members=${it.missing} />
        <${Card} title=${plural(it.total, 'session')} aside=${orders}>
          <${Table} label="Clients" columns=${columns(group, order, rows)} rows=${rows} keyOf=${row => row.session ?? row.name}
            empty=${filter ? 'No connected client matches. A session outlives its connection until its timeout.' : 'No client is connected.'} />
          ${it.total > it.clients.length && html`<p class="foot">At most ${it.clients.length} rows are shown. The filter finds the others.</p>`}
        <//>`;
    }}<//>`;
}
