// Who leads, who keeps up, who may be stopped, and why there were elections.

import { html } from '../vendor/preact.js';
import { age, bytes, count, date, duration, sentence } from '../format.js';
import { Asked, Badge, Card, Empty, Figures, Heading, Status, Table } from '../parts.js';

const toneOf = member => (!member.address ? 'warning' : !member.serves ? 'bad' : ['leader', 'standalone'].includes(member.role) ? 'gold' : 'calm');

export const Role = ({ member }) => html`<${Badge} tone=${toneOf(member)}>${member.role}<//>`;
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

function verdict({ members, is_standalone }) {
  if (is_standalone) return ['One server, serving', 'It has no other members. Clients wait while it is stopped.'];
  const unknown = members.find(it => !it.address);
  if (unknown) return ['Not all members can be asked', `The client port of member ${unknown.id} is not known. Write it into its server line, or set ringkeeper.consoleMembers.`];
  const serving = `${members.filter(it => it.serves).length} of ${members.length} members serve`;
  const leader = members.find(it => it.role === 'leader');
  if (!leader) return ['No leader answers', `${serving}. Writes need a leader with a quorum.`];
  const mayStop = members.some(it => it.serves && it.role !== 'observer' && !it.must_stay);
  return [serving, `Member ${leader.id} leads. ${mayStop ? 'A voter may be stopped, and writes go on.' : 'One more failure stops all writes.'}`];
}

const MayStop = ({ member }) => member.must_stay
  ? html`<details><summary><${Status} tone="warning">No<//></summary><p class="soft">${sentence(member.must_stay)}</p></details>`
  : html`<${Status} tone="good">Yes<//>`;

const COLUMNS = [
  ['Member', it => html`<strong class="id">${it.id}</strong><span class="mono soft">${it.address}</span>`],
  ['Role', it => html`<${Role} member=${it} />`],
  ['Software', software],
  ['Last zxid', it => html`<span class="mono">${it.zxid ?? '–'}</span>`],
  ['Behind', it => count(it.behind), 'number'],
  ['Disk sync', it => duration(it.sync_ms), 'number'],
  ['Latency', it => duration(it.latency_ms), 'number'],
  ['Connections', it => count(it.connections), 'number'],
  ['May stop', it => html`<${MayStop} member=${it} />`],
];

function outcome({ leader, former }) {
  if (!leader) return 'An election is going on';
  if (!former) return `Member ${leader} leads`;
  return former === leader ? `Member ${leader} stayed the leader` : `Member ${leader} took over from member ${former}`;
}

const Timeline = ({ elections }) => elections.length === 0 ? html`<${Empty}>This member has not found a leader since it started.<//>` : html`
  <ol class="timeline">${elections.map(it => html`
    <li>
      <div class="when">${age(it.began)} ago<small>${date(it.began)}</small></div>
      <div class="what">
        <strong>${outcome(it)}</strong> ${it.leader && html`<${Badge}>epoch ${it.epoch}<//>`}
        <p class="soft">Cause: ${it.cause}. ${it.leader && `This member had no leader for ${duration(it.took_ms)}.`}</p>
      </div>
    </li>`)}
  </ol>`;

export default ({ ensemble }) => html`
  <${Heading} title="Ensemble" lead="Who leads, who keeps up, and who may be stopped now." />
  <${Asked} for=${ensemble}>${it => {
    const [state, meaning] = ensemble.error ? ['The state is not known', 'Below is the last that this member has told.'] : verdict(it);
    return html`
      <section class="card hero">
        <${Ring} members=${it.members} epoch=${it.epoch} />
        <div>
          <h2>${state}</h2><p class="soft">${meaning}</p>
          <${Figures} of=${[
            ['Znodes', count(it.znodes)], ['Data', bytes(it.data_bytes)], ['Sessions', count(it.sessions)],
            ['Ephemerals', count(it.ephemerals)], ['Up for', duration(it.uptime_ms)],
          ]} />
        </div>
      </section>
      <${Card} title="Members"><${Table} label="Members" columns=${COLUMNS} rows=${it.members} /><//>
      ${!it.is_standalone && html`
        <${Card} title="Elections" aside="As this member saw them since it started"><${Timeline} elections=${it.elections} /><//>`}`;
  }}<//>`;
