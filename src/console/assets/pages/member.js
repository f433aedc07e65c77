// One member: its state, its executors, its busiest clients, and what has happened to it.

import { html } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { count, duration, plain, plural, sentence } from '../format.js';
import { Asked, Card, Facts, Figures, Heading, Manual, Missing, Notice, Table } from '../parts.js';
import { consoleOf, downFor } from '../status.js';
import { Timeline } from '../timeline.js';
import { sessionColumns } from './clients.js';
import { Role, software } from './ensemble.js';

/** @import { Column, Ensemble, Executor, Member, PageProps } from '../types.js' */

const CLIENTS_SHOWN = 10;

/** @param {{ id?: string }} props */
function Clients({ id }) {
  const clients = useApi('clients', { order: 'rate', ...(id && { member: id }) });
  /** @param {{ total: number, clients: unknown[], missing: { member: string }[] }} it */
  const show = it => html`
    <${Missing} members=${it.missing.filter(one => one.member === id)} />
    <${Table} label="Clients" columns=${sessionColumns('Requests/s', it.clients)} rows=${it.clients.slice(0, CLIENTS_SHOWN)} empty="No client is known." />
    ${it.total > CLIENTS_SHOWN && html`<p class="foot">The busiest of ${plural(it.total, 'session')}. <a href="#/clients">All clients</a></p>`}`;
  return html`<${Card} title="Clients"><${Asked} for=${clients}>${show}<//><//>`;
}

/** @param {{ member: Member }} props */
const State = ({ member }) => html`
  ${member.trouble && html`
    <${Notice} tone=${member.is_down ? 'bad' : 'warning'}>
      ${member.down_since && html`<strong>It has been down ${downFor(member)}. </strong>`}
      It ${plain(member.trouble)}. <${Manual} topic=${member.is_down ? 'RingkeeperMemberDown/what-to-do' : 'RingkeeperMemberBehind'}>What to do<//>
    <//>`}
  <section class="card summary">
    <${Figures} of=${[
      ['Role', html`<${Role} member=${member} />`], ['Behind', count(member.behind)], ['Disk sync', duration(member.sync_ms)],
      ['Latency', duration(member.latency_ms)], ['Connections', count(member.connections)], ['Up for', duration(member.uptime_ms)],
    ]} />
    <${Facts} of=${[
      ['May stop', member.must_stay ? `No. ${sentence(plain(member.must_stay))}.` : member.is_down ? 'It is down.' : 'Yes. The others keep the quorum.'],
      ['Software', software(member)],
      ['Clients connect to', html`<code>${member.address ?? '–'}</code>`],
      ['Last zxid', html`<code>${member.zxid ?? '–'}</code>`],
      ['In the list as', html`<code>${plain(member.line ?? '–')}</code>`],
    ]} />
  </section>`;

/** @type {Column<Executor>[]} */
const EXECUTOR_COLUMNS = [
  ['Executor', it => plain(it.name), 'bare'],
  ['CPU', it => it.cpu ?? 'any', 'number'],
  ['Busy', it => (it.busy_percent == null ? '–' : `${it.busy_percent} %`), 'number'],
  ['Connections', it => count(it.connections), 'number'],
  ['Mailbox wait', it => (it.mailbox_wait_us == null ? '–' : `${count(it.mailbox_wait_us)} µs`), 'number'],
];

/** @param {{ rows: Executor[] }} props */
const Executors = ({ rows }) => rows.length > 0 && html`
  <${Card} title="Executors">
    <${Table} label="Executors" columns=${EXECUTOR_COLUMNS} rows=${rows} />
    <p class="foot">Of the last second. <${Manual} topic="tuning">What to tune<//></p>
  <//>`;

/** @param {PageProps} props */
export default function MemberPage({ rest, me, ensemble }) {
  const id = rest.slice(1);
  const member = ensemble.data?.members.find(it => it.id === id);
  /** @param {Ensemble} it */
  const show = it => html`
    ${member ? html`<${State} member=${member} />` : html`<${Notice} tone="warning">The list has no such member.<//>`}
    <${Executors} rows=${member?.executors ?? []} />
    ${member?.serves && html`<${Clients} key=${id} id=${it.is_standalone ? undefined : id} />`}
    ${!it.is_standalone && html`<${Timeline} ensemble=${it} member=${id} />`}`;
  return html`
    <${Heading} title="Member ${plain(id)}" lead=${id === me.member ? 'It serves this console.' : ''}>
      <nav class="choice" aria-label="Members">${ensemble.data?.members.map(it => html`
        <a href="#/member/${it.id}" aria-current=${it.id === id ? 'page' : null}>Member ${it.id}</a>`)}
      </nav>
      ${member?.console && html`<a class="button" href=${consoleOf(member)}>Open its console</a>`}
    <//>
    <${Asked} for=${ensemble}>${show}<//>`;
}
