// Who leads, who keeps up, who may be stopped, and what has happened.

import { html } from '../vendor/preact.js';
import { bytes, count, duration, plain, sentence } from '../format.js';
import { Asked, Badge, Card, Figures, Heading, Status, Table } from '../parts.js';
import { downFor, judge, roleOf, toneOf } from '../status.js';
import { Timeline } from '../timeline.js';

export const Role = ({ member }) => html`<${Badge} tone=${toneOf(member)}>${roleOf(member)}<//>`;
export const software = member => (member.version ? `${member.is_apache ? 'Apache' : 'ringkeeper'} ${member.version}` : '–');

function Ring({ members, epoch }) {
  const radius = Math.min(17, 170 / members.length);
  return html`
    <svg class="ring" viewBox="-90 -90 180 180" role="img" aria-label="The members in epoch ${epoch}">
      <circle class="track" r="66" />
      <text class="caption" y="-15">epoch</text><text class="epoch" y="9">${epoch}</text>
      ${members.map((member, at) => {
        const angle = (2 * Math.PI * at) / members.length;
        return html`
          <g class=${toneOf(member)} transform="translate(${66 * Math.sin(angle)} ${-66 * Math.cos(angle)})">
            <circle class="halo" r=${radius + 5} /><circle r=${radius} /><text>${member.id}</text>
          </g>`;
      })}
    </svg>`;
}

function MayStop({ member }) {
  if (member.is_down) return '–';
  if (!member.must_stay) return html`<${Status} tone="good">Yes<//>`;
  return html`<details><summary><${Status} tone="warning">No<//></summary><p class="soft">${sentence(plain(member.must_stay))}</p></details>`;
}

const COLUMNS = [
  ['Member', it => html`<a href="#/member/${it.id}"><strong class="id">${it.id}</strong><span class="mono link">${it.address}</span></a>`],
  ['Role', it => html`<${Role} member=${it} /> ${downFor(it)}`, 'bare'],
  ['May stop', it => html`<${MayStop} member=${it} />`],
  ['Software', software, 'minor'],
  ['Last zxid', it => html`<span class="mono">${it.zxid ?? '–'}</span>`, 'minor'],
  ['Behind', it => count(it.behind), 'number'],
  ['Disk sync', it => duration(it.sync_ms), 'number minor'],
  ['Latency', it => duration(it.latency_ms), 'number minor'],
  ['Connections', it => count(it.connections), 'number minor'],
];

function headline({ members, is_standalone }) {
  if (is_standalone) return 'One server, serving';
  return members.some(it => !it.address) ? `${members.length} members` : `${members.filter(it => it.serves).length} of ${members.length} members serve`;
}

export default ({ ensemble, me }) => html`
  <${Heading} title="Ensemble" lead="Who leads, who keeps up, and who may be stopped now." />
  <${Asked} for=${ensemble}>${it => html`
    <section class="card hero">
      <${Ring} members=${it.members} epoch=${it.epoch} />
      <div>
        <h2 class=${judge(ensemble, me, []).tone}>${ensemble.error ? 'The state is not known' : headline(it)}</h2>
        <${Figures} of=${[
          ['Znodes', count(it.znodes)], ['Data', bytes(it.data_bytes)], ['Sessions', count(it.sessions)],
          ['Ephemerals', count(it.ephemerals)], ['Up for', duration(it.uptime_ms)],
        ]} />
      </div>
    </section>
    <${Card} title="Members"><${Table} label="Members" columns=${COLUMNS} rows=${it.members} classOf=${row => (row.is_down ? 'down' : '')} /><//>
    ${!it.is_standalone && html`<${Timeline} ensemble=${it} />`}`}
  <//>`;
